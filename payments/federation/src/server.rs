//! Where users and the other operators ask an operator.
//!
//! | Request | By | Answer |
//! |---|---|---|
//! | `POST /addresses` | anybody | the bitcoin address for an account |
//! | `GET /status` | anybody | the treasury, and what waits |
//! | `POST /sweeps` | operators | signatures |
//! | `POST /acceptances` | operators | a signature |

use std::sync::Arc;

use axum::{
    Json, Router,
    body::Bytes,
    extract::State,
    http::{HeaderMap, StatusCode, Uri},
    response::{IntoResponse, Response},
    routing::{get, post},
};
use serde::{Serialize, de::DeserializeOwned};
use serde_json::{Value, json};
use tokio::task::{JoinError, spawn_blocking};
use warpline_limits::{JsonLimit, JsonLimitError};

use crate::{
    Notice, Operator, OperatorError,
    peers::{self, SIGNED},
    proposal::{SignedAcceptance, SignedSweep},
};

/// Why a request is refused.
#[derive(Debug, thiserror::Error)]
enum Refused {
    #[error("only operators may ask this")]
    NotOperator,
    #[error("the request is incomprehensible: {0}")]
    Format(#[from] serde_json::Error),
    #[error(transparent)]
    Limit(#[from] JsonLimitError),
    #[error(transparent)]
    Operator(#[from] OperatorError),
    #[error("the question has failed")]
    Task(#[from] JoinError),
}

impl IntoResponse for Refused {
    fn into_response(self) -> Response {
        let status = match &self {
            Self::NotOperator => StatusCode::FORBIDDEN,
            Self::Limit(_) => StatusCode::PAYLOAD_TOO_LARGE,
            Self::Format(_) => StatusCode::BAD_REQUEST,
            Self::Operator(
                OperatorError::Bitcoin(_) | OperatorError::Chain(_) | OperatorError::Follow(_),
            ) => StatusCode::SERVICE_UNAVAILABLE,
            Self::Operator(_) => StatusCode::CONFLICT,
            Self::Task(_) => StatusCode::INTERNAL_SERVER_ERROR,
        };
        (status, Json(json!({ "error": self.to_string() }))).into_response()
    }
}

/// The HTTP interface of an operator.
pub fn routes(operator: Arc<Operator>) -> Router {
    Router::new()
        .route("/status", get(status))
        .route("/addresses", post(address))
        .route("/sweeps", post(sweep))
        .route("/acceptances", post(acceptance))
        .with_state(operator)
}

type Shared = State<Arc<Operator>>;

async fn status(State(operator): Shared) -> Result<Json<Value>, Refused> {
    Ok(Json(spawn_blocking(move || operator.status()).await??))
}

async fn address(State(operator): Shared, body: Bytes) -> Result<Json<Value>, Refused> {
    JsonLimit::PAYMENT.check(&body)?;
    let notice: Notice = serde_json::from_slice(&body)?;
    let address = spawn_blocking(move || operator.notice(&notice)).await??;
    Ok(Json(json!({ "address": address })))
}

async fn sweep(
    State(operator): Shared,
    uri: Uri,
    headers: HeaderMap,
    body: Bytes,
) -> Result<Json<SignedSweep>, Refused> {
    answer(operator, uri, headers, body, |operator, sweep| {
        let signatures = operator.sign(&sweep)?;
        Ok(SignedSweep { operator: operator.public_key(), signatures })
    })
    .await
}

async fn acceptance(
    State(operator): Shared,
    uri: Uri,
    headers: HeaderMap,
    body: Bytes,
) -> Result<Json<SignedAcceptance>, Refused> {
    answer(operator, uri, headers, body, |operator, acceptance| {
        let signature = operator.accept(&acceptance)?;
        Ok(SignedAcceptance { operator: operator.public_key(), signature })
    })
    .await
}

/// Answers a question of another operator.
async fn answer<Q, A>(
    operator: Arc<Operator>,
    uri: Uri,
    headers: HeaderMap,
    body: Bytes,
    answer: impl FnOnce(&Operator, Q) -> Result<A, OperatorError> + Send + 'static,
) -> Result<Json<A>, Refused>
where
    Q: DeserializeOwned + Send + 'static,
    A: Serialize + Send + 'static,
{
    let signed = headers.get(SIGNED).and_then(|it| it.to_str().ok()).unwrap_or_default();
    if !peers::is_signed(operator.bitcoin.peg().operators(), signed, uri.path(), &body) {
        return Err(Refused::NotOperator);
    }
    JsonLimit::REQUEST.check(&body)?;
    let question = serde_json::from_slice(&body)?;
    Ok(Json(spawn_blocking(move || answer(&operator, question)).await??))
}

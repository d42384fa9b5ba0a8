//! An operator's HTTP API, for users and for the other operators.
//!
//! | Request | By | Answer |
//! |---|---|---|
//! | `POST /addresses` | anybody | the bitcoin address for an account |
//! | `GET /status` | anybody | the treasury, and what waits |
//! | `GET /requests/{id}` | anybody | why a request waits, or how it has ended |
//! | `GET /handovers` | anybody | the signed handovers that lead to the present deposit addresses |
//! | `GET /metrics` | anybody | the status for Prometheus |
//! | `GET /health` | anybody | status 200 while the process runs |
//! | `GET /ready` | anybody | status 503 and the reason while the operator signs nothing, or the chain stalls |
//! | `POST /address-book` | operators | a page of deposit addresses and payments |
//! | `POST /ballots` | operators | certificates, and the ballots for the next final block |
//! | `POST /sweeps` | operators | signatures |
//! | `POST /acceptances` | operators | a signature |
//! | `POST /handovers` | operators | a signature |
//! | `POST /vote` | the operator's own key | nothing |
//!
//! `/vote` takes the [vote](crate::Vote) of the operator's administrator.

mod metrics;

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use axum::{
    Json, Router,
    body::Bytes,
    extract::{FromRef, Path, State},
    http::{HeaderMap, StatusCode, Uri, header::CONTENT_TYPE},
    response::{IntoResponse, Response},
    routing::{get, post},
};
use bitcoin::XOnlyPublicKey;
use serde::{Serialize, de::DeserializeOwned};
use serde_json::json;
use tokio::{
    sync::{Mutex, Semaphore},
    task::{JoinError, spawn_blocking},
    time::timeout,
};
use warpline_limits::{JsonLimit, JsonLimitError};
use warpline_peg::HandoverProof;

use crate::{
    DepositAddress, Explanation, Notice, Operator,
    error::OperatorError,
    operator::{
        gossip,
        sharing::{self, SignedPage},
        status::Status,
    },
    peer_error::RefusalCode,
    peers::{self, SIGNATURE_HEADER, SignedAcceptance, SignedSweep},
    voter::Gossip,
};

/// The most concurrent requests of anonymous clients. The other threads stay free for signatures.
const MAX_ANONYMOUS_REQUESTS: usize = 8;
/// An operator whose checks take longer is not ready.
const READY_TIMEOUT: Duration = Duration::from_secs(5);

/// Why a request is refused.
#[derive(Debug, thiserror::Error)]
enum ApiError {
    #[error("only operators may ask this")]
    NotOperator,
    #[error("this operator runs without version 3 of peg.toml")]
    OlderRules,
    #[error("the body of the request is not the expected JSON: {0}")]
    Format(#[from] serde_json::Error),
    #[error(transparent)]
    Limit(#[from] JsonLimitError),
    #[error(transparent)]
    Operator(#[from] OperatorError),
    #[error(
        "the operator cannot answer, because its task has panicked or was cancelled: see its log"
    )]
    Task(#[from] JoinError),
}

impl IntoResponse for ApiError {
    fn into_response(self) -> Response {
        let status = match &self {
            Self::NotOperator => StatusCode::FORBIDDEN,
            Self::Limit(_) => StatusCode::PAYLOAD_TOO_LARGE,
            Self::Format(_) => StatusCode::BAD_REQUEST,
            Self::Operator(
                OperatorError::Bitcoin(_) | OperatorError::Chain(_) | OperatorError::Follow(_),
            ) => StatusCode::SERVICE_UNAVAILABLE,
            Self::Operator(_) | Self::OlderRules => StatusCode::CONFLICT,
            Self::Task(_) => StatusCode::INTERNAL_SERVER_ERROR,
        };
        let mut body = json!(match &self {
            Self::Operator(OperatorError::Refusal(refusal)) => RefusalCode::of(refusal),
            Self::OlderRules => RefusalCode::OtherRules,
            _ => RefusalCode::Other,
        });
        body["error"] = self.to_string().into();
        (status, Json(body)).into_response()
    }
}

/// The HTTP interface of an operator.
pub fn routes(operator: Arc<Operator>) -> Router {
    let permits = Arc::new(Semaphore::new(MAX_ANONYMOUS_REQUESTS));
    Router::new()
        .route("/status", get(status))
        .route("/requests/{id}", get(request))
        .route("/metrics", get(metrics))
        .route("/health", get(async || "ok\n"))
        .route("/ready", get(ready))
        .route("/addresses", post(address))
        .route(sharing::PATH, post(address_book))
        .route(gossip::PATH, post(ballots))
        .route("/sweeps", post(sweep))
        .route("/acceptances", post(acceptance))
        .route("/handovers", get(proofs).post(handover))
        .route("/vote", post(vote))
        .with_state(ServerState { operator, permits, cached: Arc::default() })
}

/// The operator, and the parts of a request that another operator has signed.
type SignedRequest = (State<Arc<Operator>>, Uri, HeaderMap, Bytes);
/// A cached status, and the time at which its computation began.
type CachedStatus = (Instant, Arc<Status>);

/// The routes' state, which limits the work that anonymous clients can cause. The blocking threads
/// hold the semaphore permits, because a client's disconnect does not cancel them.
#[derive(Clone)]
struct ServerState {
    operator: Arc<Operator>,
    permits: Arc<Semaphore>,
    cached: Arc<Mutex<Option<CachedStatus>>>,
}

impl FromRef<ServerState> for Arc<Operator> {
    fn from_ref(state: &ServerState) -> Self {
        Self::clone(&state.operator)
    }
}

impl ServerState {
    /// A status that is newer than this call. Callers that wait together share one.
    async fn status(self) -> Result<Arc<Status>, JoinError> {
        let called_at = Instant::now();
        let mut cached = self.cached.lock_owned().await;
        if let Some((_, status)) = cached.as_ref().filter(|(began, _)| *began > called_at) {
            return Ok(Arc::clone(status));
        }
        spawn_blocking(move || {
            Arc::clone(&cached.insert((Instant::now(), Arc::new(self.operator.status()))).1)
        })
        .await
    }

    async fn run_limited<A: Send + 'static>(
        self,
        handler: impl FnOnce(&Operator) -> Result<A, OperatorError> + Send + 'static,
    ) -> Result<Json<A>, ApiError> {
        let permit = self.permits.acquire_owned().await;
        let task = spawn_blocking(move || {
            let _permit = permit;
            handler(&self.operator)
        });
        Ok(Json(task.await??))
    }
}

async fn status(State(state): State<ServerState>) -> Result<Response, ApiError> {
    Ok(Json(&*state.status().await?).into_response())
}

async fn metrics(State(state): State<ServerState>) -> Result<Response, ApiError> {
    let text = crate::server::metrics::render(&*state.status().await?);
    Ok(([(CONTENT_TYPE, "text/plain; version=0.0.4")], text).into_response())
}

async fn ready(State(state): State<ServerState>) -> Result<(StatusCode, String), ApiError> {
    let reason = match timeout(READY_TIMEOUT, state.clone().status()).await {
        Ok(status) => status.map(|it| {
            let stuck = state.operator.proposer.stuck.lock();
            let reasons = it.stalled.iter().chain(&it.not_signing).chain(&*stuck);
            reasons.cloned().reduce(|a, b| format!("{a}; {b}"))
        })?,
        Err(_) => Some("the operator still reads blocks, or one of its nodes hangs".to_owned()),
    };
    Ok(match reason {
        None => (StatusCode::OK, "ready\n".to_owned()),
        Some(reason) => (StatusCode::SERVICE_UNAVAILABLE, format!("not ready: {reason}\n")),
    })
}

async fn request(
    State(state): State<ServerState>,
    Path(id): Path<u64>,
) -> Result<Json<Explanation>, ApiError> {
    state.run_limited(move |it| it.explain_request(id)).await
}

async fn address(
    State(state): State<ServerState>,
    body: Bytes,
) -> Result<Json<DepositAddress>, ApiError> {
    JsonLimit::PAYMENT.check(&body)?;
    let notice: Notice = serde_json::from_slice(&body)?;
    let handler = move |operator: &Operator| {
        let ((address, peg_in), swept) = match operator.notice(&notice) {
            Err(error @ OperatorError::NotPaid { payment, .. }) => {
                operator.bitcoin.update()?;
                let swept = operator.explain_swept(payment, &notice.terms).ok_or(error)?;
                (operator.notice(&Notice { paid: None, ..notice })?, Some(swept))
            }
            registered => (registered?, None),
        };
        // The address is stored, so the request succeeds even if the chain's node is down.
        let waits = peg_in.and_then(|it| operator.why_deposit_waits(&it).ok()).map(Into::into);
        let custody = operator.bitcoin.description().custody_id();
        Ok(DepositAddress { address: address.to_string(), custody, waits: swept.or(waits) })
    };
    state.run_limited(handler).await
}

async fn address_book(signed: SignedRequest) -> Result<Json<SignedPage>, ApiError> {
    handle_signed(signed, Operator::known_operator_keys, |operator, cursor| {
        Ok(operator.signed_page(&cursor))
    })
    .await
}

async fn ballots(signed: SignedRequest) -> Result<Json<Gossip>, ApiError> {
    let (State(operator), _, headers, _) = &signed;
    if !operator.bitcoin.description().rules().is_countersigned {
        return Err(ApiError::OlderRules);
    }
    let header = headers.get(SIGNATURE_HEADER).and_then(|it| it.to_str().ok()?.split(' ').next());
    let from: XOnlyPublicKey =
        header.and_then(|it| it.parse().ok()).ok_or(ApiError::NotOperator)?;
    let voters = |it: &Operator| {
        [&it.known_operator_keys(), it.bitcoin.certificates.read().validators().keys()].concat()
    };
    handle_signed(signed, voters, move |operator, mut gossip: Gossip| {
        let mailbox = &operator.countersigner.mailbox;
        let response = mailbox.state_after(gossip.height, gossip.wants_all);
        // Trust the key that has signed the request, not the sender that the body claims.
        gossip.from = from;
        mailbox.put(from.to_string(), gossip);
        Ok(response)
    })
    .await
}

async fn sweep(signed: SignedRequest) -> Result<Json<SignedSweep>, ApiError> {
    handle_signed(signed, Operator::proposers, |operator, sweep| {
        let signatures = operator.sign(&sweep)?;
        Ok(SignedSweep { operator: operator.public_key(), signatures })
    })
    .await
}

async fn acceptance(signed: SignedRequest) -> Result<Json<SignedAcceptance>, ApiError> {
    handle_signed(signed, current_operators, |operator, acceptance| {
        let signature = operator.accept(&acceptance)?;
        Ok(SignedAcceptance { operator: operator.public_key(), signature })
    })
    .await
}

async fn proofs(State(operator): State<Arc<Operator>>) -> Json<Vec<HandoverProof>> {
    Json(operator.bitcoin.history().proofs())
}

async fn handover(signed: SignedRequest) -> Result<Json<SignedSweep>, ApiError> {
    handle_signed(signed, current_operators, |operator, handover| {
        let signatures = operator.sign_handover(&handover)?;
        Ok(SignedSweep { operator: operator.public_key(), signatures })
    })
    .await
}

async fn vote(signed: SignedRequest) -> Result<Json<()>, ApiError> {
    handle_signed(signed, |operator| vec![operator.public_key()], Operator::vote).await
}

/// The keys that may propose.
fn current_operators(operator: &Operator) -> Vec<XOnlyPublicKey> {
    operator.bitcoin.present_peg().operators().keys().to_vec()
}

/// Checks that one of the `allowed_keys` has signed the request, and runs `handler` on a blocking thread.
async fn handle_signed<Q, A>(
    (State(operator), uri, headers, body): SignedRequest,
    allowed_keys: fn(&Operator) -> Vec<XOnlyPublicKey>,
    handler: impl FnOnce(&Operator, Q) -> Result<A, OperatorError> + Send + 'static,
) -> Result<Json<A>, ApiError>
where
    Q: DeserializeOwned + Send + 'static,
    A: Serialize + Send + 'static,
{
    let signature =
        headers.get(SIGNATURE_HEADER).and_then(|it| it.to_str().ok()).unwrap_or_default();
    if !peers::is_signed(&allowed_keys(&operator), signature, uri.path(), &body) {
        return Err(ApiError::NotOperator);
    }
    JsonLimit::REQUEST.check(&body)?;
    let params = serde_json::from_slice(&body)?;
    Ok(Json(spawn_blocking(move || handler(&operator, params)).await??))
}

#[cfg(test)]
mod tests {
    use bitcoin::FeeRate;
    use warpline_peg::Refusal;

    use super::*;
    use crate::peer_error::PeerError;

    #[tokio::test]
    async fn a_refusal_has_its_code_beside_its_sentence() {
        let [min, max, found] = [300, 1_500, 5_000].map(FeeRate::from_sat_per_kwu);
        let refusal = Refusal::FeeRate { min, max, found };
        let expected = json!({ "error": refusal.to_string(), "code": "fee_rate", "min_sat_per_kwu": 300, "max_sat_per_kwu": 1_500 });
        let body = ApiError::Operator(refusal.into()).into_response().into_body();
        let body = axum::body::to_bytes(body, usize::MAX).await.unwrap();
        assert_eq!(serde_json::from_slice::<serde_json::Value>(&body).unwrap(), expected);
    }

    #[tokio::test]
    async fn a_peer_learns_of_other_rules_from_the_code() {
        let body = ApiError::OlderRules.into_response().into_body();
        let body = axum::body::to_bytes(body, usize::MAX).await.unwrap();
        assert_eq!(PeerError::read(String::new(), &body).code, RefusalCode::OtherRules);
    }
}

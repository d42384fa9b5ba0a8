//! Where users and the other operators ask an operator.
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
    error::OperatorFailure,
    operator::{
        gossip,
        sharing::{self, SignedPage},
        status::Status,
    },
    peer_refusal::Code,
    peers::{self, SIGNED, SignedAcceptance, SignedSweep},
    voter::Gossip,
};

/// The most questions of users that run at once. The other threads stay free for signatures.
const MAX_QUESTIONS: usize = 8;
/// An operator whose checks take longer is not ready.
const READY_WITHIN: Duration = Duration::from_secs(5);

/// Why a request is refused.
#[derive(Debug, thiserror::Error)]
enum Refused {
    #[error("only operators may ask this")]
    NotOperator,
    #[error("{}", gossip::OLDER_RULES)]
    OlderRules,
    #[error("the body of the request is not the expected JSON: {0}")]
    Format(#[from] serde_json::Error),
    #[error(transparent)]
    Limit(#[from] JsonLimitError),
    #[error(transparent)]
    Operator(#[from] OperatorFailure),
    #[error(
        "the operator cannot answer, because its task has panicked or was cancelled: see its log"
    )]
    Task(#[from] JoinError),
}

impl IntoResponse for Refused {
    fn into_response(self) -> Response {
        let status = match &self {
            Self::NotOperator => StatusCode::FORBIDDEN,
            Self::Limit(_) => StatusCode::PAYLOAD_TOO_LARGE,
            Self::Format(_) => StatusCode::BAD_REQUEST,
            Self::Operator(
                OperatorFailure::Bitcoin(_)
                | OperatorFailure::Chain(_)
                | OperatorFailure::Follow(_),
            ) => StatusCode::SERVICE_UNAVAILABLE,
            Self::Operator(_) | Self::OlderRules => StatusCode::CONFLICT,
            Self::Task(_) => StatusCode::INTERNAL_SERVER_ERROR,
        };
        let mut body = json!(match &self {
            Self::Operator(OperatorFailure::Refusal(refusal)) => Code::of(refusal),
            _ => Code::Other,
        });
        body["error"] = self.to_string().into();
        (status, Json(body)).into_response()
    }
}

/// The HTTP interface of an operator.
pub fn routes(operator: Arc<Operator>) -> Router {
    let questions = Arc::new(Semaphore::new(MAX_QUESTIONS));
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
        .with_state(Public { operator, questions, last: Arc::default() })
}

/// The operator, and the parts of a request that another operator has signed.
type Asked = (State<Arc<Operator>>, Uri, HeaderMap, Bytes);
/// A status, and the time at which its reading began.
type Reading = (Instant, Arc<Status>);

/// Limits the work that strangers can cause. The threads hold the permits, because a client that hangs
/// up does not stop its thread.
#[derive(Clone)]
struct Public {
    operator: Arc<Operator>,
    questions: Arc<Semaphore>,
    last: Arc<Mutex<Option<Reading>>>,
}

impl FromRef<Public> for Arc<Operator> {
    fn from_ref(public: &Public) -> Self {
        Self::clone(&public.operator)
    }
}

impl Public {
    /// A status that is newer than this call. Callers that wait together share one.
    async fn status(self) -> Result<Arc<Status>, JoinError> {
        let asked = Instant::now();
        let mut last = self.last.lock_owned().await;
        if let Some((_, status)) = last.as_ref().filter(|(began, _)| *began > asked) {
            return Ok(Arc::clone(status));
        }
        spawn_blocking(move || {
            Arc::clone(&last.insert((Instant::now(), Arc::new(self.operator.status()))).1)
        })
        .await
    }

    async fn ask<A: Send + 'static>(
        self,
        answer: impl FnOnce(&Operator) -> Result<A, OperatorFailure> + Send + 'static,
    ) -> Result<Json<A>, Refused> {
        let permit = self.questions.acquire_owned().await;
        let task = spawn_blocking(move || {
            let _permit = permit;
            answer(&self.operator)
        });
        Ok(Json(task.await??))
    }
}

async fn status(State(public): State<Public>) -> Result<Response, Refused> {
    Ok(Json(&*public.status().await?).into_response())
}

async fn metrics(State(public): State<Public>) -> Result<Response, Refused> {
    let text = crate::server::metrics::render(&*public.status().await?);
    Ok(([(CONTENT_TYPE, "text/plain; version=0.0.4")], text).into_response())
}

async fn ready(State(public): State<Public>) -> Result<(StatusCode, String), Refused> {
    let reason = match timeout(READY_WITHIN, public.status()).await {
        Ok(status) => status.map(|it| {
            it.stalled.iter().chain(&it.not_signing).cloned().reduce(|a, b| format!("{a}; {b}"))
        })?,
        Err(_) => Some("the operator still reads blocks, or one of its nodes hangs".to_owned()),
    };
    Ok(match reason {
        None => (StatusCode::OK, "ready\n".to_owned()),
        Some(reason) => (StatusCode::SERVICE_UNAVAILABLE, format!("not ready: {reason}\n")),
    })
}

async fn request(
    State(public): State<Public>,
    Path(id): Path<u64>,
) -> Result<Json<Explanation>, Refused> {
    public.ask(move |it| it.explain_request(id)).await
}

async fn address(
    State(public): State<Public>,
    body: Bytes,
) -> Result<Json<DepositAddress>, Refused> {
    JsonLimit::PAYMENT.check(&body)?;
    let notice: Notice = serde_json::from_slice(&body)?;
    let answer = move |operator: &Operator| {
        let ((address, peg_in), swept) = match operator.take_notice(&notice) {
            Err(error @ OperatorFailure::NotPaid { payment, .. }) => {
                operator.bitcoin.try_update()?;
                let swept = operator.explain_swept(payment, &notice.terms).ok_or(error)?;
                (operator.take_notice(&Notice { paid: None, ..notice })?, Some(swept))
            }
            taken => (taken?, None),
        };
        // The notice is on disk, even if the chain's node cannot explain the wait now.
        let waits = peg_in.and_then(|it| operator.try_why_deposit_waits(&it).ok()).map(Into::into);
        let custody = Some(operator.bitcoin.description().custody_id());
        Ok(DepositAddress { address: address.to_string(), custody, waits: swept.or(waits) })
    };
    public.ask(answer).await
}

async fn address_book(asked: Asked) -> Result<Json<SignedPage>, Refused> {
    answer(asked, Operator::colleagues, |operator, cursor| Ok(operator.signed_page(&cursor))).await
}

async fn ballots(asked: Asked) -> Result<Json<Gossip>, Refused> {
    if !asked.0.bitcoin.description().is_countersigned() {
        return Err(Refused::OlderRules);
    }
    let header = asked.2.get(SIGNED).and_then(|it| it.to_str().ok()?.split(' ').next());
    let from: XOnlyPublicKey = header.and_then(|it| it.parse().ok()).ok_or(Refused::NotOperator)?;
    let voters = |it: &Operator| {
        [&it.colleagues(), it.bitcoin.certificates.read().validators().keys()].concat()
    };
    answer(asked, voters, move |operator, mut gossip: Gossip| {
        let mailbox = &operator.countersigner.mailbox;
        let answer = mailbox.state_after(gossip.height, gossip.wants_all);
        // The request's signature names the sender.
        gossip.from = from;
        mailbox.put(from.to_string(), gossip);
        Ok(answer)
    })
    .await
}

async fn sweep(asked: Asked) -> Result<Json<SignedSweep>, Refused> {
    answer(asked, Operator::proposers, |operator, sweep| {
        let signatures = operator.try_sign(&sweep)?;
        Ok(SignedSweep { operator: operator.public_key(), signatures })
    })
    .await
}

async fn acceptance(asked: Asked) -> Result<Json<SignedAcceptance>, Refused> {
    answer(asked, present, |operator, acceptance| {
        let signature = operator.try_accept(&acceptance)?;
        Ok(SignedAcceptance { operator: operator.public_key(), signature })
    })
    .await
}

async fn proofs(State(operator): State<Arc<Operator>>) -> Json<Vec<HandoverProof>> {
    Json(operator.bitcoin.history().proofs())
}

async fn handover(asked: Asked) -> Result<Json<SignedSweep>, Refused> {
    answer(asked, present, |operator, handover| {
        let signatures = operator.sign_handover(&handover)?;
        Ok(SignedSweep { operator: operator.public_key(), signatures })
    })
    .await
}

async fn vote(asked: Asked) -> Result<Json<()>, Refused> {
    answer(asked, |operator| vec![operator.public_key()], Operator::try_vote).await
}

/// The keys that may propose.
fn present(operator: &Operator) -> Vec<XOnlyPublicKey> {
    operator.bitcoin.present_peg().operators().keys().to_vec()
}

/// Answers a question that one of the `askers` has signed.
async fn answer<Q, A>(
    (State(operator), uri, headers, body): Asked,
    askers: fn(&Operator) -> Vec<XOnlyPublicKey>,
    answer: impl FnOnce(&Operator, Q) -> Result<A, OperatorFailure> + Send + 'static,
) -> Result<Json<A>, Refused>
where
    Q: DeserializeOwned + Send + 'static,
    A: Serialize + Send + 'static,
{
    let signed = headers.get(SIGNED).and_then(|it| it.to_str().ok()).unwrap_or_default();
    if !peers::is_signed(&askers(&operator), signed, uri.path(), &body) {
        return Err(Refused::NotOperator);
    }
    JsonLimit::REQUEST.check(&body)?;
    let question = serde_json::from_slice(&body)?;
    Ok(Json(spawn_blocking(move || answer(&operator, question)).await??))
}

#[cfg(test)]
mod tests {
    use bitcoin::FeeRate;
    use warpline_peg::Refusal;

    use super::*;

    #[tokio::test]
    async fn a_refusal_has_its_code_beside_its_sentence() {
        let [min, max, found] = [300, 1_500, 5_000].map(FeeRate::from_sat_per_kwu);
        let refusal = Refusal::FeeRate { min, max, found };
        let expected = json!({ "error": refusal.to_string(), "code": "fee_rate", "min_sat_per_kwu": 300, "max_sat_per_kwu": 1_500 });
        let body = Refused::Operator(refusal.into()).into_response().into_body();
        let body = axum::body::to_bytes(body, usize::MAX).await.unwrap();
        assert_eq!(serde_json::from_slice::<serde_json::Value>(&body).unwrap(), expected);
    }
}

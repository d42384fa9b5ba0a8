//! The HTTP server of a [hub](crate::Hub).

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use alloy_primitives::Address;
use axum::{
    Json, Router,
    body::Bytes,
    extract::{FromRequest as _, Path, Request, State},
    http::{StatusCode, header::CONTENT_TYPE},
    middleware::{Next, from_fn},
    response::{IntoResponse, Response},
    routing::{get, post},
};
use tokio::sync::Mutex;
use warpline_limits::JsonLimit;

use crate::{
    Hub, HubError, Promise, Wish,
    api::{Bolt11, Info, Order, Refusal},
    hub::health::Report,
};

/// Requests share a report for this time, so that anonymous clients cannot load the chain's node.
const REPORT_LIFETIME: Duration = Duration::from_secs(1);

/// The routes for shops. They need no authentication, because the hub pays only against an HTLC.
///
/// `GET /ready` has the status 503 and the reasons while the hub has a problem. `GET /metrics` is for Prometheus.
pub fn routes(hub: Hub) -> Router {
    let monitoring = Router::new()
        .route("/ready", get(ready))
        .route("/metrics", get(metrics))
        .with_state(Monitor { hub: hub.clone(), last: Arc::default() });
    Router::new()
        .route("/v1", get(info))
        .route("/v1/receive", post(receive))
        .route("/v1/receive/{account}", get(promises))
        .route("/v1/send", post(send))
        .layer(from_fn(limit_values))
        .with_state(hub)
        .merge(monitoring)
}

/// A report, and the time at which it was complete.
type DatedReport = (Instant, Arc<Report>);

#[derive(Clone)]
struct Monitor {
    hub: Hub,
    last: Arc<Mutex<Option<DatedReport>>>,
}

impl Monitor {
    /// `None` if the hub stops.
    async fn report(self) -> Option<Arc<Report>> {
        let mut last = self.last.lock_owned().await;
        // The task keeps the lock if the client disconnects. Otherwise each new request would ask the node again.
        let task = tokio::spawn(async move {
            if let Some((_, report)) = last.as_ref().filter(|it| it.0.elapsed() < REPORT_LIFETIME) {
                return Arc::clone(report);
            }
            let report = Arc::new(self.hub.report().await);
            Arc::clone(&last.insert((Instant::now(), report)).1)
        });
        task.await.ok()
    }
}

async fn ready(State(monitor): State<Monitor>) -> Result<(StatusCode, String), StatusCode> {
    let report = monitor.report().await.ok_or(StatusCode::SERVICE_UNAVAILABLE)?;
    Ok(match &report.concerns[..] {
        [] => (StatusCode::OK, "ready\n".to_owned()),
        all => (StatusCode::SERVICE_UNAVAILABLE, format!("not ready: {}\n", all.join("; "))),
    })
}

async fn metrics(State(monitor): State<Monitor>) -> Result<Response, StatusCode> {
    let report = monitor.report().await.ok_or(StatusCode::SERVICE_UNAVAILABLE)?;
    Ok(([(CONTENT_TYPE, "text/plain; version=0.0.4")], report.metrics()).into_response())
}

/// Refuses a body with too many JSON values before a route parses it.
async fn limit_values(request: Request, next: Next) -> Response {
    let (parts, body) = request.into_parts();
    let body = match Bytes::from_request(Request::from_parts(parts.clone(), body), &()).await {
        Ok(body) => body,
        Err(rejection) => return rejection.into_response(),
    };
    if let Err(error) = JsonLimit::PAYMENT.check(&body) {
        let refusal = Refusal { error: error.to_string() };
        return (StatusCode::PAYLOAD_TOO_LARGE, Json(refusal)).into_response();
    }
    next.run(Request::from_parts(parts, body.into())).await
}

impl IntoResponse for HubError {
    fn into_response(self) -> Response {
        let (status, error) = match &self {
            Self::Refused(_) | Self::TooSmall { .. } | Self::TooLarge { .. } => {
                (StatusCode::BAD_REQUEST, self.to_string())
            }
            Self::Chain(_) | Self::Store(_) | Self::Lightning(_) => {
                tracing::error!(error = %self, "a shop gets no answer");
                (
                    StatusCode::SERVICE_UNAVAILABLE,
                    "the hub has a problem: try again later".to_owned(),
                )
            }
        };
        (status, Json(Refusal { error })).into_response()
    }
}

async fn info(State(hub): State<Hub>) -> Result<Json<Info>, HubError> {
    hub.info().await.map(Json)
}

async fn receive(
    State(hub): State<Hub>,
    Json(params): Json<Wish>,
) -> Result<Json<Bolt11>, HubError> {
    Ok(Json(Bolt11 { bolt11: hub.receive(params).await?.to_string() }))
}

/// A long poll for the on-chain HTLCs that the hub funds for an account.
async fn promises(
    State(hub): State<Hub>,
    Path(account): Path<Address>,
) -> Result<Json<Vec<Promise>>, HubError> {
    Ok(Json(hub.promises(account).await?))
}

async fn send(State(hub): State<Hub>, Json(order): Json<Order>) -> Result<Json<()>, HubError> {
    hub.send(order).await.map(Json)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn a_request_with_too_many_values_is_refused() {
        let routes = Router::new().fallback(|| async {}).layer(from_fn(limit_values));
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("http://{}/", listener.local_addr().unwrap());
        tokio::spawn(axum::serve(listener, routes).into_future());
        let request = warpline_http::Request::post(&url, format!("[{}0]", "0,".repeat(40_000)));
        let settings = warpline_http::Settings::within(std::time::Duration::from_secs(120));
        let send = move || warpline_http::Client::new(settings).send(&request);
        let answer = tokio::task::spawn_blocking(send).await.unwrap().unwrap();
        assert!(answer.text().contains("too many JSON values: the limit is"), "{}", answer.text());
    }
}

//! The routes that a shop needs of its hub, and what the failure of each may stop.

use std::time::Duration;

use serde::de::DeserializeOwned;
use tokio::{task::spawn_blocking, time::sleep};
use warpline_http::{Failure, Request, Response, Route, shown};

use super::{HubClient, HubClientError};
use crate::api::{Info, Refusal};

pub(super) const INFO: Route = Route { name: "/v1", without: "no new Lightning payment starts" };
pub(super) const INVOICES: Route =
    Route { name: "/v1/receive", without: "new invoices offer no Lightning" };
pub(super) const LOCKS: Route = Route {
    name: "/v1/receive/{account}",
    without: "Lightning payments to the shop wait, and return to their payers after three hours",
};
pub(super) const ORDERS: Route = Route { name: "/v1/send", without: "payouts to Lightning wait" };

/// The time between two tries of a route that fails.
const RETRY_INTERVAL: Duration = Duration::from_secs(5);
/// One in this many rounds tries all routes.
const FULL_ROUNDS: u32 = 12;

impl HubClient {
    /// The routes that a shop needs of its hub.
    pub const ROUTES: [Route; 4] = [INFO, INVOICES, LOCKS, ORDERS];

    /// Tries a route at the start and from then on, until the task is cancelled. [`LOCKS`] needs no try, because the
    /// shop polls it all the time.
    pub(super) async fn keep_trying(&self, route: Route) {
        for round in (0..FULL_ROUNDS).cycle() {
            if round == 0 || self.inner.failures.contains(&self.inner.url, route) {
                let client = self.clone();
                drop(spawn_blocking(move || client.try_route(route)).await);
            }
            sleep(RETRY_INTERVAL).await;
        }
    }

    fn try_route(&self, route: Route) {
        let url = &self.inner.url;
        if route == INFO {
            return drop(self.send_request::<Info>(route, &Request::get(url).path(route.name)));
        }
        // A hub that has the route refuses an empty object, and starts nothing.
        let request = Request::post(url, "{}").path(route.name);
        let outcome = self.exchange(&request).and_then(|answer| match answer.status {
            400 | 422 => Ok(()),
            _ => Err(self.failure_of(&request, &answer)),
        });
        self.inner.failures.record(url, route, &outcome);
    }

    /// One sentence for each route that fails. A hub that is down needs none, because it is an outage.
    pub(super) fn route_warnings(&self) -> Vec<String> {
        let failures = self.inner.failures.list();
        let is_down = failures.len() == Self::ROUTES.len();
        failures.iter().filter(|_| !is_down).map(|failure| format!("The hub {failure}")).collect()
    }

    pub(super) fn send_request<T: DeserializeOwned>(
        &self,
        route: Route,
        request: &Request,
    ) -> Result<T, HubClientError> {
        let outcome = self.exchange(request).and_then(|answer| {
            if answer.is_success() {
                return serde_json::from_slice(&answer.body)
                    .map_err(|_| self.failure_of(request, &answer));
            }
            // Callers give up a payment after a refusal. An outage or a missing route is no verdict on that payment.
            let is_verdict = matches!(answer.status, 400 | 413 | 422);
            Err(match serde_json::from_slice(&answer.body) {
                Ok(Refusal { error }) if is_verdict => {
                    HubClientError::Refused(request.quote(&error))
                }
                _ => self.failure_of(request, &answer),
            })
        });
        let health = match &outcome {
            Ok(_) | Err(HubClientError::Refused(_)) => Ok(()),
            Err(error) => Err(error),
        };
        self.inner.failures.record(&self.inner.url, route, &health);
        outcome
    }

    fn exchange(&self, request: &Request) -> Result<Response, HubClientError> {
        self.inner.client.send(request).map_err(|error| self.connection_error(error.failure))
    }

    /// The error for an answer that no hub gives to this request.
    fn failure_of(&self, request: &Request, answer: &Response) -> HubClientError {
        match answer.is_success() || answer.status == 404 {
            true => HubClientError::Format(shown(&self.inner.url)),
            false => self.connection_error(answer.refusal(request)),
        }
    }

    fn connection_error(&self, failure: Failure) -> HubClientError {
        HubClientError::Connection { url: shown(&self.inner.url), failure }
    }
}

//! Sends requests to a node, tells its refusals from its failures, and records the routes that fail.

use std::sync::atomic::Ordering;

use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use warpline_http::{Answer, Failure, shown};

use super::{ChainNode, ChainNodeError, routes};

impl ChainNode {
    /// Calls a method of the node.
    ///
    /// # Errors
    /// Fails if the node does not answer, or refuses the call.
    pub fn ask<T: DeserializeOwned>(
        &self,
        method: &'static str,
        params: Value,
    ) -> Result<T, ChainNodeError> {
        self.ask_all(method, [params])?.pop().ok_or(ChainNodeError::Format(method))
    }

    /// Calls a method once for each of `params`, in batches.
    ///
    /// # Errors
    /// The errors of [`ask`](Self::ask).
    pub fn ask_all<T: DeserializeOwned>(
        &self,
        method: &'static str,
        params: impl IntoIterator<Item = Value>,
    ) -> Result<Vec<T>, ChainNodeError> {
        self.ask_each(method, params)?.into_iter().collect()
    }

    /// Does [`ask_all`](Self::ask_all), but one failed call does not fail the others.
    pub fn ask_each<T: DeserializeOwned>(
        &self,
        method: &'static str,
        params: impl IntoIterator<Item = Value>,
    ) -> Result<Vec<Result<T, ChainNodeError>>, ChainNodeError> {
        self.verify()?;
        let route = routes::find(method);
        let parse = |answer: Answer| match answer {
            // Callers take `Refused` as a verdict on the call, and may give up a payment.
            Err(fault) if route.is_some() && routes::is_lacking(&fault) => {
                let failure = Failure::from(fault);
                Err(ChainNodeError::Connection { url: shown(&self.url).into(), failure })
            }
            answer => self.parse_response(method, answer),
        };
        let answers: Result<Vec<_>, _> = match self.send_batch(method, params) {
            Ok(answers) => Ok(answers.into_iter().map(parse).collect()),
            Err(failure) => Err(self.connection_error(failure)),
        };
        let failure = match &answers {
            Ok(answers) if answers.is_empty() => return Ok(Vec::new()),
            Ok(answers) => {
                answers.iter().filter_map(|answer| answer.as_ref().err()).find_map(cause_of_failure)
            }
            Err(error) => cause_of_failure(error),
        };
        if let Some(route) = route {
            self.failures.record(&self.url, route, &failure.map_or(Ok(()), Err));
        }
        answers
    }

    /// The header and the withdrawals of each block, in the JSON form of a block; `None` for a missing one.
    /// `blocks` are numbers in hex, or tags. Only a node without `eth_getHeaderAndWithdrawals` also sends the
    /// hashes of all transactions.
    ///
    /// # Errors
    /// The errors of [`ask`](Self::ask).
    pub fn headers<T: DeserializeOwned>(
        &self,
        blocks: &[Value],
    ) -> Result<Vec<Option<T>>, ChainNodeError> {
        const METHOD: &str = "eth_getHeaderAndWithdrawals";
        self.verify()?;
        let mut is_unsupported = false;
        if !self.needs_full_blocks.load(Ordering::Relaxed) {
            match self.send_batch(METHOD, blocks.iter().map(|it| json!([it]))) {
                Ok(answers) if answers.iter().all(Result::is_ok) => {
                    return answers.into_iter().map(|it| self.parse_response(METHOD, it)).collect();
                }
                Ok(answers) => {
                    is_unsupported =
                        answers.iter().any(|it| it.as_ref().is_err_and(|it| !it.is_unavailable()));
                }
                // Some proxies refuse an unknown method with a status.
                Err(Failure::Status { status, .. }) if status < 500 => {
                    is_unsupported = status != 429
                }
                Err(failure) => return Err(self.connection_error(failure)),
            }
        }
        let full_blocks =
            self.ask_all("eth_getBlockByNumber", blocks.iter().map(|it| json!([it, false])))?;
        self.needs_full_blocks.fetch_or(is_unsupported, Ordering::Relaxed);
        Ok(full_blocks)
    }

    /// Calls a method that not all nodes have. `None` if the node lacks it, or gives no readable answer.
    ///
    /// # Errors
    /// Fails if the node does not answer.
    pub fn ask_if_offered<T: DeserializeOwned>(
        &self,
        method: &'static str,
        params: Value,
    ) -> Result<Option<T>, ChainNodeError> {
        self.verify()?;
        let answer = match self.send_batch(method, [params]) {
            Ok(mut answers) => answers.pop().ok_or(ChainNodeError::Format(method))?,
            // Some proxies refuse an unknown method with a status.
            Err(Failure::Status { status: ..429, .. }) => return Ok(None),
            Err(failure) => return Err(self.connection_error(failure)),
        };
        match self.parse_response(method, answer) {
            Err(ChainNodeError::Refused { .. } | ChainNodeError::Format(_)) => Ok(None),
            found => found,
        }
    }

    pub(super) fn send_batch(
        &self,
        method: &'static str,
        params: impl IntoIterator<Item = Value>,
    ) -> Result<Vec<Answer>, Failure> {
        let params: Vec<_> = params.into_iter().collect();
        let calls: Vec<_> = params.iter().map(|params| (method, params)).collect();
        self.rpc.send(&calls).map_err(|it| it.failure)
    }

    pub(super) fn parse_response<T: DeserializeOwned>(
        &self,
        method: &'static str,
        answer: Answer,
    ) -> Result<T, ChainNodeError> {
        match answer {
            Ok(result) => {
                serde_json::from_str(result.get()).map_err(|_| ChainNodeError::Format(method))
            }
            // A temporary fault counts as a connection error, because callers take `Refused` as a definite rejection,
            // and give up a payment.
            Err(fault) if fault.is_unavailable() => {
                Err(self.connection_error(Failure::from(fault)))
            }
            Err(fault) => {
                let reason = fault.data.and_then(|data| data.parse().ok()).unwrap_or_default();
                Err(ChainNodeError::Refused { method, message: fault.message, reason })
            }
        }
    }

    pub(super) fn connection_error(&self, failure: Failure) -> ChainNodeError {
        // Another node may listen at the same address after an outage.
        if let Some(identity) = &self.identity {
            identity.forget();
        }
        ChainNodeError::Connection { url: shown(&self.url).into(), failure }
    }
}

/// Why a route has failed; `None` for a refusal, which shows that the route works.
fn cause_of_failure(error: &ChainNodeError) -> Option<String> {
    match error {
        ChainNodeError::Refused { .. } => None,
        ChainNodeError::Connection { failure, .. } => Some(failure.to_string()),
        _ => Some("its answer has an unexpected format".to_owned()),
    }
}

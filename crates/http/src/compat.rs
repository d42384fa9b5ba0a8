//! Values of ureq's types, for the deprecated items of other crates that expose them.

pub use ureq::{Agent, Error};

use crate::{Client, Failure};

/// The agent of `client`. It has the certificates and the address guard, but makes no retries.
pub fn agent(client: Client) -> Agent {
    client.agent
}

/// The nearest error of ureq.
pub fn error(failure: Failure) -> Box<Error> {
    Box::new(match failure {
        Failure::Connection(error) => Error::Io(error),
        Failure::HostNotFound => Error::HostNotFound,
        Failure::Timeout => Error::Timeout(ureq::Timeout::Global),
        Failure::TooLong { limit } => Error::BodyExceedsLimit(limit),
        failure => Error::Other(failure.into()),
    })
}

/// The message of `error`, without ureq's prefix.
pub fn message(error: &Error) -> String {
    match error {
        Error::Io(error) => error.to_string(),
        Error::Other(error) => error.to_string(),
        Error::Timeout(_) => Failure::Timeout.to_string(),
        error => error.to_string(),
    }
}

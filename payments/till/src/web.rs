//! Everything that answers HTTP requests. Each module with `routes` serves one audience:
//!
//! - [`pages`]: payers. They get a [`Shop`](crate::Shop), so they cannot spend.
//! - [`api`]: the shop's software, with a key. It gets the [`Cashier`](crate::Cashier).
//! - [`office`]: the merchant and the staff, with a login. It gets the cashier too.
//! - [`gate`]: the visitors of a service behind the paywall.
//!
//! Another audience gets a module beside them. This is the top layer: no other module imports it.

pub mod api;
pub(crate) mod connections;
pub mod gate;
mod limit;
mod live;
mod modal;
pub mod office;
pub mod pages;

use axum::http::{HeaderMap, header::COOKIE};

/// The values of the cookies with a name.
fn cookies<'a>(headers: &'a HeaderMap, name: &'a str) -> impl Iterator<Item = &'a str> {
    let lines = headers.get_all(COOKIE).iter().filter_map(|line| line.to_str().ok());
    let pairs =
        lines.flat_map(|line| line.split(';')).filter_map(|pair| pair.trim().split_once('='));
    pairs.filter(move |(found, _)| *found == name).map(|(_, value)| value)
}

//! Processes, ports, HTTP and waiting, for the tests of this workspace.
//!
//! | Task | Tool |
//! |---|---|
//! | run a child process that ends with the test | [`Process`]; [`Service`](crate::Service) also collects its output |
//! | name a port before the server starts | [`free_port`](crate::free_port) |
//! | send one HTTP request | [`Request`] |
//! | keep a connection, or send malformed bytes | [`Http`], [`Ws`] |
//! | mock a server | [`serve_tcp`] with [`read_request`], or [`serve!`] for axum routes |
//! | poll a condition | [`wait_until`], [`wait_for`](crate::wait_for), [`retry`]; in async code [`eventually!`] |
//!
//! A function panics on failure, unless it returns a `Result`. The clients share no code with
//! `warpline-http`, and never retry. The async tools are macros, so that this crate needs neither
//! tokio nor axum.

mod http;
mod process;
mod server;
mod wait;
mod websocket;

pub use http::{Http, Request, Response, read_request};
pub use process::{Process, send_signal};
pub use server::{serve, serve_tcp};
pub use wait::{PollResult, Wait, eventually, retry, wait_until};
pub use websocket::Ws;

#[cfg(test)]
mod tests;

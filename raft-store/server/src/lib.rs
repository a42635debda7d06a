//! Serves a store to clients of etcd: gRPC, the JSON gateway, health and metrics on one port, in plain text or TLS.
//!
//! It knows HTTP and TLS, and nothing of Kubernetes. Start at [`serve`].
//!
//! Flow: [`Listening::on`] binds a [`Url`] → [`plain_front`] or [`full_front`] chooses the routes → [`serve`] accepts.
//!
//! Invariants: plain text is served on loopback only; changed TLS files apply from the next handshake, and broken ones
//! change nothing; a connection that panics ends alone (the tests of `listener`).
//!
//! Bounds: `listener::MAX_CONNECTIONS`, `listener::UNAUTHENTICATED_BYTES`, `listener::MAX_STREAMS`, `listener::HANDSHAKE_TIMEOUT`.

#![expect(missing_debug_implementations, reason = "its types hold closures and TLS keys")]

mod authority_header;
mod calls;
mod dispatch;
mod gateway;
mod health;
mod listener;
mod routes;
mod streams;
pub mod tls_files;
mod url;

pub use dispatch::Front;
pub use listener::{ClientTls, Listening, serve};
pub use routes::{StatusRoute, full_front, plain_front};
pub use url::Url;

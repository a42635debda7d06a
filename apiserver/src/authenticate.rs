//! The tokens that the binary issues. Authentication itself is in [`quorate_apiserver_auth::authenticate`].

pub mod legacy;

pub use quorate_apiserver_auth::authenticate::bootstrap_token;

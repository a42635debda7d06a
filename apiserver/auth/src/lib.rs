//! Authentication and authorization: who makes a request, and whether they may.
//!
//! It knows credentials, roles and bindings, and nothing of the registry or the filter chain. Its one request to the server
//! above it goes through [`authenticate::Loopback`]. Start at [`authenticate`] and [`authorize`]; [`access`] configures both.
//!
//! Flow: headers and client certificate → `Authenticator` → `Identity` → impersonation → `Attributes` → `Authorizer`.
//!
//! Invariants: credentials are removed from a request once they are checked; a right just granted can be used at once on
//! the same member, and no user grants a right that they lack (`apiserver/tests/it/identity.rs`); no member accepts a token key
//! that a majority has retired (`apiserver/tests/it/token_keys.rs`).
//!
//! Bounds: cached answers in `access/expiring.rs`; impersonated groups in `authenticate/impersonate.rs`.

pub mod access;
pub mod authenticate;
pub mod authorize;

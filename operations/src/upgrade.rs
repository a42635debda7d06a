//! Replaces the binary of a running cluster, one machine at a time.
//!
//! [`rollout`] is the administrator's side. It reaches a [`member`] through its API and a [`node`] through annotations,
//! with the messages of `protocol`. Both pass an order to their [`Machine`], which checks the binary and starts its [`trial`].

mod attributes;
mod machine;
pub mod member;
pub mod node;
mod protocol;
mod reports;
pub mod rollout;
pub mod trial;

pub use machine::{Machine, Process, Role};
pub use member::OwnNode;

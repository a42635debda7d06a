//! The console over HTTP, in front of mock members. `tests/browser` in the repository's root has the real ones.
#![expect(clippy::unwrap_used, reason = "test helpers")]

mod access;
mod failover;
mod harness;
mod member;

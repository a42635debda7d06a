//! Test rigs for Quorate itself: faults, recorded histories and the checks that judge them. Nothing here is shipped.
//!
//! It may know every other crate; nothing depends on it. The history and its checks know none of them.
//!
//! Start at [`history`] (what is recorded), then [`check()`] (what is judged).
//!
//! Flow: whoever runs the members lets clients, watchers and a nemesis loose on them → each writes down what it saw, by one
//! clock → [`check()`] names the promises that the [`history::History`] shows to be broken.
//!
//! Invariants, and who checks them:
//! - a history that is too thin to show anything is a failure (`check::tests`).
//!
//! Bounds: [`history::Demands`].

pub mod check;
pub mod client;
pub mod entropy;
pub mod history;
mod liveness;
pub mod real;
pub mod recorder;
pub mod simulation;
pub mod workload;

pub use check::{Report, check};

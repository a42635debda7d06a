//! The Common Expression Language as Kubernetes speaks it.
//!
//! **What for.** Rules of custom resources, conditions of webhooks and authorizers, claim mappings and admission policies
//! are expressions that a stranger writes and the server runs. They get upstream's types, libraries, messages and costs.
//!
//! **What it does not know.** No I/O, no clock, no async runtime. An expression that asks the authorizer ends with
//! [`Error::Ask`]; the caller puts the answer into the [`Bindings`] and evaluates again.
//!
//! **Where to begin.** Start at [`Environment::compile`], then [`Program::eval`].
//!
//! **Flow.** text → `syntax` (the `cel` crate's parser) → `check` → a typed `tree` → `estimate` says what it may cost,
//! `eval` runs it on [`Value`]s, which look at JSON through a [`Shape`] without copying it.
//!
//! **Invariants and where they are tested.**
//! - Results, errors, costs and estimates are those that upstream gave for the expressions in `cases/` (`tests.rs`).
//! - No expression exhausts the stack, the memory or the caller's patience (`tests.rs`, and the fuzz target `cel`).
//!
//! **Tasks.** Add a function: a row in a table below `library/`, and its cases.
//!
//! **Bounds.** The text: `syntax`. Types: `check/unify.rs`. Time and memory: `meter`. Patterns: `pattern`.

mod check;
mod device;
mod estimate;
mod eval;
mod library;
mod meter;
mod pattern;
mod price;
mod program;
mod shape;
mod syntax;
#[cfg(test)]
mod tests;
mod tree;
mod types;
mod value;

pub use library::authorizer::{Decision, Question};
pub use meter::{CALL_COST_MAX, CONDITIONS_COST_MAX, Error, REQUEST_COST_MAX};
pub use pattern::{Pattern, Search};
pub use program::{Bindings, CompileError, Environment, Outcome, Program, Variables};
pub use shape::Shape;
pub use types::Type;
pub use value::Value;

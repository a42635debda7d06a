//! Brings objects back into a running cluster, as a client of its API.
//!
//! `facts` reads how the objects were (`past`), what became of them (`timeline`) and how they are. From that alone `plan`
//! decides what to do about each, and `apply` does it. `changes` and `diff` describe the history to users.
//! Memory holds only an `outline` of each object; `stash` has the rest, and gives it back for one step at a time.
//! docs/decisions/0087-undo-plans-its-consequences.md has the reasons.

pub mod apply;
mod body;
pub mod changes;
pub mod diff;
pub mod facts;
pub mod kinds;
mod mounts;
mod object;
mod outline;
pub mod past;
pub mod plan;
pub mod stash;
mod timeline;

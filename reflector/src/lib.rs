//! How components talk to the API: one watch, one cache, one untyped client and one event recorder.
//!
//! Knows nothing of any kind but Event. kube's own watcher is generic throughout, so each kind that it watches costs a copy
//! of the whole loop in machine code and compile time, and one object that fails to decode fails its whole list.
//!
//! Start at [`Watch`], which lists, watches and retries, at [`Cache`], at [`client`] for requests and their rules
//! (timeouts, escaping, Retry-After, transient errors), or at [`events`].
//!
//! Flow: `raw` lists and watches, and yields each object as JSON bytes → `retry` waits after a failure, which `health`
//! counts and logs → [`Watch`] decodes the objects at the edge → the consumer, or a [`Cache`].
//!
//! Invariants (`tests`): a watch resumes from the last version seen and by default lists again only after 410 Gone; after a
//! 429 it waits for Retry-After; an object that fails to decode is logged and skipped, and its deletion is still delivered.
//! A watch that keeps failing logs one warning, and one line when it recovers (`health::tests`).
//! A request whose outcome is unknown is never repeated (`client::tests`).
//!
//! Bounds: one page of a list in memory ([`Watch::page_size`]); `raw::IDLE_MARGIN` for a silent connection;
//! `health::WARNINGS_MAX`; a deadline on every request of the client; a minute for Retry-After; `events::queue::QUEUED_MAX`.
//!
//! # Module order
//! A module imports only from the lines above its own.
//! 1. `client`, `page`, `progress`
//! 2. `events`, `item`
//! 3. `cache`, `health`, `raw`
//! 4. `retry`
//! 5. `watch`

mod cache;
pub mod client;
pub mod events;
mod health;
mod item;
mod page;
mod progress;
mod raw;
mod retry;
#[cfg(test)]
mod tests;
mod watch;

pub use crate::cache::{Cache, Change, Key, key};
pub use crate::health::failure_counter;
pub use crate::item::{Event, Events, Failure, Results, Stage};
pub use crate::progress::Progress;
pub use crate::retry::Retry;
pub use crate::watch::Watch;

//! Serves the API: HTTP → filter chain → router → verb → registry row → one transaction; and the way back, with reads,
//! lists and watches as slices of stored bytes.
//!
//! It knows all layers below it, and nothing of what the leader bootstraps or of Quorate's own services, which it is given
//! as a table ([`call::routes`]). Start at [`server::Server`], then `chain.rs` (the path of every request, in order), then
//! one verb in `verb/`.
//!
//! Flow: `serve` or `inprocess` → `chain::handle` → `router::dispatch` → `verb/create.rs` … → `verb/write.rs` (defaults,
//! admission, strategy, validation, guards) → storage. Reads: `verb/list.rs`, `verb/watch.rs` → `verb/walk.rs` →
//! (`convert_on_read.rs`) → `present.rs`. A new subresource is an entry in `subresource/strategy.rs`, or a file beside it.
//!
//! Invariants, with their tests (`tests/` is that of `apiserver/`):
//! - Equal objects have equal stored bytes, and an update to the same bytes writes nothing (`tests/it/verbs.rs`).
//! - List plus watch from its revision gives the state at any later time (`tests/it/watch.rs`).
//! - A list in pieces is the list encoded whole, and only what is in the store is shared (`tests/it/reads.rs`).
//! - A bookmark is sent only after every event up to it (`verb/watch.rs`, `tests/it/watch.rs`).
//! - An object is created only in a namespace that is alive in the same transaction (`tests/it/verbs.rs`).
//! - An object is read by today's schema, whichever it was stored under; none is created once its definition is being deleted
//!   (`tests/it/custom.rs`, `tests/it/metadata.rs`).
//! - A member answers nothing that it has not confirmed with the quorum since it started, and makes no write a second
//!   time whose fate it does not know (`chain/gate.rs`, `verb/write/commit.rs`, `tests/it/members.rs`).
//! - No flood, slow reader or silent connection keeps heartbeats, elections or other users waiting (`fairness.rs`,
//!   `serve.rs`, `tests/it/fairness.rs`, `tests/it/hostile.rs`).
//! - Requests and connections are charged to one memory budget, with a reserve for administrators, Leases and probes
//!   (`memory.rs`, `tests/it/memory.rs`).
//! - Only requests for its own objects wait for an aggregated server (`aggregate.rs`, `tests/it/aggregated.rs`).
//! - What cannot be read is refused in upstream's words and changes nothing (`decode.rs`, `tests/it/bodies.rs`).
//! - Each write says whose the changed fields are, and one that changes nothing writes nothing (`verb/write/owners.rs`,
//!   `tests/it/owners.rs`).
//! - A quota is debited by exactly the writes that happen, on whichever members (`verb/write/charged.rs`, `tests/it/members.rs`).
//! - A node's ledger says what its pods take; the leader looks whether it does (`ledger_check.rs`).
//! - A binding is committed exactly if anti-affinity and hard spread allow it at that moment, and a gang's bindings all or
//!   none (`binding_guards.rs`, `tests/it/binding_guards.rs`).
//! - A stream ends when its credentials or its rights do (`chain/revalidate.rs`, `tests/it/revocation.rs`).
//!
//! Bounds: requests in flight and in queues in `fairness/rules.rs`; bodies [`quorate_api::codec::MAX_BODY_BYTES`]; connections, streams
//! and timeouts in `serve.rs`; lists in `verb/list.rs`; conflicts in `verb/write/conflict_retry.rs`.
//!
//! # Module order
//! A module imports only from the lines above its own. Up to line 5 none knows the server, and only `call` and later
//! ones know a `Call`. The one way back up is `Server::handle`, which `start` connects to the chain.
//! 1. `request`, `revocation`, `memory`, `negotiate`, `binding_guards`, `renewals`, `scale`, `ipv6_ranges`, `unsupported`, `wake`
//! 2. `audit`, `respond`, `pretty`
//! 3. `fairness`, `openapi`, `present`
//! 4. `aggregate`, `compress`, `config`
//! 5. `metrics`
//! 6. `server`
//! 7. `call`, `serve`, `inprocess`, `convert_on_read`, `ledger_check`
//! 8. `decode`, `loopback`, `relay`, `socket`, `health`, `zpages`
//! 9. `admit`
//! 10. `verb`
//! 11. `subresource`, `review`, `components`, `discovery`
//! 12. `paths`
//! 13. `router`
//! 14. `chain`
//! 15. `start`

mod admit;
pub mod aggregate;
pub mod audit;
pub mod binding_guards;
pub mod call;
mod chain;
mod components;
mod compress;
pub mod config;
pub mod convert_on_read;
mod decode;
mod discovery;
mod fairness;
pub mod health;
pub mod inprocess;
pub mod ipv6_ranges;
pub mod ledger_check;
pub mod loopback;
pub mod memory;
pub mod metrics;
pub mod negotiate;
mod openapi;
mod paths;
pub mod present;
mod pretty;
pub mod relay;
mod renewals;
pub mod request;
pub mod respond;
pub mod review;
pub mod revocation;
pub mod router;
mod scale;
pub mod serve;
pub mod server;
mod socket;
mod start;
mod subresource;
mod unsupported;
pub mod verb;
mod wake;
mod zpages;

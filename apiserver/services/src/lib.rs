//! What a member serves beside the Kubernetes API: joining, membership, upgrades, snapshots and history, the feeds and
//! tunnels of nodes, and resource metrics.
//!
//! It knows the layer `server` and those below it, and nothing of the process around them, whose parts come in through
//! [`Services`]. Start at `table.rs`, which lists every route.
//!
//! Flow: [`Services::routes`] → `Server::start` → the filter chain → a route's handler, in the module of its subject.
//!
//! Invariants, with their tests (`tests/` is that of `apiserver/`):
//! - Every route passes the whole filter chain; only status, members and snapshot are answered without a quorum (`table.rs`).
//! - No machine joins under the name of a node that is Ready (`join.rs`).
//! - No tenant takes all answers from history (`tests/it/shares.rs`).
//!
//! Bounds: downloads in `backup.rs` and `backup/history.rs`; a node's feeds in `node_feed.rs`; scrapes in
//! `resource_metrics.rs`.

pub mod backup;
pub mod join;
mod membership;
pub mod mount;
mod node_feed;
mod node_tunnel;
mod pod_ranges;
mod podpeers;
pub mod resource_metrics;
mod table;
pub mod upgrade;

pub use table::Services;

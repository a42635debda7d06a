//! Replicated, durable, watchable map from byte keys to byte values.
//!
//! Knows nothing of Kubernetes objects or HTTP. No type of the consensus library or of the disk leaks out.
//!
//! Start at [`Store`] (what callers hold), then `open` (how its parts fit), `apply` (what one entry does); [`etcd`] serves etcd's
//! API on it, [`backup`] keeps it elsewhere. The modules named below are in four groups: `disk` (formats and files), `state`
//! (apply, reads, watches), `raft` (log, state machine, timing) and `cluster` (members, their network, elections, proposals).
//!
//! Flow of a write: `commit` → the leader's `propose` (here or by `peer`) → `log` (one writer, grouped synced writes) → quorum →
//! `machine` → `engine`: `apply` on an overlay of the `disk`, one write with the applied index in it → the `watch` ring
//! → the caller. A read: `read_index` (one confirmation for all that wait) → `read` → `mvcc` on a view of the disk.
//! A change of the members: `membership::ask` → the leader's `judge` → `change` → the log; `group` is what came of it.
//! An election: `timing` measures, `election` decides when, openraft decides who.
//! A watch: `watch::ring` → dispatcher → queues; whoever is behind reads the ring, then the disk, by itself.
//!
//! Invariants, and who checks them:
//! - what gets into the log can be read from it (`propose`, `state::etcd::check`);
//! - apply is a pure function of (state, entry); any history reads as a plain model's (`tests/it/mvcc.rs`);
//! - what was acknowledged is neither lost nor applied twice, whichever leader dies (`tests/it/group.rs`);
//! - a deposed leader confirms no read (`election::confirmations`, `tests/it/distance.rs`);
//! - a watcher sees every event of its range once, in order, across leader changes and restarts (`mvcc.rs`, `group.rs`);
//! - a reply follows durability on a quorum, visibility here and the watchers' ring, in this order (`engine::apply`);
//! - the log is cut only up to a flushed state (`machine::build_snapshot`, `tests/it/rocks.rs`);
//! - a member that lost its directory, or brings another cluster's, takes no part in raft (`membership_check`, `tests/it/strangers.rs`);
//! - a member whose log ends before what it acknowledged neither votes, counts nor serves reads (`rollback`,
//!   `background::clearance`, `tests/it/distance.rs`);
//! - of a cluster and the one that was restored from it, one stops as soon as they meet (`lineage`, `tests/it/successors.rs`);
//! - members come and go while the others serve; one votes only once it has caught up, and no number is used twice
//!   (`membership`, `tests/it/membership.rs`);
//! - nobody who cannot win deposes a leader that the quorum hears (`tests/it/membership.rs`);
//! - a full disk refuses what adds to it, has room held for deletes and updates, serves reads and is waited out (`space_guard`,
//!   `tests/it/full_disk.rs`);
//! - a leader that completes no work is replaced if another member could commit, and only then (`background::watchdog`,
//!   `succession`, `tests/it/partial_faults.rs`, `slow_disk.rs`);
//! - one wrong clock among the voters expires nothing (`cluster::clocks`, `tests/it/clocks.rs`);
//! - a directory of the format before opens and goes on (`tests/it/golden.rs`);
//! - members whose states differ are found by the `state::hash`, and one that differs from the majority stops serving (`fence`,
//!   `tests/it/integrity.rs`);
//! - a flipped bit in a closed directory is never served and shortens nothing (`disk::appended`, `tests/it/flips.rs`);
//! - what is to be sealed is clear in no file, and no apply waits for a key (`encryption`, `tests/it/sealing.rs`, `key_service.rs`);
//! - a restored store has all that was saved, and begins later than anybody has seen it (`backup::tests`, `tests/it/backup.rs`);
//! - an etcd client reaches its own keys only, and of those what it has rights to (`tests/it/etcd/kv.rs`, `auth.rs`);
//! - a disk and its simulated twin keep one contract (`disk::contract`).
//!
//! Threads: `raft` (consensus, member network, upkeep), `log-writer`, `store-apply`, `store-keep` (reads of the log, flush,
//! checkpoints), `store-read-*`; none of them where the disk is simulated. A panic of consensus, log writer, apply,
//! `store-keep`, read index or watch dispatch ends the process; that of a read is its caller's. Tasks belong to the scope
//! that was given; `open` starts and [`Store::close`] ends them.
//!
//! Bounds: [`MAX_TRANSACTION_BYTES`], [`MAX_TRANSACTION_PARTS`], [`MAX_PAGE_BYTES`]; entries in flight and their bytes in `propose`,
//! waiting reads in `read_index` and `pool`, the ring and the queues in `watch`, remembered requests in `apply::dedup`, links for
//! comparisons in `state::hash`; interrupted checkpoints in `peer::checkpoint`;
//! what a backup holds at once in `backup::save`, `segment` and `background::checkpoints`.
//!
//! # Module order
//! A module imports only from the lines above its own.
//! 1. `bugs`, `fatal`, `model`, `proto`
//! 2. `error`, `pool`, `status`
//! 3. `metrics`
//! 4. `disk`
//! 5. `limits`
//! 6. `state`
//! 7. `raft`
//! 8. `cluster`
//! 9. `background`
//! 10. `backup`
//! 11. `config`
//! 12. `open`
//! 13. `store`
//! 14. `etcd`

mod background;
pub mod backup;
#[cfg(feature = "seeded-bugs")]
pub mod bugs;
mod cluster;
mod config;
mod disk;
mod error;
pub mod etcd;
mod fatal;
mod limits;
mod metrics;
mod model;
mod open;
mod pool;
mod proto;
mod raft;
mod state;
mod status;
mod store;

pub use cluster::membership::MemberError;
pub use cluster::membership::zones::{NO_ZONE, zone_warning};
pub use cluster::peer::link::Network;
pub use cluster::peer::simulated::PartialFault;
pub use cluster::peer::{LinkFaults, SimulatedNetwork, Tally};
pub use config::Config;
pub use disk::directory::expect_no_etcd_data;
pub use disk::{Disk, SimulatedDisk};
pub use error::{CommitError, DiskError, OpenError, ReadError, WatchEnd};
pub use limits::{MAX_TRANSACTION_BYTES, MAX_TRANSACTION_PARTS, MAX_TXN_OPS};
pub use model::{
    Change, Compare, Consistency, Delta, Event, KeyValue, MAX_PAGE_BYTES, Numbering, Op, OpResult, Outcome, Page,
    Range, Revision, Seconds, Transaction, WatchRange, key_after, prefix_end,
};
pub use raft::timers::Timers;
pub use state::encryption::{
    KeyId, KeySource, NoSealKey, ResealError, SealError, SealKey, SealNonce, SealRule, SealTag, Sealer, Sealing,
};
pub use state::mvcc::scan::{Scan, Scanned, Visitor};
pub use state::watch::{Batch, Facet, Watcher};
pub use status::{
    Figures, Leadership, MemberId, MemberStatus, MemberTiming, Role, SealingStatus, StoreStatus, VirtualIpReport,
};
pub use store::Store;

/// What this version can do; members agree on the lowest among them.
pub const FEATURE_LEVEL: u32 = 10;

/// The level of release 0.3.0. A member works beside no peer of a lower one, raises older data to it, and is ready only then.
/// So only what applies old log entries asks for a level below it.
pub const LOWEST_LEVEL: u32 = 9;

/// While this key exists, no leader raises the feature level above [`LOWEST_LEVEL`], so that older binaries can still be put back.
pub const LEVEL_HOLD_KEY: &str = "local/-/feature-level/hold";

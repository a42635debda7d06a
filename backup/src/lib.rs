//! Continuous backups of a store: snapshots and the log after them, encrypted, in the data directory and in an S3 bucket.
//!
//! It knows the store's public interface, and nothing of Kubernetes or of what the flags in a [`Setup`] mean.
//!
//! Start at [`Backups`] for a running member, and at [`Repository`] for a restore. `catalog` has the names of all files.
//! docs/decisions/0074-continuous-backups.md has the reasons.
//!
//! Flow: `keeper` resumes or begins a series. In it, `keeper::shipper` copies the log every second, while
//! `keeper::snapshots` takes snapshots, has each restored by a `scratch` process, and prunes. A restore: [`Repository::prepare`]
//! chooses a series and a snapshot, and checks how far the log reaches; the store's crate then replays it. A [`Query`] about
//! earlier values of keys is answered by a scratch process too. `offsite` gives every member the cluster's bucket, and
//! `retention` decides which snapshots stay. [`Directories`] sends the same snapshots and log to `--snapshot-dir` and
//! `--archive-dir`, as files that need no series, and keeps the cluster's key for them.
//!
//! Invariants (`tests.rs`, and tests/backup for a real S3 server):
//! - the log of a series is one history without a gap; after anything else a new series begins;
//! - no file of a series holds clear data, and whatever comes from a bucket is authenticated before it is used;
//! - a snapshot is removed only after a later one was verified (`catalog::expendable`);
//! - a restore never silently stops short of what was asked for, and orders nothing by the storage's times;
//! - the store waits for nothing here, and every failure is reported and tried again.
//!
//! Bounds: the share of the disk in `directory`, the size and time of a request in `bucket`, the time and priority of a
//! trial restore in `scratch`, and its frequency in `keeper::snapshots`.

mod bucket;
mod catalog;
mod directory;
mod heartbeat;
mod keeper;
mod keys;
mod last_cluster;
mod local_keys;
mod manifest;
mod offsite;
mod place;
mod query;
mod repository;
mod retention;
pub mod scratch;
mod spool;
#[cfg(test)]
mod tests;
mod volumes;

pub use bucket::{BucketSettings, BucketUrl};
pub use catalog::Backup;
pub use keeper::{Archive, Backups, Config, Directories, Notice, Past, Schedule};
pub use keys::Keys;
pub use last_cluster::last_cluster;
pub use manifest::{FlagValue, Setup};
pub use offsite::{Freshness, Offsite, OffsiteConfig, OwnBucket};
pub use query::{Entry, Query, Spooled, When};
pub use repository::{Activity, Listed, Prepared, Repository, latest_series};
pub use retention::Retention;
pub use scratch::ScratchDir;
pub use spool::Spool;
pub use volumes::{VolumeBucket, VolumeObject};

/// The folder of a data directory that holds its backups.
pub const DIRECTORY: &str = "backups";

/// A backup is not what was written, so trying again does not help.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
struct Damaged(String);

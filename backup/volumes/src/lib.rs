//! The leader's part in the backups of volumes: it schedules them, relays them to the bucket, verifies and prunes them.
//!
//! It knows the public API and the bucket, and nothing of how a node copies a volume.
//!
//! Start at [`Leader`] and [`Routes`]. `schedule` and `retention` are the pure centres, and `folder` has the names of all
//! objects. docs/decisions/0090-volume-backups.md has the reasons.
//!
//! Flow: `controller` lists the due volumes on their Node → the node begins an upload in `routes` → its restic writes through
//! `rest` → the node finishes, and the backup enters the catalog and the volume's record → `maintenance` restores it on trial
//! and prunes. `inventory` compares the bucket with the records.
//!
//! Invariants (`tests.rs`, and tests/backup/volumes.py with restic and an S3 server):
//! - a node reaches only the repositories of its own volumes, and can neither change nor delete what they hold;
//! - a repository accepts one writer of this cluster at a time, so the locks of earlier ones are stale;
//! - a backup of an existing volume is removed only after a later one passed a trial restore;
//! - an upload outlasts a change of leader, since its state is in the volume's record.
//!
//! Bounds: the transfers in `routes`; one restic process at a time in `maintenance`; the retries in `schedule`.
//!
//! # Module order
//! A module imports only from the lines above its own.
//! 1. `volume`, `folder`
//! 2. `schedule`, `retention`, `rest`, `leader`
//! 3. `routes`, `maintenance`, `inventory`
//! 4. `controller`

mod controller;
mod folder;
mod inventory;
mod leader;
mod maintenance;
mod rest;
mod retention;
mod routes;
mod schedule;
#[cfg(test)]
mod tests;
mod volume;

pub use controller::run;
pub use leader::Leader;
pub use quorate_restic::protocol::{GROUP, RESOURCE};
pub use routes::{Call, Routes};
pub use volume::validate_annotation;

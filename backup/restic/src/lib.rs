//! Runs restic for the backups of volumes, and defines what nodes and members exchange about them.
//!
//! It knows restic's command line, and nothing of buckets or recovery keys.
//!
//! Start at [`Remote`] and [`restore`] for a node, at [`Restic`] for the child process, and at [`record`] for what is stored.
//!
//! Flow: restic speaks its REST protocol to an `endpoint` on loopback, which lasts for one command and hands each request to a
//! [`Backend`]. A node's backend is the leader, and the leader's is the bucket.
//!
//! Invariants (tests/backup/volumes.py): restic gets an empty environment and only a `rest:` repository, so it never looks
//! for credentials; it dies with its future and with its parent process, and is the first to be killed when memory runs out.
//!
//! Bounds: [`protocol::MAX_OBJECT_BYTES`], the connections, the idle time and the length of an outage in `endpoint`, the
//! output in `process`.
//!
//! # Module order
//! A module imports only from the lines above its own.
//! 1. `record`, `protocol`
//! 2. `endpoint`
//! 3. `sink`
//! 4. `process`
//! 5. `remote`

mod endpoint;
mod process;
pub mod protocol;
pub mod record;
mod remote;
mod sink;

pub use endpoint::Backend;
pub use process::{INSTALL_ADVICE, Restic, ResticError, version};
pub use remote::{Remote, restore};

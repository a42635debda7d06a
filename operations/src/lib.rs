//! What an operator does with a cluster, and what a member does for its operator: upgrades, undo, migration from and to
//! etcd, startup manifests, status and health warnings, shared settings, kubeconfigs, the virtual IP, and the stand-in for
//! envtest.
//!
//! Knows the store, the API server and the API's client. It knows no node, controller or hub, and parses no flags:
//! the binary passes in options and an `Env`. Errors name the flag that the user has to change.
//!
//! Start at the feature's module. [`upgrade`] is the largest.
//!
//! Flow: a command converts its flags to options, calls one feature and prints the result. A member starts [`health`],
//! [`manifests`], [`virtual_ip`] and its side of [`upgrade`] beside its API server.
//!
//! Invariants: undo and manifests delete no object. A binary is installed only after it has passed a trial. The messages
//! of upgrades and of the status route stay readable by the previous release.
//!
//! Bounds: an upgrade changes one machine at a time, and sends a binary of at most 2 GiB in pieces of 2 MiB. Undo reads
//! and writes 16 objects at a time, and keeps an outline of each other one in memory. Health is checked every 10 seconds.
//!
//! # Module order
//! A module imports only from the lines above its own.
//! 1. `backup_age`, `envtest`, `kubeconfig`, `manifests`, `migration`, `redact`, `rehearsal`, `settings`, `table`, `virtual_ip`
//! 2. `volumes`
//! 3. `health`, `status`, `undo`
//! 4. `upgrade`

pub mod backup_age;
pub mod envtest;
pub mod health;
pub mod kubeconfig;
pub mod manifests;
pub mod migration;
pub mod redact;
pub mod rehearsal;
pub mod settings;
pub mod status;
pub mod table;
pub mod undo;
pub mod upgrade;
pub mod virtual_ip;
pub mod volumes;

//! A place for real processes: addresses of their own, signals, logs, and an end for all of them.
//!
//! Knows nothing of what it runs. Scenarios and the nemesis stand on it; tests of any crate may.
//!
//! Start at [`lab::Lab`] (namespaces and addresses), then [`process::Process`] (one program from its start to its end).
//!
//! Flow: [`programs`] finds or builds what is to run → [`lab::Lab::enter`] → processes → drop, which ends every process and
//! deletes every namespace, also after a failure.
//!
//! Invariants: nothing is left behind (`lab::leftovers`, looked at by every run of the scenarios); what a killed run has left
//! names its process, so that [`lab::clean`] can tell it from the runs that go on.
//!
//! Tasks: one thread that waits for signals, one for a [`router::Router`], one for each piped log and one for each set of frozen
//! threads. Bounds: every wait has a deadline, named where it is.
#![expect(clippy::disallowed_methods, reason = "it lives in real time, as what it runs does")]

pub mod authority;
pub mod await_until;
pub mod clock;
pub mod disk;
pub mod interrupt;
pub mod lab;
mod mounts;
mod node_paths;
pub mod partial;
pub mod port;
pub mod process;
pub mod programs;
pub mod router;
pub mod small_disk;

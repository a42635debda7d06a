//! Node-pressure eviction: when memory, disk space, inodes or process ids run low, the node reports a condition, removes
//! dead containers and unused images, and then evicts pods one at a time.
//!
//! `monitor` and `victim` make the decisions without I/O; `manager` measures and carries them out. `claims` stops
//! the writers of claims that exceed their size before any of that happens.

mod claims;
mod garbage;
mod manager;
mod monitor;
mod victim;

pub(crate) use manager::start;

//! Members as real processes, each in a network namespace of its own, under faults.
//!
//! [`run`] lets clients, watchers and a nemesis loose on them and judges what they saw; [`failover`] measures how long nobody
//! can write once the leader is struck. Both stand on [`cluster`] (the members), on [`network`] (what can go wrong between
//! them), and on `quorate-lab`, which has their disks and cleans up after them.

pub mod cluster;
pub mod command;
pub mod contact;
pub mod failover;
pub mod nemesis;
pub mod network;
mod reach;
mod robustness;
pub mod run;

use quorate_lab::clock;

//! The store from outside: one binary, a module for each concern.
#![expect(clippy::unwrap_used, clippy::panic, reason = "test helpers fail by panicking")]

mod backup;
mod catching_up;
mod clocks;
mod damage;
mod distance;
mod etcd;
mod flips;
mod full_disk;
mod golden;
mod group;
mod grpc;
mod integrity;
mod key_service;
mod kill;
mod membership;
mod mvcc;
mod partial_faults;
mod rocks;
mod sealing;
mod single;
mod slow_disk;
mod strangers;
mod successors;
mod support;
mod tls_members;

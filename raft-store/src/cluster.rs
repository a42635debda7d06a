//! The members: how they bootstrap a cluster, join and leave it, reach each other, elect a leader, and commit and read through it.

pub(crate) mod bootstrap;
pub(crate) mod clocks;
pub(crate) mod commit;
pub(crate) mod election;
pub(crate) mod group;
pub(crate) mod leader;
pub(crate) mod lessor;
pub(crate) mod lineage;
pub(crate) mod members;
pub(crate) mod membership;
pub(crate) mod membership_check;
pub(crate) mod older_peer;
pub(crate) mod peer;
pub(crate) mod progress;
pub(crate) mod propose;
pub(crate) mod read_index;
pub(crate) mod rebuild;
pub(crate) mod rollback;
pub(crate) mod routes;

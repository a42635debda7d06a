//! The members: how they bootstrap a cluster, join and leave it, and reach each other.

pub(crate) mod bootstrap;
pub(crate) mod group;
pub(crate) mod members;
pub(crate) mod membership;
pub(crate) mod membership_check;
pub(crate) mod peer;
pub(crate) mod rebuild;
pub(crate) mod rollback;
pub(crate) mod routes;

//! The work that goes on beside requests. Each task does one thing, on every member unless its name says leader.

pub(crate) mod checkpoints;
pub(crate) mod clearance;
pub(crate) mod compaction;
pub(crate) mod comparison;
pub(crate) mod diagnosis;
pub(crate) mod expiry;
pub(crate) mod fenced;
pub(crate) mod handshake;
pub(crate) mod leadership;
pub(crate) mod member_stats;
pub(crate) mod membership;
pub(crate) mod placement;
pub(crate) mod readiness;
pub(crate) mod reclaim;
pub(crate) mod reencryption;
pub(crate) mod scrub;
pub(crate) mod space;
pub(crate) mod stall;
pub(crate) mod succession;
pub(crate) mod watchdog;

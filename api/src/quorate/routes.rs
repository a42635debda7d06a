//! The paths that members serve under `/quorate/v1`.

/// On a probe of `/readyz`: the value of the last ready answer, or empty. A member whose cluster was replaced by the one that gave
/// that answer replies with 410.
pub const LINEAGE_HEADER: &str = "quorate-lineage";

/// GET: the members, the leader and the warnings, as the answering member sees them.
pub const STATUS_PATH: &str = "/quorate/v1/status";
/// GET: the addresses at which the API is served. POST: a [`Change`](super::members::Change), answered with the status.
pub const MEMBERS_PATH: &str = "/quorate/v1/members";
/// POST: a machine [joins](super::join) as a node or a member, or a node renews its certificates.
pub const JOIN_PATH: &str = "/quorate/v1/join";
/// GET: the whole store, as a file to restore it from.
pub const SNAPSHOT_PATH: &str = "/quorate/v1/snapshot";
/// GET: objects as they were at an earlier time, from the member's backups.
pub const HISTORY_PATH: &str = "/quorate/v1/history";
/// The member's binary: `quorate upgrade` replaces it, and nodes download it.
pub const UPGRADE_PATH: &str = "/quorate/v1/upgrade";
/// GET: the ranges of the pod network. POST with `?cidr=`: adds one.
pub const POD_RANGES_PATH: &str = "/quorate/v1/pod-ranges";

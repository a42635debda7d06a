//! What is refused, in etcd's words: its clients tell errors apart by them.

use tonic::{Code, Status};

use crate::proto::etcd::quorate::etcd::v1::Refusal;

/// An error that clients know.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Known(Code, &'static str);

impl From<Known> for Status {
    fn from(Known(code, text): Known) -> Self {
        Self::new(code, text)
    }
}

impl Known {
    pub(crate) fn text(self) -> &'static str {
        self.1
    }
}

pub(crate) const EMPTY_KEY: Known = Known(Code::InvalidArgument, "etcdserver: key is not provided");
pub(crate) const KEY_NOT_FOUND: Known = Known(Code::InvalidArgument, "etcdserver: key not found");
pub(crate) const VALUE_PROVIDED: Known = Known(Code::InvalidArgument, "etcdserver: value is provided");
pub(crate) const LEASE_PROVIDED: Known = Known(Code::InvalidArgument, "etcdserver: lease is provided");
pub(crate) const TOO_MANY_OPS: Known = Known(Code::InvalidArgument, "etcdserver: too many operations in txn request");
pub(crate) const DUPLICATE_KEY: Known = Known(Code::InvalidArgument, "etcdserver: duplicate key given in txn request");
pub(crate) const INVALID_SORT: Known = Known(Code::InvalidArgument, "etcdserver: invalid sort option");
pub(crate) const COMPACTED: Known = Known(Code::OutOfRange, "etcdserver: mvcc: required revision has been compacted");
pub(crate) const FUTURE_REVISION: Known =
    Known(Code::OutOfRange, "etcdserver: mvcc: required revision is a future revision");
pub(crate) const NO_SPACE: Known = Known(Code::ResourceExhausted, "etcdserver: mvcc: database space exceeded");
pub(crate) const LEASE_NOT_FOUND: Known = Known(Code::NotFound, "etcdserver: requested lease not found");
pub(crate) const LEASE_EXISTS: Known = Known(Code::FailedPrecondition, "etcdserver: lease already exists");
pub(crate) const LEASE_TTL_TOO_LARGE: Known = Known(Code::OutOfRange, "etcdserver: too large lease TTL");
pub(crate) const REQUEST_TOO_LARGE: Known = Known(Code::InvalidArgument, "etcdserver: request is too large");
pub(crate) const TOO_MANY_REQUESTS: Known = Known(Code::ResourceExhausted, "etcdserver: too many requests");
pub(crate) const NO_LEADER: Known = Known(Code::Unavailable, "etcdserver: no leader");
pub(crate) const NOT_LEADER: Known = Known(Code::FailedPrecondition, "etcdserver: not leader");
pub(crate) const NOT_CAPABLE: Known = Known(Code::FailedPrecondition, "etcdserver: not capable");
/// Of a member whose state is wrong.
pub(crate) const CORRUPT: Known = Known(Code::DataLoss, "etcdserver: corrupt cluster");
pub(crate) const STOPPED: Known = Known(Code::Unavailable, "etcdserver: server stopped");
pub(crate) const TIMEOUT: Known = Known(Code::Unavailable, "etcdserver: request timed out");
pub(crate) const TIMEOUT_LEADER_FAILED: Known =
    Known(Code::Unavailable, "etcdserver: request timed out, possibly due to previous leader failure");
pub(crate) const BAD_TRANSFEREE: Known = Known(Code::FailedPrecondition, "etcdserver: bad leader transferee");
pub(crate) const MEMBER_BAD_URLS: Known = Known(Code::InvalidArgument, "etcdserver: given member URLs are invalid");
/// Of a change of members who serve more than this API.
pub(crate) const NOT_ITS_MEMBERS: Known = Known(
    Code::FailedPrecondition,
    "quorate: these members are a control plane's, which clients of its etcd API cannot change; use `quorate member`",
);
pub(crate) const BAD_DOWNGRADE_VERSION: Known =
    Known(Code::InvalidArgument, "etcdserver: wrong downgrade target version format");
pub(crate) const NO_DOWNGRADE_TARGET: Known =
    Known(Code::InvalidArgument, "etcdserver: invalid downgrade target version");
pub(crate) const MEMBER_NOT_FOUND: Known = Known(Code::NotFound, "etcdserver: member not found");
pub(crate) const MEMBER_NOT_LEARNER: Known =
    Known(Code::FailedPrecondition, "etcdserver: can only promote a learner member");
pub(crate) const LEARNER_NOT_READY: Known =
    Known(Code::FailedPrecondition, "etcdserver: can only promote a learner member which is in sync with leader");
pub(crate) const TOO_MANY_LEARNERS: Known =
    Known(Code::FailedPrecondition, "etcdserver: too many learner members in cluster");
pub(crate) const PEER_URL_EXISTS: Known = Known(Code::FailedPrecondition, "etcdserver: Peer URLs already exists");
pub(crate) const NOT_ENOUGH_STARTED: Known =
    Known(Code::FailedPrecondition, "etcdserver: re-configuration failed due to not enough started members");
pub(crate) const UNHEALTHY: Known = Known(Code::Unavailable, "etcdserver: unhealthy cluster");
pub(crate) const USER_EMPTY: Known = Known(Code::InvalidArgument, "etcdserver: user name is empty");
pub(crate) const PERMISSION_DENIED: Known = Known(Code::PermissionDenied, "etcdserver: permission denied");
pub(crate) const ROOT_USER_NOT_EXIST: Known = Known(Code::FailedPrecondition, "etcdserver: root user does not exist");
pub(crate) const ROOT_ROLE_NOT_EXIST: Known =
    Known(Code::FailedPrecondition, "etcdserver: root user does not have root role");
pub(crate) const USER_EXISTS: Known = Known(Code::FailedPrecondition, "etcdserver: user name already exists");
pub(crate) const USER_NOT_FOUND: Known = Known(Code::FailedPrecondition, "etcdserver: user name not found");
pub(crate) const ROLE_EMPTY: Known = Known(Code::InvalidArgument, "etcdserver: role name is empty");
pub(crate) const ROLE_EXISTS: Known = Known(Code::FailedPrecondition, "etcdserver: role name already exists");
pub(crate) const ROLE_NOT_FOUND: Known = Known(Code::FailedPrecondition, "etcdserver: role name not found");
pub(crate) const ROLE_NOT_GRANTED: Known =
    Known(Code::FailedPrecondition, "etcdserver: role is not granted to the user");
pub(crate) const PERMISSION_NOT_GIVEN: Known = Known(Code::InvalidArgument, "etcdserver: permission not given");
pub(crate) const PERMISSION_NOT_GRANTED: Known =
    Known(Code::FailedPrecondition, "etcdserver: permission is not granted to the role");
pub(crate) const INVALID_MANAGEMENT: Known = Known(Code::InvalidArgument, "etcdserver: invalid auth management");
pub(crate) const AUTH_FAILED: Known =
    Known(Code::InvalidArgument, "etcdserver: authentication failed, invalid user ID or password");
pub(crate) const INVALID_AUTH_TOKEN: Known = Known(Code::Unauthenticated, "etcdserver: invalid auth token");
pub(crate) const AUTH_NOT_ENABLED: Known = Known(Code::FailedPrecondition, "etcdserver: authentication is not enabled");
/// Of a watch whose number is taken.
pub(crate) const EMPTY_RANGE: &str = "mvcc: watcher range is empty";
pub(crate) const DUPLICATE_WATCH: &str = "mvcc: duplicate watch ID provided on the WatchStream";

pub(crate) fn of_refusal(refusal: Refusal) -> Status {
    known(refusal)
        .map_or_else(|| Status::unknown("quorate: refused for a reason that this member does not know"), Status::from)
}

fn known(refusal: Refusal) -> Option<Known> {
    Some(match refusal {
        Refusal::Compacted => COMPACTED,
        Refusal::FutureRevision => FUTURE_REVISION,
        Refusal::KeyNotFound => KEY_NOT_FOUND,
        Refusal::LeaseNotFound => LEASE_NOT_FOUND,
        Refusal::LeaseExists => LEASE_EXISTS,
        Refusal::UserEmpty => USER_EMPTY,
        Refusal::PermissionDenied => PERMISSION_DENIED,
        Refusal::RootUserNotExist => ROOT_USER_NOT_EXIST,
        Refusal::RootRoleNotExist => ROOT_ROLE_NOT_EXIST,
        Refusal::UserExists => USER_EXISTS,
        Refusal::UserNotFound => USER_NOT_FOUND,
        Refusal::RoleEmpty => ROLE_EMPTY,
        Refusal::RoleExists => ROLE_EXISTS,
        Refusal::RoleNotFound => ROLE_NOT_FOUND,
        Refusal::RoleNotGranted => ROLE_NOT_GRANTED,
        Refusal::PermissionNotGiven => PERMISSION_NOT_GIVEN,
        Refusal::PermissionNotGranted => PERMISSION_NOT_GRANTED,
        Refusal::InvalidManagement => INVALID_MANAGEMENT,
        Refusal::NoSpace => NO_SPACE,
        Refusal::Corrupt => CORRUPT,
        Refusal::Unspecified => return None,
    })
}

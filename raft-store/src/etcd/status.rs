//! The store's errors as the statuses that etcd's clients know.

use tonic::Status;

use crate::cluster::membership::MemberError;
use crate::error::{CommitError, ReadError};
pub(crate) use crate::state::etcd::status::*;

pub(crate) fn of_commit(error: CommitError) -> Status {
    match error {
        CommitError::Unavailable(_) => NO_LEADER.into(),
        CommitError::FateUnknown(_) => TIMEOUT_LEADER_FAILED.into(),
        CommitError::TooLarge { .. } => REQUEST_TOO_LARGE.into(),
        CommitError::TooMany { .. } => TOO_MANY_OPS.into(),
        CommitError::DuplicateKey(_) => DUPLICATE_KEY.into(),
        CommitError::Overloaded => TOO_MANY_REQUESTS.into(),
        CommitError::DiskFull => NO_SPACE.into(),
        CommitError::Untold => Status::resource_exhausted(format!("quorate: {error}")),
        CommitError::Unfit => Status::internal(format!("quorate: {error}")),
        CommitError::Fenced(_) => CORRUPT.into(),
    }
}

pub(crate) fn of_read(error: ReadError) -> Status {
    match error {
        ReadError::Compacted { .. } => COMPACTED.into(),
        ReadError::FutureRevision { .. } => FUTURE_REVISION.into(),
        ReadError::Unavailable(_) => NO_LEADER.into(),
        ReadError::Timeout(_) => TIMEOUT.into(),
        ReadError::Fenced(_) | ReadError::Damaged(_) => CORRUPT.into(),
        ReadError::Disk(text) => Status::internal(format!("quorate: {text}")),
    }
}

/// Of a change of the members.
pub(crate) fn of_member(error: MemberError) -> Status {
    match error {
        MemberError::NotFound => MEMBER_NOT_FOUND.into(),
        MemberError::AddressTaken => PEER_URL_EXISTS.into(),
        MemberError::NotLearner => MEMBER_NOT_LEARNER.into(),
        MemberError::NotCaughtUp => LEARNER_NOT_READY.into(),
        MemberError::TooManyLearners => TOO_MANY_LEARNERS.into(),
        MemberError::LastMember => NOT_ENOUGH_STARTED.into(),
        MemberError::QuorumAtRisk => UNHEALTHY.into(),
        MemberError::OldVersion => NOT_CAPABLE.into(),
        MemberError::Unavailable(_) => NO_LEADER.into(),
        MemberError::FateUnknown(_) => TIMEOUT.into(),
        MemberError::NameTaken | MemberError::NoAddress => Status::failed_precondition(format!("quorate: {error}")),
    }
}

/// A status inside an answer, as etcd writes it there.
pub(crate) fn as_text(status: &Status) -> String {
    format!("rpc error: code = {:?} desc = {}", status.code(), status.message())
}

/// What etcd can do and this store cannot yet.
pub(crate) fn unserved(what: &str) -> Status {
    Status::unimplemented(format!("quorate: {what} not served yet"))
}

//! Alarms. A member raises some by itself, which fall with what they tell of. Clients raise others, as etcd's members do
//! among themselves: these are for all members, and until they are taken back the API refuses what could make things worse.

use super::access;
use super::check::all_ops;
use crate::disk::{DiskError, View};
use crate::proto::etcd::etcdserverpb::request_op::Request as Op;
use crate::proto::etcd::etcdserverpb::{AlarmMember, AlarmResponse, AlarmType};
use crate::proto::etcd::quorate::etcd::v1::Refusal;
use crate::proto::etcd::quorate::etcd::v1::command::Command;

pub(crate) const KEY: &[u8] = b"etcd-alarms";

/// Those that clients have raised.
pub(crate) fn raised(view: &dyn View) -> Result<Vec<AlarmMember>, DiskError> {
    Ok(access::read::<AlarmResponse>(view, KEY)?.unwrap_or_default().alarms)
}

/// What is refused because of them.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Refused {
    /// What needs room.
    growth: bool,
    everything: bool,
}

impl Refused {
    pub(crate) fn by(alarms: &[AlarmMember]) -> Self {
        let has = |kind: AlarmType| alarms.iter().any(|raised| raised.alarm() == kind);
        Self { growth: has(AlarmType::Nospace), everything: has(AlarmType::Corrupt) }
    }

    pub(crate) fn judge(self, command: &Command) -> Result<(), Refusal> {
        let grows = match command {
            Command::Alarm(_) | Command::Access(_) => return Ok(()),
            Command::Txn(request) => !all_ops(request, &|op| !matches!(op, Op::RequestPut(_))),
            Command::Grant(_) => true,
            Command::Revoke(_) | Command::Compact(_) => false,
        };
        match self {
            Self { everything: true, .. } => Err(Refusal::Corrupt),
            Self { growth: true, .. } if grows => Err(Refusal::NoSpace),
            Self { .. } => Ok(()),
        }
    }
}

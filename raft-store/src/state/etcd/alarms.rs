//! Alarms. A member raises some by itself, which fall with what they tell of. Clients raise others, as etcd's members do
//! among themselves: these are for all members, and until they are taken back the API refuses what could make things worse.

use super::access;
use crate::disk::{DiskError, View};
use crate::etcd::kv::all_ops;
use crate::etcd::proto::etcdserverpb::request_op::Request as Op;
use crate::etcd::proto::etcdserverpb::{AlarmMember, AlarmResponse, AlarmType};
use crate::etcd::proto::quorate::etcd::v1::Refusal;
use crate::etcd::proto::quorate::etcd::v1::command::Command;
use crate::store::Store;

pub(crate) const KEY: &[u8] = b"etcd-alarms";
/// Members below it know no alarms of clients.
pub(crate) const FEATURE_LEVEL: u32 = 5;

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

/// The names of all alarms that a probe of this member should hear of: its own, and those of clients.
pub async fn alarms(store: &Store) -> Vec<&'static str> {
    let parts = &store.0;
    let mut kinds = Vec::new();
    kinds.extend(parts.proposer.is_disk_full().then_some(AlarmType::Nospace));
    kinds.extend(parts.fence.is_raised().then_some(AlarmType::Corrupt));
    // Who cannot read has said why.
    if let Ok(raised) = parts.reader.view(|view| Ok(raised(view)?)).await {
        kinds.extend(raised.iter().map(AlarmMember::alarm));
    }
    kinds.iter().map(AlarmType::as_str_name).collect()
}

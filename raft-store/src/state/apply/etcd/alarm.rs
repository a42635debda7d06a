//! What raises and takes back alarms.

use super::{Execution, Failure};
use crate::disk::Family;
use crate::proto::etcd::etcdserverpb::alarm_request::AlarmAction;
use crate::proto::etcd::etcdserverpb::{AlarmMember, AlarmRequest, AlarmResponse, AlarmType};
use crate::state::etcd::access::{Rights, encode};
use crate::state::etcd::alarms::{self, Refused};

impl Execution<'_, '_> {
    /// Answers the alarm that it is about, if there is one.
    pub(super) fn alarm(&mut self, request: AlarmRequest, rights: &Rights) -> Result<AlarmResponse, Failure> {
        rights.admin()?;
        let asked = AlarmMember { member_id: request.member_id, alarm: request.alarm };
        let mut raised = alarms::raised(self.state)?;
        let at = raised.iter().position(|alarm| *alarm == asked);
        let told = match (request.action(), at) {
            (AlarmAction::Activate, None) if !matches!(request.alarm(), AlarmType::None) => {
                raised.push(asked);
                Some(asked)
            }
            (AlarmAction::Activate, Some(_)) => Some(asked),
            (AlarmAction::Deactivate, Some(at)) => Some(raised.remove(at)),
            (AlarmAction::Activate | AlarmAction::Deactivate, None) | (AlarmAction::Get, _) => None,
        };
        self.refused = Some(Refused::by(&raised));
        let raised = AlarmResponse { alarms: raised, ..AlarmResponse::default() };
        self.state.put(Family::Meta, alarms::KEY, encode(&raised));
        self.changed = true;
        Ok(AlarmResponse { alarms: told.into_iter().collect(), ..AlarmResponse::default() })
    }
}

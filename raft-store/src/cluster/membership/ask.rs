//! The way of a change to the leader, whichever member is asked.

use std::time::Duration;

use futures::future::BoxFuture;

use super::MemberError;
use super::change::{Changer, Refused};
use crate::cluster::peer::proto::change_member_request::Change;
use crate::cluster::peer::proto::{self, MemberRefusal, RemoveMember, ReplaceMember};
use crate::status::MemberId;

/// A change whose turn has not come is tried again after this.
const RETRY_PAUSE: Duration = Duration::from_millis(50);

impl Changer {
    /// Have the leader change the members; when this returns, this member knows of it, unless it is the one that was
    /// removed: it is sent nothing any more.
    pub(crate) fn ask(&self, change: Change, deadline: Duration) -> BoxFuture<'_, Result<(), MemberError>> {
        Box::pin(async move {
            let clock = self.leader.clock();
            let until = clock.now() + deadline;
            let mut again = false;
            loop {
                let left = until.saturating_duration_since(clock.now());
                let answer = clock.timeout(left, self.try_once(&change, again, left)).await;
                match answer.unwrap_or(Err(Refused::Lost)) {
                    Ok(_) if removed(&change) == Some(self.group.id) => return Ok(()),
                    Ok(index) => {
                        let left = until.saturating_duration_since(clock.now());
                        let mut applied = self.group.machine.subscribe_applied();
                        let known = clock.timeout(left, applied.wait_for(|applied| *applied >= index)).await;
                        return if matches!(known, Ok(Ok(_))) {
                            Ok(())
                        } else {
                            Err(MemberError::FateUnknown(deadline))
                        };
                    }
                    Err(Refused::For(error)) => return Err(error),
                    Err(Refused::Lost) => again = true,
                    Err(Refused::NotNow) => {}
                }
                if clock.now() >= until {
                    let nobody = || MemberError::Unavailable("none was found in time".to_owned());
                    return Err(if again { MemberError::FateUnknown(deadline) } else { nobody() });
                }
                clock.sleep(RETRY_PAUSE).await;
            }
        })
    }

    async fn try_once(&self, change: &Change, again: bool, limit: Duration) -> Result<u64, Refused> {
        if self.leader.is_self() {
            return self.change(change, again).await;
        }
        let mut link = self.leader.to_leader().ok_or(Refused::NotNow)?;
        let cluster_tag = self.leader.cluster_tag();
        let request = proto::ChangeMemberRequest { change: Some(change.clone()), again, cluster_tag };
        let answer = link.change_member(request, limit).await.map_err(|_may_have_arrived| Refused::Lost)?;
        read_refusal(answer.refusal()).map_or(Ok(answer.index), Err)
    }

    /// For another member.
    pub(crate) async fn answer(&self, request: proto::ChangeMemberRequest) -> proto::ChangeMemberResponse {
        let changed = match &request.change {
            Some(change) if self.leader.is_self() => self.change(change, request.again).await,
            Some(_) | None => Err(Refused::NotNow),
        };
        let refusal = changed.as_ref().err().map_or(MemberRefusal::None, refusal);
        proto::ChangeMemberResponse { index: changed.unwrap_or_default(), refusal: refusal.into() }
    }
}

fn removed(change: &Change) -> Option<MemberId> {
    match change {
        Change::Remove(RemoveMember { id, .. }) | Change::Replace(ReplaceMember { id, .. }) => Some(*id),
        Change::Add(_) | Change::Promote(_) | Change::Update(_) => None,
    }
}

fn refusal(refused: &Refused) -> MemberRefusal {
    match refused {
        Refused::NotNow => MemberRefusal::NotLeader,
        Refused::Lost => MemberRefusal::Lost,
        Refused::For(error) => match error {
            MemberError::NotFound => MemberRefusal::NotFound,
            MemberError::AddressTaken => MemberRefusal::AddressTaken,
            MemberError::NameTaken => MemberRefusal::NameTaken,
            MemberError::NotLearner => MemberRefusal::NotLearner,
            MemberError::NotCaughtUp => MemberRefusal::NotCaughtUp,
            MemberError::TooManyLearners => MemberRefusal::TooManyLearners,
            MemberError::LastMember => MemberRefusal::LastMember,
            MemberError::QuorumAtRisk => MemberRefusal::QuorumAtRisk,
            MemberError::NoAddress => MemberRefusal::NoAddress,
            MemberError::OldVersion => MemberRefusal::OldVersion,
            MemberError::Unavailable(_) | MemberError::FateUnknown(_) => MemberRefusal::Lost,
        },
    }
}

fn read_refusal(refusal: MemberRefusal) -> Option<Refused> {
    Some(match refusal {
        MemberRefusal::None => return None,
        MemberRefusal::NotLeader => Refused::NotNow,
        MemberRefusal::Lost => Refused::Lost,
        MemberRefusal::NotFound => MemberError::NotFound.into(),
        MemberRefusal::AddressTaken => MemberError::AddressTaken.into(),
        MemberRefusal::NameTaken => MemberError::NameTaken.into(),
        MemberRefusal::NotLearner => MemberError::NotLearner.into(),
        MemberRefusal::NotCaughtUp => MemberError::NotCaughtUp.into(),
        MemberRefusal::TooManyLearners => MemberError::TooManyLearners.into(),
        MemberRefusal::LastMember => MemberError::LastMember.into(),
        MemberRefusal::QuorumAtRisk => MemberError::QuorumAtRisk.into(),
        MemberRefusal::NoAddress => MemberError::NoAddress.into(),
        MemberRefusal::OldVersion => MemberError::OldVersion.into(),
    })
}

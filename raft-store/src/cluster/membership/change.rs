//! Carries out changes of the membership, on the leader. Each holds only if nothing has changed since it was decided: neither
//! the configuration nor the term.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use openraft::ChangeMembers;
use openraft::errors::{ChangeMembershipError, ClientWriteError, RaftError};
use openraft::raft::Precondition;

use super::{Configure, MemberError, Rules, Step, View};
use crate::cluster::group::Group;
use crate::cluster::leader::LeaderLink;
use crate::cluster::peer::proto::change_member_request::Change;
use crate::cluster::peer::proto::{MemberEvent, RemoveMember};
use crate::cluster::propose::{self, Proposer};
use crate::cluster::read_index::ReadIndexer;
use crate::raft::{LeaderId, Peer, TypeConfig};
use crate::state::entry;
use crate::status::MemberId;

/// Members introduce themselves to each other more often.
const HEAR_WITHIN: Duration = Duration::from_secs(3);
const HEAR_PAUSE: Duration = Duration::from_millis(50);

/// See the module. Clones take turns.
#[derive(Clone)]
pub(crate) struct Changer {
    pub(crate) group: Group,
    pub(crate) leader: LeaderLink,
    pub(crate) proposer: Proposer,
    pub(crate) read_indexer: ReadIndexer,
    pub(crate) rules: Rules,
    /// The library refuses a second change before the first is committed.
    pub(crate) turn: Arc<tokio::sync::Mutex<()>>,
}

/// Why a change was not carried out.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Refused {
    /// Not begun; another leader, or a later try, may do it.
    NotNow,
    /// Begun, and lost sight of.
    Lost,
    For(MemberError),
}

impl From<propose::Refused> for Refused {
    fn from(refused: propose::Refused) -> Self {
        match refused {
            propose::Refused::Lost => Self::Lost,
            propose::Refused::NotLeader
            | propose::Refused::DiskFull
            | propose::Refused::Overloaded
            | propose::Refused::Unfit => Self::NotNow,
        }
    }
}

impl From<MemberError> for Refused {
    fn from(error: MemberError) -> Self {
        Self::For(error)
    }
}

impl From<RaftError<TypeConfig, ClientWriteError<TypeConfig>>> for Refused {
    fn from(error: RaftError<TypeConfig, ClientWriteError<TypeConfig>>) -> Self {
        let RaftError::APIError(error) = error else { return Self::Lost };
        match error {
            ClientWriteError::ForwardToLeader(_) => Self::NotNow,
            ClientWriteError::ChangeMembershipError(ChangeMembershipError::EmptyMembership(_)) => {
                MemberError::LastMember.into()
            }
            ClientWriteError::ChangeMembershipError(ChangeMembershipError::LearnerNotFound(_)) => {
                MemberError::NotFound.into()
            }
            // Of a change in two steps the first may be done.
            _ => Self::Lost,
        }
    }
}

type Members = ChangeMembers<MemberId, Peer>;

/// In the library's words.
fn change_members(configure: Configure, view: &View) -> Members {
    let node = |id, name, address| BTreeMap::from([(id, Peer { name, address })]);
    match configure {
        Configure::Learn { id, name, address } => Members::AddNodes(node(id, name, address)),
        Configure::Move { id, name, address } => Members::SetNodes(node(id, name, address)),
        Configure::Vote { id } => Members::AddVoterIds(BTreeSet::from([id])),
        Configure::Remove { id, votes: true } => Members::RemoveVoters(BTreeSet::from([id])),
        Configure::Remove { id, votes: false } => Members::RemoveNodes(BTreeSet::from([id])),
        Configure::Replace { id, by } => {
            let others = view.voters().map(|seen| seen.status.id).filter(|voter| *voter != id);
            Members::ReplaceAllVoters(others.chain([by]).collect())
        }
        Configure::Settle => Members::AddVoterIds(BTreeSet::new()),
    }
}

impl Changer {
    /// Carry out what somebody asked for; returns where the log has it. `again` says that an earlier leader may have.
    pub(crate) async fn change(&self, change: &Change, again: bool) -> Result<u64, Refused> {
        let _turn = self.turn.lock().await;
        let view = self.look().await?;
        if !self.group.can_change() {
            return Err(MemberError::OldVersion.into());
        }
        let is_done = view.has(change) && (again || matches!(change, Change::Add(_)));
        let step = if is_done { Step::default() } else { view.judge(change, self.rules)? };
        let removed = match step.configure {
            Some(Configure::Remove { id, .. } | Configure::Replace { id, .. }) => Some(id),
            _ => None,
        };
        if let (Some(removed), Change::Remove(RemoveMember { force: false, .. }) | Change::Replace(_)) =
            (removed, change)
        {
            self.hear_of_others(removed).await?;
        }
        if removed == Some(view.own) {
            // Whoever leads next removes this member.
            self.leader.hand_over(&self.group).await;
            return Err(Refused::NotNow);
        }
        self.carry_out(step, &view).await
    }

    /// Whoever has died a moment ago still counts as alive, and a group that lacks its quorum could not even take the removal
    /// back: so most of those that stay must be heard of once more.
    async fn hear_of_others(&self, removed: MemberId) -> Result<(), Refused> {
        let clock = self.leader.clock();
        let asked = clock.now();
        while !self.group.view().has_heard_of_others(removed, asked) {
            if clock.now().saturating_duration_since(asked) > self.leader.stretch(HEAR_WITHIN) {
                return Err(MemberError::QuorumAtRisk.into());
            }
            clock.sleep(HEAR_PAUSE).await;
        }
        Ok(())
    }

    /// The state as of now: a new leader may not have applied all yet.
    pub(crate) async fn look(&self) -> Result<View, Refused> {
        let index = self.read_indexer.local().await.ok_or(Refused::NotNow)?;
        let mut applied = self.group.machine.subscribe_applied();
        applied.wait_for(|applied| *applied >= index).await.map_err(|_closed| Refused::NotNow)?;
        Ok(self.group.view())
    }

    pub(crate) async fn carry_out(&self, step: Step, view: &View) -> Result<u64, Refused> {
        let mut index = self.group.machine.applied_index();
        if let Some(event) = &step.before {
            index = self.put_on_record(event).await?;
        }
        if let Some(configure) = step.configure {
            tracing::info!(?configure, "the members change");
            let leader = LeaderId { term: view.term, node_id: view.own };
            let conditions = [
                Precondition::CommittedLeaderId { committed_leader_id: leader },
                Precondition::LastMembershipLogId { last_membership_log_id: view.configured_at },
            ];
            let change = change_members(configure, view);
            self.read_indexer.expect_peers();
            index = self.group.raft.change_membership_if(change, false, conditions).await?.log_id.index;
        }
        if let Some(event) = &step.after {
            index = self.put_on_record(event).await?;
        }
        Ok(index)
    }

    pub(crate) async fn put_on_record(&self, event: &MemberEvent) -> Result<u64, Refused> {
        let body = entry::encode_member(self.proposer.wall_ms(), event);
        Ok(self.proposer.propose(body).await?.0)
    }
}

//! Who the members are: by the log's configuration, by the state's registry, and by what they say themselves.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use openraft::async_runtime::WatchReceiver;

use crate::cluster::bootstrap::member_id;
use crate::cluster::members::Members;
use crate::cluster::membership::{Seen, View};
use crate::cluster::peer::proto;
use crate::error::ReadError;
use crate::raft::machine::StateMachine;
use crate::raft::{Peer, Raft, StoredMembership};
use crate::status::{MemberId, MemberStatus, Role};

/// See the module. Clones share what is known.
#[derive(Clone)]
pub(crate) struct Group {
    pub(crate) id: MemberId,
    pub(crate) raft: Raft,
    pub(crate) machine: StateMachine,
    pub(crate) members: Arc<Members>,
}

/// Who a caller is to the group.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Recognised {
    /// 0 where it is no member.
    pub(crate) id: MemberId,
    /// Of the directory on record; 0 for none.
    pub(crate) incarnation: u64,
    pub(crate) removed: bool,
}

fn find(membership: &StoredMembership, is: impl Fn(&Peer) -> bool) -> Option<MemberId> {
    membership.nodes().find(|(_, peer)| is(peer)).map(|(id, _)| *id)
}

impl Group {
    /// The newest configuration that this member knows. The log may be ahead of the state, or behind a checkpoint.
    pub(crate) fn membership(&self) -> StoredMembership {
        let in_log = self.raft.metrics().borrow_watched().membership_config.clone();
        let applied = self.machine.membership();
        if applied.log_id() > in_log.log_id() { applied } else { (*in_log).clone() }
    }

    /// Changes wait for the first rise of the level, with which the founding members are put on record.
    pub(crate) fn can_change(&self) -> bool {
        self.machine.scalars().feature_level >= crate::LOWEST_LEVEL
    }

    pub(crate) fn places(&self) -> Vec<proto::Place> {
        let registry = self.machine.registry();
        let membership = self.membership();
        let place = |(id, peer): (&MemberId, &Peer)| {
            let known = registry.get(*id).map(|record| record.name.clone()).filter(|name| !name.is_empty());
            proto::Place { id: *id, name: known.unwrap_or_else(|| peer.name.clone()), address: peer.address.clone() }
        };
        membership.nodes().map(place).collect()
    }

    /// All members, as this one sees them.
    pub(crate) fn statuses(&self) -> Vec<MemberStatus> {
        let membership = self.membership();
        let registry = self.machine.registry();
        let voters: Vec<MemberId> = membership.voter_ids().collect();
        let status = |(id, peer): (&MemberId, &Peer)| {
            let record = registry.get(*id).cloned().unwrap_or_default();
            let met = self.members.get(*id);
            let is_self = *id == self.id;
            let silence = if is_self { Some(Duration::ZERO) } else { self.members.silence(*id) };
            let alive = is_self || met.as_ref().is_some_and(|met| self.members.is_alive(met));
            let said = if is_self { Some(self.members.own()) } else { met.map(|met| met.member) };
            let said = said.unwrap_or_else(|| proto::Member {
                name: record.name.clone(),
                zone: record.zone.clone(),
                api_address: record.api_address.clone(),
                client_urls: record.client_urls.clone(),
                witness: record.witness,
                ..proto::Member::default()
            });
            let votes = voters.contains(id);
            MemberStatus {
                id: *id,
                name: if said.name.is_empty() { peer.name.clone() } else { said.name },
                peer_address: peer.address.clone(),
                api_address: said.api_address,
                client_urls: said.client_urls,
                zone: said.zone,
                feature_level: said.feature_level,
                alive,
                silence,
                witness: said.witness,
                fenced: said.fenced,
                fence: Some(said.fence).filter(|reason| !reason.is_empty()),
                sealing: said.sealing.map(Into::into),
                figures: said.figures.map(Into::into),
                joined: votes || record.incarnation != 0,
                role: match (votes, record.learner) {
                    (true, _) => Role::Voter,
                    (false, true) => Role::Learner,
                    (false, false) => Role::Joining,
                },
            }
        };
        membership.nodes().map(status).collect()
    }

    /// Who a caller is. One whose directory is new has no number: the group knows where it awaits whom.
    pub(crate) async fn recognise(&self, caller: &proto::Member) -> Result<Recognised, ReadError> {
        let (membership, registry) = (self.membership(), self.machine.registry());
        let id = if caller.fresh {
            let by_address = find(&membership, |peer| peer.address == caller.peer_address);
            by_address.or_else(|| find(&membership, |peer| peer.name == caller.name)).unwrap_or_default()
        } else {
            caller.id
        };
        let record = registry.get(id);
        if record.is_some_and(|record| record.removed) {
            return Ok(Recognised { removed: true, ..Recognised::default() });
        }
        if membership.get_node(&id).is_none() {
            return Ok(Recognised::default());
        }
        let incarnation = match record.map_or(0, |record| record.incarnation) {
            0 if id == member_id(&caller.name) => self.members.enrolled(&caller.name).await?,
            recorded => recorded,
        };
        Ok(Recognised { id, incarnation, removed: false })
    }

    /// What a leader decides from.
    pub(crate) fn view(&self) -> View {
        let now = self.raft.metrics().borrow_watched().clone();
        let replication = now.replication.unwrap_or_default();
        let configuration = self.membership();
        let registry = self.machine.registry();
        let members: BTreeMap<MemberId, Seen> = self
            .statuses()
            .into_iter()
            .map(|status| {
                let matched = replication.get(&status.id).copied().flatten().map(|log_id| log_id.index);
                let met = self.members.get(status.id);
                let defers_vote = met.as_ref().is_some_and(|met| met.member.defers_vote);
                (status.id, Seen { status, matched, heard: met.map(|met| met.at), defers_vote })
            })
            .collect();
        let is_gone = |id: &MemberId| !members.contains_key(id);
        let gone = registry.iter().filter(|(_, record)| record.incarnation != 0 && !record.removed);
        let gone = gone.map(|(id, _)| id).filter(is_gone).collect();
        View {
            own: self.id,
            own_address: self.members.own().peer_address,
            members,
            joint: configuration.membership().get_joint_config().len() > 1,
            gone,
            last_index: now.last_log_index.unwrap_or_default(),
            term: now.current_term,
            configured_at: *configuration.log_id(),
        }
    }
}

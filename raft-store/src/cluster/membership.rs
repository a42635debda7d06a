//! Who is to be a member: decisions of the leader, as pure functions of what it sees. `change` carries them out, `ask` brings
//! requests to the leader, `upkeep::membership` looks for what nobody asks for.
//!
//! A new member learns first, whatever it was added as, and votes once it has caught up: adding one never puts the quorum
//! at risk. Numbers are never used again: a member whose directory is lost returns under another.

pub(crate) mod ask;
pub(crate) mod change;
#[cfg(test)]
mod tests;
pub(crate) mod zones;

use std::collections::BTreeMap;
use std::time::Duration;

use quorate_env::clock::Instant;

use crate::cluster::peer::proto::change_member_request::Change;
use crate::cluster::peer::proto::member_event::Event;
use crate::cluster::peer::proto::{
    AddMember, MemberAdded, MemberEvent, MemberPromoted, MemberRemoved, RemoveMember, ReplaceMember, UpdateMember,
};
use crate::raft::LogId;
use crate::status::{MemberId, MemberStatus, Role};

/// A member that lacks no more of the log than this has caught up: it has the rest within a moment.
const CAUGHT_UP_ENTRIES: u64 = 1000;

/// Why the members stay as they are.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum MemberError {
    #[error("there is no such member")]
    NotFound,
    #[error("another member has this address")]
    AddressTaken,
    #[error("another member has this name")]
    NameTaken,
    #[error("this member is not a learner: it votes, or will as soon as it has caught up")]
    NotLearner,
    #[error("this member has not caught up with the leader yet; start it if it does not run, and try again later")]
    NotCaughtUp,
    #[error("there are as many learners as there may be; promote or remove one first")]
    TooManyLearners,
    #[error("no member would be left that can serve; add another one first")]
    LastMember,
    #[error("too few of the members that would be left are alive to agree on anything; start them first")]
    QuorumAtRisk,
    #[error(
        "this cluster's only member has no address for others yet; start it as `quorate server` with --listen-peer \
         ADDR:PORT and --initial-members NAME=ADDR:PORT first"
    )]
    NoAddress,
    #[error("the cluster's feature level has not risen to 9 yet; try again")]
    OldVersion,
    #[error("no leader to change the members with: {0}")]
    Unavailable(String),
    #[error("whether the members were changed is unknown after {0:?}; look at their list")]
    FateUnknown(Duration),
}

/// What an operator may set.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Rules {
    pub(crate) max_learners: usize,
    pub(crate) replace_dead_after: Option<Duration>,
}

/// A member as the leader sees it.
#[derive(Clone, Debug)]
pub(crate) struct Seen {
    pub(crate) status: MemberStatus,
    /// Where its log agrees with the leader's.
    pub(crate) matched: Option<u64>,
    pub(crate) heard: Option<Instant>,
    /// Its process may still fail to start.
    pub(crate) defers_vote: bool,
}

/// What a decision depends on.
#[derive(Clone, Debug)]
pub(crate) struct View {
    pub(crate) own: MemberId,
    /// Where this member says that it is.
    pub(crate) own_address: String,
    pub(crate) members: BTreeMap<MemberId, Seen>,
    /// The configuration is half-way between two.
    pub(crate) joint: bool,
    /// On record, but not in the configuration any more.
    pub(crate) gone: Vec<MemberId>,
    pub(crate) last_index: u64,
    /// What a decision holds for: this term of the leader, and this configuration.
    pub(crate) term: u64,
    pub(crate) configured_at: Option<LogId>,
}

/// A change of the log's configuration.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Configure {
    Learn {
        id: MemberId,
        name: String,
        address: String,
    },
    Move {
        id: MemberId,
        name: String,
        address: String,
    },
    Vote {
        id: MemberId,
    },
    Remove {
        id: MemberId,
        votes: bool,
    },
    Replace {
        id: MemberId,
        by: MemberId,
    },
    /// An earlier leader began a change and did not finish it.
    Settle,
}

/// What a decision comes to, in this order; what is put on record first is finished by the next leader.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Step {
    pub(crate) before: Option<MemberEvent>,
    pub(crate) configure: Option<Configure>,
    pub(crate) after: Option<MemberEvent>,
}

fn event(id: MemberId, event: Event) -> MemberEvent {
    MemberEvent { id, event: Some(event) }
}

fn has_quorum<'a>(voters: impl Iterator<Item = &'a Seen>) -> bool {
    let (alive, all) = voters.fold((0, 0), |(alive, all), seen| (alive + usize::from(seen.status.alive), all + 1));
    alive * 2 > all
}

impl View {
    /// Whether most voters but `removed` were heard of after `since`.
    pub(crate) fn has_heard_of_others(&self, removed: MemberId, since: Instant) -> bool {
        let (heard, all) = self.voters().filter(|seen| seen.status.id != removed).fold((0, 0), |(heard, all), seen| {
            let is_heard = seen.status.id == self.own || seen.heard.is_some_and(|at| at > since);
            (heard + usize::from(is_heard), all + 1)
        });
        heard * 2 > all
    }

    fn get(&self, id: MemberId) -> Result<&Seen, MemberError> {
        self.members.get(&id).ok_or(MemberError::NotFound)
    }

    fn voters(&self) -> impl Iterator<Item = &Seen> {
        self.members.values().filter(|seen| seen.status.role == Role::Voter)
    }

    fn has_caught_up(&self, seen: &Seen) -> bool {
        let follows = seen.matched.is_some_and(|matched| matched + CAUGHT_UP_ENTRIES >= self.last_index);
        follows && seen.status.joined && seen.status.alive && !seen.defers_vote
    }

    fn check_address(&self, id: MemberId, address: &str) -> Result<(), MemberError> {
        let taken = self.members.values().any(|seen| seen.status.id != id && seen.status.peer_address == address);
        if taken { Err(MemberError::AddressTaken) } else { Ok(()) }
    }

    /// Whether a request has been carried out already, by whichever leader.
    pub(crate) fn has(&self, change: &Change) -> bool {
        let votes = |id| self.get(id).is_ok_and(|seen| seen.status.role == Role::Voter);
        match change {
            Change::Add(AddMember { id, .. }) => self.members.contains_key(id),
            Change::Promote(id) => votes(*id),
            Change::Update(UpdateMember { id, address }) => {
                self.get(*id).is_ok_and(|seen| seen.status.peer_address == *address)
            }
            Change::Remove(RemoveMember { id, .. }) => !self.members.contains_key(id),
            Change::Replace(ReplaceMember { id, by }) => !self.members.contains_key(id) && votes(*by),
        }
    }

    /// What a request comes to.
    pub(crate) fn judge(&self, change: &Change, rules: Rules) -> Result<Step, MemberError> {
        match change {
            Change::Add(add) => self.add(add, rules),
            Change::Promote(id) => {
                let seen = self.get(*id)?;
                if seen.status.role != Role::Learner {
                    return Err(MemberError::NotLearner);
                }
                if !self.has_caught_up(seen) {
                    return Err(MemberError::NotCaughtUp);
                }
                let before = Some(event(*id, Event::Promoted(MemberPromoted {})));
                Ok(Step { before, configure: Some(Configure::Vote { id: *id }), after: None })
            }
            Change::Update(UpdateMember { id, address }) => {
                let name = self.get(*id)?.status.name.clone();
                self.check_address(*id, address)?;
                let moved = Configure::Move { id: *id, name, address: address.clone() };
                Ok(Step { configure: Some(moved), ..Step::default() })
            }
            Change::Remove(RemoveMember { id, force }) => self.remove(*id, *force),
            Change::Replace(ReplaceMember { id, by }) => self.replace(*id, *by),
        }
    }

    fn add(&self, add: &AddMember, rules: Rules) -> Result<Step, MemberError> {
        let AddMember { id, name, address, learner } = add.clone();
        self.check_address(id, &address)?;
        let members = || self.members.values().map(|seen| &seen.status);
        if !name.is_empty() && members().any(|member| member.name == name) {
            return Err(MemberError::NameTaken);
        }
        if learner && members().filter(|member| member.role == Role::Learner).count() >= rules.max_learners {
            return Err(MemberError::TooManyLearners);
        }
        if members().any(|member| member.peer_address.is_empty()) {
            return Err(MemberError::NoAddress);
        }
        let before = Some(event(id, Event::Added(MemberAdded { name: name.clone(), learner })));
        Ok(Step { before, configure: Some(Configure::Learn { id, name, address }), after: None })
    }

    fn remove(&self, id: MemberId, force: bool) -> Result<Step, MemberError> {
        let votes = self.get(id)?.status.role == Role::Voter;
        let rest = || self.voters().filter(|seen| seen.status.id != id);
        if votes && rest().all(|seen| seen.status.witness) {
            return Err(MemberError::LastMember);
        }
        if votes && !force && !has_quorum(rest()) {
            return Err(MemberError::QuorumAtRisk);
        }
        let after = Some(event(id, Event::Removed(MemberRemoved {})));
        Ok(Step { before: None, configure: Some(Configure::Remove { id, votes }), after })
    }

    fn replace(&self, id: MemberId, by: MemberId) -> Result<Step, MemberError> {
        let (old, new) = (self.get(id)?, self.get(by)?);
        if old.status.role != Role::Voter || new.status.role == Role::Voter {
            return Err(MemberError::NotLearner);
        }
        if !self.has_caught_up(new) {
            return Err(MemberError::NotCaughtUp);
        }
        let voters = || self.voters().filter(|seen| seen.status.id != id).chain([new]);
        if voters().all(|seen| seen.status.witness) {
            return Err(MemberError::LastMember);
        }
        if !has_quorum(voters()) {
            return Err(MemberError::QuorumAtRisk);
        }
        Ok(Step {
            before: Some(event(by, Event::Promoted(MemberPromoted {}))),
            configure: Some(Configure::Replace { id, by }),
            after: Some(event(id, Event::Removed(MemberRemoved {}))),
        })
    }

    /// What is to be done although nobody asks. `led_since` is when this member began to lead: before, it may have been cut
    /// off itself.
    pub(crate) fn plan(&self, rules: Rules, led_since: Instant, now: Instant) -> Option<Step> {
        if self.joint {
            return Some(Step { configure: Some(Configure::Settle), ..Step::default() });
        }
        if let Some(id) = self.gone.first() {
            return Some(Step { after: Some(event(*id, Event::Removed(MemberRemoved {}))), ..Step::default() });
        }
        // One that was alone had no need of an address.
        if let Ok(own) = self.get(self.own)
            && own.status.peer_address.is_empty()
            && !self.own_address.is_empty()
        {
            let (name, address) = (own.status.name.clone(), self.own_address.clone());
            return Some(Step { configure: Some(Configure::Move { id: self.own, name, address }), ..Step::default() });
        }
        let joining = |seen: &&Seen| seen.status.role == Role::Joining && self.has_caught_up(seen);
        if let Some(seen) = self.members.values().find(joining) {
            return Some(Step { configure: Some(Configure::Vote { id: seen.status.id }), ..Step::default() });
        }
        let patience = rules.replace_dead_after?;
        let is_dead = |seen: &&Seen| {
            let heard = seen.heard.map_or(led_since, |heard| heard.max(led_since));
            seen.status.id != self.own && !seen.status.alive && now.saturating_duration_since(heard) >= patience
        };
        self.voters().filter(is_dead).find_map(|dead| {
            let standby = self.standby_for(dead)?;
            self.replace(dead.status.id, standby).ok()
        })
    }

    /// A learner that can take a member's place, in the same zone if there is one.
    fn standby_for(&self, dead: &Seen) -> Option<MemberId> {
        let fits = |seen: &&Seen| {
            seen.status.role == Role::Learner && seen.status.witness == dead.status.witness && self.has_caught_up(seen)
        };
        let standbys = self.members.values().filter(fits);
        standbys.min_by_key(|seen| seen.status.zone != dead.status.zone).map(|seen| seen.status.id)
    }
}

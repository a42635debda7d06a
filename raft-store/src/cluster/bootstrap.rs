//! The first meeting of the members, and the birth of the group.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use quorate_env::{Clock, Scope};
use sha2::{Digest, Sha256};

use crate::cluster::election::Elections;
use crate::cluster::group::Group;
use crate::cluster::leader::LeaderLink;
use crate::cluster::lineage::Lineage;
use crate::cluster::membership_check::Admission;
use crate::cluster::peer::link::{Failure, Purpose};
use crate::cluster::peer::proto;
use crate::cluster::routes::Routes;
use crate::cluster::{members, older_peer};
use crate::disk::directory::RestoreMark;
use crate::disk::rocks_state::io_error;
use crate::error::OpenError;
use crate::raft::Peer;
use crate::status::MemberId;
use crate::{FEATURE_LEVEL, LOWEST_LEVEL};

/// A member that does not answer a meeting by then is asked again later.
pub(crate) const MEET_LIMIT: Duration = Duration::from_millis(800);
const MEET_AGAIN: Duration = Duration::from_millis(100);
/// A member that restarts gives the others this long to object.
pub(crate) const RESTART_MEET_LIMIT: Duration = Duration::from_millis(300);
/// So many rounds of answers that a group knows nothing of this member are believed.
const UNKNOWN_ROUNDS: u32 = 10;
/// Tell whom one waits for after so many rounds, and every so many again.
const TELL_AFTER_ROUNDS: u32 = 30;
/// Two of the intervals at which members call each other.
const FORMER_CLUSTER_WAIT: Duration = Duration::from_secs(2);
/// A lone member leads at once; waiting longer than this means that something is wrong with its disk.
const LONE_LEADER_LIMIT: Duration = Duration::from_secs(30);

/// A founding member's number: from its name, so that all members count the same.
pub(crate) fn member_id(name: &str) -> MemberId {
    let digest = Sha256::digest(format!("quorate member {name}"));
    let first = digest.first_chunk::<8>().copied().unwrap_or_default();
    u64::from_be_bytes(first) >> 1
}

/// What forming needs.
pub(crate) struct Forming {
    pub(crate) path: PathBuf,
    /// As in this member's flags.
    pub(crate) list: BTreeMap<String, String>,
    /// Never founds a group.
    pub(crate) joins: bool,
    /// Waits for a call from a former cluster before it bootstraps one alone. The bare store starts at once, as etcd does.
    pub(crate) listens_first: bool,
    pub(crate) group: Group,
    pub(crate) routes: Routes,
    pub(crate) leader: LeaderLink,
    pub(crate) admission: Arc<Admission>,
    pub(crate) elections: Arc<Elections>,
    pub(crate) lineage: Arc<Lineage>,
    /// The other members that have this directory on record.
    pub(crate) recorded_by: BTreeSet<MemberId>,
    pub(crate) clock: Clock,
    pub(crate) scope: Scope,
}

/// What meeting the others came to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Formed {
    /// This member belongs to a group.
    Belongs,
    /// A group awaits this member under this number, under which it has to begin anew.
    AwaitedAs(MemberId),
    /// Another member was restored from the same state at a later revision, with whose mark this one has to begin anew.
    RestoredLater(RestoreMark),
}

impl Forming {
    /// Returns once it is known which group this member belongs to.
    pub(crate) async fn run(mut self) -> Result<Formed, OpenError> {
        let mut limit = MEET_LIMIT;
        self.lineage.call_former_members(MEET_LIMIT).await?;
        if self.is_formed().await? {
            self.compare_with_record();
            // A crash can leave a first leader's vote without its log; the list then stands until the log comes again.
            let places = self.group.places();
            if !places.is_empty() {
                self.routes.set(&places);
            }
            // The log may name an older peer that the flags do not.
            if self.stored_level() < LOWEST_LEVEL {
                self.meet_all(MEET_LIMIT).await?;
            }
            limit = RESTART_MEET_LIMIT;
        }
        if self.routes.others().is_empty() && !self.joins {
            if self.listens_first && !self.is_formed().await? {
                self.listen_for_former_cluster().await?;
            }
            self.expect_no_former_cluster(&[]).await?;
            self.lineage.expect_current()?;
            self.admission.open();
            self.alone().await?;
            return Ok(Formed::Belongs);
        }
        for round in 1u32.. {
            let meetings = self.meet_all(limit).await?;
            // One that was restored has a log, and is admitted as a new one is.
            let belongs = self.is_formed().await? && !self.admission.is_new();
            // Only after the handshakes: they may show that its disk was rolled back, and then it must not vote.
            if belongs || self.admission.is_admitted() {
                self.admission.open();
            }
            if belongs {
                return Ok(Formed::Belongs);
            }
            limit = MEET_LIMIT;
            if let Some(id) = self.find_number(&meetings, round)? {
                return Ok(Formed::AwaitedAs(id));
            }
            let own = members::restore_mark(&self.group.members.own());
            if let Some(later) = self.other_restores().into_iter().find(|theirs| theirs.revision > own.revision) {
                return Ok(Formed::RestoredLater(later));
            }
            let formed = meetings.iter().any(|meeting| meeting.member.as_ref().is_some_and(|member| member.formed));
            if !formed && !self.joins && meetings.len() + 1 >= self.list.len() {
                self.expect_no_former_cluster(&meetings).await?;
            }
            // Where the group exists, its leader brings the log; a second one must not be born beside it.
            let may_found = !formed && !self.joins && meetings.len() + 1 > self.list.len() / 2;
            if self.seek_admission(&meetings).await? && may_found {
                self.initialize().await?;
                return Ok(Formed::Belongs);
            }
            if round.is_multiple_of(TELL_AFTER_ROUNDS) {
                let is_missing = |id: &MemberId| self.group.members.get(*id).is_none();
                let others = self.routes.others().into_iter().filter(|(id, _)| is_missing(id));
                let missing: Vec<String> = others.flat_map(|(_, addresses)| addresses).collect();
                tracing::info!(?missing, "waiting for other members");
            }
            tokio::select! {
                () = self.clock.sleep(MEET_AGAIN) => {}
                () = self.scope.cancelled() => return Err(OpenError::Stopped),
            }
        }
        Err(OpenError::Stopped)
    }

    /// The marks of the members that were restored from this one's state at another revision, the latest first.
    fn other_restores(&self) -> Vec<RestoreMark> {
        let own = members::restore_mark(&self.group.members.own());
        let met = self.routes.others().into_iter().filter_map(|(id, _)| self.group.members.get(id));
        let mut marks: Vec<RestoreMark> = met.map(|met| members::restore_mark(&met.member)).collect();

        marks.retain(|theirs| theirs.origin() == own.origin() && theirs.number != own.number);
        marks.sort_by_key(|mark| std::cmp::Reverse(mark.revision));
        marks
    }

    /// Refuses to bootstrap an empty cluster of members that had another. Nothing is put on record before, so any of them can
    /// still be restored.
    async fn expect_no_former_cluster(&self, meetings: &[proto::Meeting]) -> Result<(), OpenError> {
        let own = self.group.members.own();
        let mut all = [&own].into_iter().chain(meetings.iter().filter_map(|meeting| meeting.member.as_ref()));
        match all.find(|member| !member.former_cluster.is_empty()) {
            Some(member) if !self.is_formed().await? => Err(OpenError::StoreMissing {
                path: self.path.clone(),
                member: member.name.clone(),
                cluster: member.former_cluster.clone(),
            }),
            _ => Ok(()),
        }
    }

    fn stored_level(&self) -> u32 {
        self.group.machine.scalars().feature_level
    }

    async fn is_formed(&self) -> Result<bool, OpenError> {
        let formed = self.group.raft.is_initialized().await.map_err(|_fatal| OpenError::Stopped)?;
        self.group.members.update_own(|own| {
            own.formed = formed;
            own.fresh &= !formed;
        });
        Ok(formed)
    }

    /// The group's members are those of its log; the list was for its founding. Who names another one wants it to be a
    /// member, which takes more than a list.
    fn compare_with_record(&self) {
        let (places, registry) = (self.group.places(), self.group.machine.registry());
        let is_known = |name: &str| {
            places.iter().any(|place| place.name == name) || registry.iter().any(|(_, record)| record.name == name)
        };
        let unknown: Vec<&str> = self.list.keys().map(String::as_str).filter(|name| !is_known(name)).collect();
        // A log that has just been born elsewhere may not have reached this member.
        if !unknown.is_empty() && !places.is_empty() {
            let (unknown, members) = (unknown.join(", "), names(&places));
            tracing::warn!(
                "listed among the initial members, but not members of this cluster: {unknown} (its members are {members}); a \
                 cluster that exists grows by `member add`"
            );
        }
    }

    /// The number under which a group awaits a directory that has never taken part; `None` where there is no group yet, or
    /// where the number is that of a founding member anyway.
    fn find_number(&self, meetings: &[proto::Meeting], round: u32) -> Result<Option<MemberId>, OpenError> {
        let own = self.group.members.own();
        let formed = meetings.iter().filter(|meeting| meeting.member.as_ref().is_some_and(|member| member.formed));
        let formed: Vec<&proto::Meeting> = formed.collect();
        if !own.fresh || formed.is_empty() {
            return Ok(None);
        }
        if let Some(found) = formed.iter().map(|meeting| meeting.feature_level).find(|level| *level > FEATURE_LEVEL) {
            return Err(OpenError::NewerLevel { path: self.path.clone(), found, supported: FEATURE_LEVEL });
        }
        if let Some(meeting) = formed.iter().find(|meeting| meeting.id != 0) {
            return Ok(Some(meeting.id).filter(|id| *id != own.id));
        }
        // Who answers may not have heard yet that this member was added.
        if round < UNKNOWN_ROUNDS {
            return Ok(None);
        }
        let members = names(&formed[0].places);
        Err(OpenError::NotAMember { name: own.name, address: own.peer_address, members })
    }

    /// Whether this member may take part. It may if the group has this very directory on record. Else it is a founding
    /// member: once all others have been met and agree, they are asked to put this directory on record; it takes part once
    /// all of them have.
    async fn seek_admission(&mut self, meetings: &[proto::Meeting]) -> Result<bool, OpenError> {
        if self.admission.is_admitted() {
            return Ok(true);
        }
        let own = self.group.members.own();
        let on_record = || meetings.iter().filter(|meeting| meeting.incarnation == own.incarnation);
        if !on_record().any(|meeting| meeting.committed && meeting.id == own.id) {
            if self.joins || !self.other_restores().is_empty() {
                return Ok(false);
            }
            let others: Vec<MemberId> = self.routes.others().into_iter().map(|(id, _)| id).collect();
            if own.joining {
                self.recorded_by.extend(on_record().filter_map(|meeting| Some(meeting.member.as_ref()?.id)));
            } else if others.iter().all(|id| self.group.members.get(*id).is_some()) {
                self.group.members.update_own(|own| own.joining = true);
            }
            if !others.iter().all(|id| self.recorded_by.contains(id)) {
                return Ok(false);
            }
        }
        let admitted = self.admission.admit().await;
        admitted.map_err(|error| OpenError::of_disk(&self.path, io_error(error)))?;
        self.group.members.update_own(|own| (own.joining, own.fresh, own.restored_at) = (false, false, 0));
        Ok(true)
    }

    /// The first member of a cluster that has grown still lists only itself. With an empty data directory it would
    /// bootstrap a second cluster, and only a call from the others can show that.
    async fn listen_for_former_cluster(&self) -> Result<(), OpenError> {
        let mut dismissed = self.group.members.subscribe_dismissed();
        let _called = self.clock.timeout(FORMER_CLUSTER_WAIT, dismissed.wait_for(Option::is_some)).await.is_ok();
        let why = dismissed.borrow().clone();
        match why.as_deref() {
            Some(OpenError::Wiped { name, path, peer }) => {
                Err(OpenError::Wiped { name: name.clone(), path: path.clone(), peer: peer.clone() })
            }
            _ => Ok(()),
        }
    }

    async fn alone(&self) -> Result<(), OpenError> {
        if self.is_formed().await? {
            // Nobody else can lead, so there is no need to wait for a timeout.
            self.group.raft.trigger().elect(false).await.map_err(|_fatal| OpenError::Stopped)?;
        } else {
            self.initialize().await?;
        }
        let mut changes = self.leader.subscribe();
        let leads = self.clock.timeout(LONE_LEADER_LIMIT, changes.wait_for(|now| now.is_self)).await;
        if matches!(leads, Ok(Ok(_))) { Ok(()) } else { Err(OpenError::Stopped) }
    }

    async fn initialize(&self) -> Result<(), OpenError> {
        let peers: BTreeMap<MemberId, Peer> = self
            .list
            .iter()
            .map(|(name, address)| (member_id(name), Peer { name: name.clone(), address: address.clone() }))
            .collect();
        // Several members may do so at once: the first entry is the same for all. One that was reached by the others
        // meanwhile is refused, which is as good.
        if let Err(error) = self.group.raft.initialize(peers).await {
            tracing::debug!(%error, "the cluster was bootstrapped by another member");
        }
        self.is_formed().await.map(drop)
    }

    /// Meet everyone at once; who disagrees ends the opening.
    async fn meet_all(&self, limit: Duration) -> Result<Vec<proto::Meeting>, OpenError> {
        let own = self.lineage.introduction();
        let others = self.routes.others();
        let calls = others.iter().flat_map(|(id, addresses)| addresses.iter().map(move |address| (*id, address)));
        let calls = calls.map(async |(id, address)| {
            let mut link = self.routes.links().kept(address, Purpose::Pulse);
            let (timing, started) = (self.routes.links().timing(), self.clock.now());
            let meeting = link.meet(own.clone(), timing.stretch(limit)).await;
            if let Ok(meeting) = &meeting {
                self.elections.clocks.note(id, meeting.clock_ms, started, &self.group.membership());
                timing.note_round_trip(id, self.clock.now().saturating_duration_since(started));
            }
            (id, address, meeting)
        });
        let mut meetings = Vec::new();
        let mut strangers = 0;
        for (id, address, meeting) in join_all(calls).await {
            let meeting = match meeting {
                Ok(meeting) => meeting,
                // Without all others this member cannot begin; one that has begun may do with fewer.
                Err(Failure::Untrusted(detail)) if !own.formed => {
                    return Err(OpenError::Untrusted { peer: self.name_of(id), address: address.clone(), detail });
                }
                Err(error) => {
                    tracing::debug!(address, %error, "not met");
                    continue;
                }
            };
            if let Some(theirs) = &meeting.member
                && self.lineage.meet(&own, theirs).await?
            {
                continue;
            }
            match members::judge(&own, &meeting, &self.path) {
                Ok(()) => {}
                // This member is astray only if most others say so; else the stranger is, and is not listened to.
                Err(error @ OpenError::OtherCluster { .. }) => {
                    strangers += 1;
                    if strangers > others.len().div_ceil(2) {
                        return Err(error);
                    }
                    tracing::error!("{error}");
                    continue;
                }
                // Nor must a newcomer that was told wrong things keep a member of the group from its work.
                Err(error) if own.formed && meeting.member.as_ref().is_some_and(|theirs| !theirs.formed) => {
                    tracing::error!("{error}");
                    continue;
                }
                Err(error) => return Err(error),
            }
            if let Some(member) = meeting.member.as_ref().filter(|member| self.routes.accepts(member)) {
                self.group.members.met(member.clone());
                self.routes.answered(member.id, address);
            }
            self.elections.acknowledged.check_meeting(&meeting);
            meetings.push(meeting);
        }
        self.lineage.expect_current()?;
        older_peer::expect_none(self.stored_level(), &meetings)?;
        // Who called this member may have gone since, with the answer it needed.
        for theirs in self.group.members.alive().into_iter().filter(|_| !own.formed) {
            let meeting = proto::Meeting { member: Some(theirs), ..proto::Meeting::default() };
            members::judge(&own, &meeting, &self.path)?;
        }
        if let Some(known) = meetings.iter().find(|meeting| !own.formed && !meeting.places.is_empty()) {
            self.routes.set(&known.places);
        }
        tracing::debug!(name = own.name, met = meetings.len(), "met other members");
        Ok(meetings)
    }

    fn name_of(&self, id: MemberId) -> String {
        let place = self.group.places().into_iter().find(|place| place.id == id).map(|place| place.name);
        place.or_else(|| self.list.keys().find(|name| member_id(name) == id).cloned()).unwrap_or_default()
    }
}

fn names(places: &[proto::Place]) -> String {
    let names: BTreeSet<&str> = places.iter().map(|place| place.name.as_str()).collect();
    names.into_iter().collect::<Vec<_>>().join(", ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ids_are_frozen() {
        assert_eq!(member_id("a"), member_id("a"));
        assert_ne!(member_id("a"), member_id("b"));
    }
}

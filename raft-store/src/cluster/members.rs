//! The members as they introduce themselves to each other, and who was heard of lately.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use quorate_env::Clock;
use quorate_env::clock::Instant;

use crate::cluster::peer::proto;
use crate::disk::directory::RestoreMark;
use crate::disk::{DiskError, Family};
use crate::error::{OpenError, ReadError};
use crate::raft::timing::Timing;
use crate::state::apply::enrolment_key;
use crate::state::read::Reader;
use crate::status::MemberId;

/// Members introduce themselves this often.
pub(crate) const MEET_EVERY: Duration = Duration::from_millis(1000);
/// A member that was not heard of for so long is reported dead.
const ALIVE_WITHIN: Duration = Duration::from_millis(3500);

/// See the module.
pub(crate) struct Members {
    own: Mutex<proto::Member>,
    met: Mutex<BTreeMap<MemberId, Met>>,
    /// Set once the group has told that this member is none of it any more.
    dismissed: tokio::sync::watch::Sender<Option<Arc<OpenError>>>,
    reader: Reader,
    pub(crate) timing: Arc<Timing>,
    clock: Clock,
}

/// A member and when it was last heard of.
#[derive(Clone, Debug)]
pub(crate) struct Met {
    pub(crate) member: proto::Member,
    pub(crate) at: Instant,
    alive_since: Instant,
}

impl Members {
    pub(crate) fn new(own: proto::Member, reader: Reader, timing: Arc<Timing>, clock: Clock) -> Arc<Self> {
        let dismissed = tokio::sync::watch::Sender::new(None);
        Arc::new(Self { own: Mutex::new(own), met: Mutex::default(), dismissed, reader, timing, clock })
    }

    /// How this member introduces itself.
    pub(crate) fn own(&self) -> proto::Member {
        self.own.lock().clone()
    }

    pub(crate) fn update_own(&self, change: impl FnOnce(&mut proto::Member)) {
        change(&mut self.own.lock());
    }

    pub(crate) fn met(&self, member: proto::Member) {
        let at = self.clock.now();
        let mut met = self.met.lock();
        let alive_since =
            met.get(&member.id).filter(|known| self.is_alive(known)).map_or(at, |known| known.alive_since);
        met.insert(member.id, Met { member, at, alive_since });
    }

    /// Whether a member has returned so lately that the others may still report it as unreachable.
    pub(crate) fn has_just_returned(&self, id: MemberId) -> bool {
        self.met.lock().get(&id).is_some_and(|met| self.clock.now() < met.alive_since + ALIVE_WITHIN)
    }

    /// What is known of a member.
    pub(crate) fn get(&self, id: MemberId) -> Option<Met> {
        self.met.lock().get(&id).cloned()
    }

    /// Whether a member was heard of lately.
    pub(crate) fn is_alive(&self, met: &Met) -> bool {
        self.clock.now().saturating_duration_since(met.at) < ALIVE_WITHIN + self.timing.farthest() * 4
    }

    /// The entry before which the log is archived, as far as any leader has told; 0 where none archives it.
    pub(crate) fn archived(&self) -> u64 {
        let theirs = self.met.lock().values().map(|met| met.member.archived).max();
        theirs.unwrap_or_default().max(self.own.lock().archived)
    }

    /// How long ago a member was heard of.
    pub(crate) fn silence(&self, id: MemberId) -> Option<Duration> {
        let at = self.met.lock().get(&id)?.at;
        Some(self.clock.now().saturating_duration_since(at))
    }

    /// All others that were heard of lately.
    pub(crate) fn alive(&self) -> Vec<proto::Member> {
        let met = self.met.lock();
        met.values().filter(|met| self.is_alive(met)).map(|met| met.member.clone()).collect()
    }

    /// The live members whose API port no other can reach. None if that holds for all, as where a firewall admits only clients.
    pub(crate) fn unreachable_apis(&self) -> Vec<MemberId> {
        let mut serving = self.alive();
        serving.push(self.own());
        serving.retain(|member| !member.api_address.is_empty());

        let is_unreachable =
            |id: &MemberId| serving.iter().all(|other| other.id == *id || other.unreachable_apis.contains(id));
        let unreachable: Vec<MemberId> = serving.iter().map(|member| member.id).filter(is_unreachable).collect();
        if unreachable.len() < serving.len() { unreachable } else { Vec::new() }
    }

    /// Removed members are not heard of again.
    pub(crate) fn keep(&self, belongs: impl Fn(MemberId) -> bool) {
        self.met.lock().retain(|id, _| belongs(*id));
        self.timing.keep(belongs);
    }

    pub(crate) fn dismiss(&self, why: OpenError) {
        self.dismissed.send_replace(Some(Arc::new(why)));
    }

    pub(crate) fn subscribe_dismissed(&self) -> tokio::sync::watch::Receiver<Option<Arc<OpenError>>> {
        self.dismissed.subscribe()
    }

    pub(crate) async fn is_level_held(&self) -> Result<bool, ReadError> {
        Ok(self.reader.get(crate::LEVEL_HOLD_KEY.into(), crate::model::Revision(0)).await?.0.is_some())
    }

    /// Which data directory a cluster below feature level 4 has on record for a founding member; 0 for none. A record that
    /// cannot be read is not none: another directory would be taken for the member's.
    pub(crate) async fn enrolled(&self, name: &str) -> Result<u64, ReadError> {
        let record = self.reader.raw(Family::Meta, enrolment_key(name)).await?;
        record.map_or(Ok(0), |record| decode_enrolment(name, &record)).map_err(ReadError::from)
    }
}

fn decode_enrolment(name: &str, record: &[u8]) -> Result<u64, DiskError> {
    let number = <[u8; 8]>::try_from(record).map(u64::from_be_bytes);
    number.map_err(|_length| DiskError::Corrupt(format!("the record of member {name}'s directory")))
}

pub(crate) fn restore_mark(member: &proto::Member) -> RestoreMark {
    RestoreMark { number: member.restored, revision: member.restored_at }
}

/// What must not be between two members, judged when they meet.
pub(crate) fn judge(own: &proto::Member, meeting: &proto::Meeting, path: &std::path::Path) -> Result<(), OpenError> {
    let Some(theirs) = &meeting.member else { return Ok(()) };
    if let Some(difference) = differ(own, theirs) {
        return Err(OpenError::MembersDisagree { peer: theirs.name.clone(), difference });
    }
    let differs = own.restored != 0 && theirs.restored != 0 && own.restored != theirs.restored;
    if differs && restore_mark(own).origin() != restore_mark(theirs).origin() {
        return Err(OpenError::RestoredDifferently { peer: theirs.name.clone() });
    }
    if !own.cluster_id.is_empty() && !theirs.cluster_id.is_empty() && own.cluster_id != theirs.cluster_id {
        return Err(OpenError::OtherCluster {
            path: path.to_owned(),
            found: own.cluster_id.clone(),
            peer: theirs.name.clone(),
            theirs: theirs.cluster_id.clone(),
        });
    }
    let (name, path) = (own.name.clone(), path.to_owned());
    if meeting.removed {
        return Err(OpenError::Removed { name, path });
    }
    if meeting.incarnation != 0 && meeting.incarnation != own.incarnation {
        return Err(OpenError::Wiped { name, path, peer: theirs.name.clone() });
    }
    Ok(())
}

/// Whether `caller` shows that a member configured to be alone belongs to another cluster, and so has lost its data
/// directory. A restored member has left its former cluster on purpose.
pub(crate) fn is_former_peer(own: &proto::Member, caller: &proto::Member) -> bool {
    let is_alone = own.initial_members.len() == 1 && own.restored == 0;
    is_alone && caller.callee == own.name && !caller.cluster_id.is_empty() && caller.cluster_id != own.cluster_id
}

/// Two founding members' first difference about who the members are, in words of the first. Once a group exists, its log
/// says who they are, and lists may be as old as they like.
pub(crate) fn differ(own: &proto::Member, theirs: &proto::Member) -> Option<String> {
    let found = |member: &proto::Member| !member.formed && !member.initial_members.is_empty();
    if found(own) && found(theirs) { difference(&own.initial_members, &theirs.initial_members) } else { None }
}

type Addresses = std::collections::HashMap<String, String>;

/// The first difference between two member lists, in words.
fn difference(own: &Addresses, theirs: &Addresses) -> Option<String> {
    let names: std::collections::BTreeSet<&String> = own.keys().chain(theirs.keys()).collect();
    names.into_iter().find_map(|name| match (own.get(name), theirs.get(name)) {
        (Some(here), Some(there)) if here != there => Some(format!("{name} is at {here} here and at {there} there")),
        (Some(_), None) => Some(format!("{name} is listed here only")),
        (None, Some(_)) => Some(format!("{name} is listed there only")),
        (Some(_), Some(_)) | (None, None) => None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn list(members: &[(&str, &str)]) -> Addresses {
        members.iter().map(|(name, address)| ((*name).to_owned(), (*address).to_owned())).collect()
    }

    #[test]
    fn a_damaged_enrolment_is_not_none() {
        assert_eq!(decode_enrolment("b", &7_u64.to_be_bytes()).unwrap(), 7);
        let error = decode_enrolment("b", b"short").unwrap_err();
        assert_eq!(error.to_string(), DiskError::Corrupt("the record of member b's directory".to_owned()).to_string());
    }

    #[test]
    fn differences_are_named() {
        let own = list(&[("a", "h1:1"), ("b", "h2:1")]);
        assert_eq!(difference(&own, &own.clone()), None);
        let other = list(&[("a", "h1:1"), ("b", "h3:1")]);
        assert_eq!(difference(&own, &other).unwrap(), "b is at h2:1 here and at h3:1 there");
        assert_eq!(difference(&own, &list(&[("a", "h1:1")])).unwrap(), "b is listed here only");
        let more = list(&[("a", "h1:1"), ("b", "h2:1"), ("c", "h3:1")]);
        assert_eq!(difference(&own, &more).unwrap(), "c is listed there only");
    }
}

//! Keeps a restored or recovered cluster and the one that it replaced from both serving.
//!
//! A restore records the ids of the clusters that the data has belonged to. Members show that record in every handshake, and a
//! successor also calls the former members' addresses. Both ends then apply [`rule`] to the same two messages, and the loser
//! marks its directory and exits. The mark deletes nothing, and [`crate::Config::ignored_clusters`] lifts it.

pub(crate) mod record;
mod rule;

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use parking_lot::Mutex;
use quorate_env::Clock;
use quorate_env::clock::Instant;

use self::record::Record;
use self::rule::Loss;
use crate::cluster::bootstrap::MEET_LIMIT;
use crate::cluster::members::{MEET_EVERY, Members};
use crate::cluster::membership_check::Admission;
use crate::cluster::peer::proto;
use crate::cluster::routes::Routes;
use crate::error::OpenError;
use crate::raft::log::Writer;
use crate::state::fence::Fence;

/// Later, the former members' addresses are likely to be other machines'. A former member that calls is fenced at any time.
const CALL_FOR: Duration = Duration::from_hours(7 * 24);
/// A cluster that confirms no read for this long has had a break. Elections take less.
const BREAK: Duration = Duration::from_secs(8);

/// What a member stops with.
pub(crate) struct Parts {
    pub(crate) path: PathBuf,
    /// Peers show certificates of the cluster's CA. Otherwise any local process could stop this member.
    pub(crate) is_authenticated: bool,
    pub(crate) members: Arc<Members>,
    pub(crate) admission: Arc<Admission>,
    pub(crate) routes: Routes,
    pub(crate) fence: Fence,
    pub(crate) writer: Writer,
    pub(crate) clock: Clock,
}

/// See the module.
pub(crate) struct Lineage {
    parts: Parts,
    record: Mutex<Record>,
    /// Changes reach the disk in the order in which they were made.
    saving: tokio::sync::Mutex<()>,
    service: Mutex<Option<Service>>,
    /// The addresses at which members of a replaced cluster answered the last round of calls.
    answering: Mutex<BTreeSet<String>>,
}

/// How long the cluster had served without a break when a quorum last confirmed this member.
#[derive(Clone, Copy)]
struct Service {
    length: Duration,
    at: Instant,
    /// The monotonic clock stands still while a machine is suspended.
    wall_ms: i64,
}

impl Lineage {
    pub(crate) fn new(parts: Parts, record: Record) -> Arc<Self> {
        let (saving, service, answering) = Default::default();
        Arc::new(Self { parts, record: Mutex::new(record), saving, service, answering })
    }

    /// This member, as it shows itself in a handshake.
    pub(crate) fn introduction(&self) -> proto::Member {
        let (own, record) = (self.parts.members.own(), self.record.lock().clone());
        let lineage = proto::Lineage {
            age_ms: self.age_ms(record.restored_ms),
            served_ms: millis(self.served()),
            restored_ms: record.restored_ms,
            predecessors: record.predecessors,
            former_addresses: record.former_addresses,
            ignored: record.ignored.into_iter().collect(),
        };

        proto::Member { lineage: Some(lineage), ..own }
    }

    /// A restore that lies in the future, as after a clock's reset, counts as long ago.
    fn age_ms(&self, restored_ms: i64) -> u64 {
        u64::try_from(self.parts.clock.wall().as_millisecond().saturating_sub(restored_ms)).unwrap_or(u64::MAX)
    }

    /// Zero unless the cluster serves now.
    fn served(&self) -> Duration {
        let Some(Service { length, at, wall_ms }) = *self.service.lock() else { return Duration::ZERO };
        let since = self.parts.clock.now().saturating_duration_since(at);
        let by_wall = self.parts.clock.wall().as_millisecond().saturating_sub(wall_ms);

        let is_unbroken = since < BREAK && u64::try_from(by_wall).unwrap_or_default() < millis(BREAK);
        if is_unbroken { length + since } else { Duration::ZERO }
    }

    /// A quorum has confirmed this member. Its peers' time counts too, so that rolling restarts are no break.
    pub(crate) fn note_confirmed(&self) {
        let peers = self.parts.members.alive().into_iter().filter_map(|peer| peer.lineage);
        let of_peers = Duration::from_millis(peers.map(|peer| peer.served_ms).max().unwrap_or_default());
        let is_first = self.service.lock().is_none();
        // After a break of its own, what a member last heard of its peers may be from before it.
        let own = self.served();
        let length = if is_first || !own.is_zero() { own.max(of_peers) } else { Duration::ZERO };

        let clock = &self.parts.clock;
        *self.service.lock() = Some(Service { length, at: clock.now(), wall_ms: clock.wall().as_millisecond() });
    }

    /// Fails once this member has given way to another cluster.
    pub(crate) fn expect_current(&self) -> Result<(), OpenError> {
        self.record.lock().expect_unfenced(&self.parts.path)
    }

    /// Takes in a handshake, in which this member showed `own`. Returns whether `theirs` is of a cluster that must give way
    /// to this one. If it is the other way round, this member is fenced.
    pub(crate) async fn meet(&self, own: &proto::Member, theirs: &proto::Member) -> Result<bool, OpenError> {
        if !self.parts.is_authenticated {
            return Ok(false);
        }
        if !own.cluster_id.is_empty() && own.cluster_id == theirs.cluster_id {
            if let Some(lineage) = &theirs.lineage {
                self.change(|record| record.adopt(lineage)).await;
            }
            return Ok(false);
        }

        let Some(loss) = rule::loss(own, theirs) else { return Ok(rule::loss(theirs, own).is_some()) };
        Err(self.fence(loss, theirs).await)
    }

    async fn fence(&self, loss: Loss, winner: &proto::Member) -> OpenError {
        let Parts { path, admission, fence, members, .. } = &self.parts;
        let (cluster, peer) = (winner.cluster_id.clone(), format!("{} at {}", winner.name, winner.peer_address));
        let mark = record::Mark { cluster, peer, was_replaced: loss == Loss::Replaced };

        admission.close();
        fence.refuse(mark.error(path).to_string());
        self.change(|record| record.fenced = Some(mark.clone())).await;
        members.dismiss(mark.error(path));
        mark.error(path)
    }

    async fn change(&self, change: impl FnOnce(&mut Record)) {
        let _in_order = self.saving.lock().await;
        let changed = {
            let mut record = self.record.lock();
            let before = record.clone();
            change(&mut record);
            (*record != before).then(|| record.to_op())
        };

        // On a full disk the write waits for space, and the member must not.
        let Some(op) = changed else { return };
        let written = self.parts.clock.timeout(MEET_LIMIT, self.parts.writer.run(vec![op])).await;
        if !matches!(written, Ok(Ok(()))) {
            tracing::warn!("the record of the cluster's predecessors is not on disk yet");
        }
    }

    /// The former members' addresses that the regular handshakes do not reach.
    fn addresses_to_call(&self, own: &proto::Member) -> Vec<String> {
        let Some(lineage) = own.lineage.as_ref().filter(|_| self.parts.is_authenticated) else { return Vec::new() };
        let is_ignored = lineage.predecessors.last().is_some_and(|cluster| lineage.ignored.contains(cluster));
        if is_ignored || lineage.age_ms > millis(CALL_FOR) {
            return Vec::new();
        }

        let met: Vec<String> = self.parts.routes.others().into_iter().flat_map(|(_, addresses)| addresses).collect();
        let is_other = |address: &&String| **address != own.peer_address && !met.contains(address);
        lineage.former_addresses.iter().filter(is_other).cloned().collect()
    }

    /// One round of calls to the former members.
    pub(crate) async fn call_former_members(&self, limit: Duration) -> Result<(), OpenError> {
        let own = self.introduction();
        let links = self.parts.routes.links();
        let calls = self.addresses_to_call(&own).into_iter().map(async |address| {
            let theirs = links.to(&address).meet(own.clone(), links.timing().stretch(limit)).await.ok()?.member?;
            Some((address, self.meet(&own, &theirs).await))
        });

        let mut answering = BTreeSet::new();
        for (address, has_lost) in join_all(calls).await.into_iter().flatten() {
            answering.extend(has_lost?.then_some(address));
        }
        *self.answering.lock() = answering;
        Ok(())
    }

    /// Ends when this member is fenced.
    pub(crate) async fn run(self: Arc<Self>) {
        while self.call_former_members(MEET_LIMIT).await.is_ok() {
            self.parts.clock.sleep(MEET_EVERY).await;
        }
    }

    /// Members of 0.3.0 do not fence themselves.
    pub(crate) fn warnings(&self) -> Vec<String> {
        let warn = |address| format!("a member of the cluster that this one replaced still runs at {address}; stop it");
        self.answering.lock().iter().map(warn).collect()
    }

    /// What a client keeps of this cluster, for [`Self::expect_not_replaced`]. `None` until the cluster has an id.
    pub(crate) fn token(&self) -> Option<String> {
        let (cluster, record) = (self.parts.members.own().cluster_id, self.record.lock());
        let fields = [cluster.clone(), record.restored_ms.to_string()].into_iter().chain(record.predecessors.clone());

        (!cluster.is_empty()).then(|| fields.collect::<Vec<_>>().join(","))
    }

    /// Fails, with its id, if the cluster that gave out `token` has replaced this one.
    pub(crate) fn expect_not_replaced(&self, token: &str) -> Result<(), String> {
        let mut fields = token.split(',').map(str::to_owned);
        let (Some(cluster), Some(Ok(restored_ms))) = (fields.next(), fields.next().map(|text| text.parse())) else {
            return Ok(());
        };

        let age_ms = self.age_ms(restored_ms);
        let lineage = proto::Lineage { restored_ms, age_ms, predecessors: fields.collect(), ..Default::default() };
        let theirs = proto::Member { cluster_id: cluster, lineage: Some(lineage), ..Default::default() };
        match rule::loss(&self.introduction(), &theirs) {
            Some(_) => Err(theirs.cluster_id),
            None => Ok(()),
        }
    }
}

fn millis(time: Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX)
}

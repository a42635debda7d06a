//! The handle that callers hold.

mod backups;
mod health;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use openraft::async_runtime::WatchReceiver;
use quorate_env::{Env, Scope};
use tokio::sync::watch;

use crate::backup::{Contents, Encryption, Snapshot, Source};
use crate::cluster::membership::MemberError;
use crate::cluster::peer::proto::change_member_request::Change;
use crate::cluster::peer::proto::{AddMember, RemoveMember, ReplaceMember, UpdateMember};
use crate::config::Config;
use crate::disk::Disk;
use crate::error::{CommitError, OpenError, ReadError};
use crate::model::{Consistency, KeyValue, Outcome, Page, Range, Revision, Transaction, WatchRange};
use crate::open::{self, Parts};
use crate::raft::sealed_disks::SealedDisks;
use crate::state::encryption::{ResealError, Sealing};
use crate::state::entry;
use crate::state::mvcc::scan::{self, Scan, Scanned, Visitor};
use crate::state::watch::interest::Interest;
use crate::state::watch::{Facet, Watcher};
use crate::status::{Leadership, MemberId, MemberStatus, MemberTiming, Role, StoreStatus, cluster_id};

/// A replicated, durable, watchable map from byte keys to byte values. Clones share it.
#[derive(Clone)]
pub struct Store(pub(crate) Arc<Parts>);

impl std::fmt::Debug for Store {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Store").field("name", &self.0.config.name).field("head", &self.head()).finish()
    }
}

impl Store {
    /// Recover what the disk has and join the quorum group. A new group needs all of its members to meet; the
    /// call waits for them until `scope` ends.
    pub fn open(config: Config, env: Env, scope: Scope) -> BoxFuture<'static, Result<Self, OpenError>> {
        Box::pin(async move {
            // Boxed: callers would carry its 20 kB on their stacks.
            Ok(Self(Arc::new(Box::pin(open::open(config, env, scope)).await?)))
        })
    }

    /// Apply a transaction once, wherever the leader is. Answered when it is durable on a quorum, applied here,
    /// visible to reads and queued for watchers.
    pub async fn commit(&self, transaction: Transaction) -> Result<Outcome, CommitError> {
        self.expect_quorum().map_err(CommitError::Unavailable)?;
        self.0.committer.commit(&transaction).await
    }

    /// The key's value, and a revision at which it stood so.
    pub async fn get(
        &self,
        key: impl Into<Bytes>,
        consistency: Consistency,
    ) -> Result<(Option<KeyValue>, Revision), ReadError> {
        let key = key.into();
        let at_least = self.confirm(consistency).await?;
        let (found, revision) = self.0.reader.get(key, at_least).await?;
        self.settled(revision).await?;
        Ok((found, revision))
    }

    /// The key's value in this member's state, which after a restart may be older than what it has served. For disaster
    /// recovery, when no quorum can confirm anything.
    pub async fn get_unconfirmed(&self, key: Bytes) -> Result<Option<KeyValue>, ReadError> {
        self.0.reader.peek(key).await
    }

    /// One page of a range.
    pub async fn range(&self, range: Range, consistency: Consistency) -> Result<Page, ReadError> {
        self.confirm(consistency).await?;
        let page = self.0.reader.range(range).await?;
        self.settled(page.revision).await?;
        Ok(page)
    }

    /// Show `visitor` the records of a range until it declines one; gives it back.
    pub async fn scan<V: Visitor>(
        &self,
        range: Scan,
        consistency: Consistency,
        mut visitor: V,
    ) -> Result<(V, Scanned), ReadError> {
        self.confirm(consistency).await?;
        let shown = self.0.reader.view(move |view| scan::scan(view, &range, &mut visitor).map(|far| (visitor, far)));
        let (visitor, scanned) = shown.await?;
        self.settled(scanned.revision).await?;
        Ok((visitor, scanned))
    }

    /// The counters of a key that are not zero, as this member has them.
    pub async fn counters(&self, key: impl Into<Bytes>) -> Result<BTreeMap<String, i64>, ReadError> {
        self.0.reader.counters(key.into()).await
    }

    /// The same for all keys that begin with `prefix`, in one picture, and the revision that the store had in it: keys read at
    /// that revision are of the same picture.
    pub async fn all_counters(
        &self,
        prefix: impl Into<Bytes>,
    ) -> Result<(BTreeMap<Bytes, BTreeMap<String, i64>>, Revision), ReadError> {
        let (found, revision) = self.0.reader.all_counters(prefix.into()).await?;
        self.settled(revision).await?;
        Ok((found, revision))
    }

    /// The whole state as it stands now, for a file.
    pub async fn snapshot(&self) -> Result<Snapshot, ReadError> {
        self.snapshot_of(Contents::All).await
    }

    /// All that was acknowledged before is in it; without a quorum, what this member has.
    pub(crate) async fn snapshot_of(&self, contents: Contents) -> Result<Snapshot, ReadError> {
        let parts = &self.0;
        parts.reader.expect_sound()?;
        if let Err(unconfirmed) = self.confirm(Consistency::Linearizable).await {
            tracing::warn!(%unconfirmed, "the snapshot shows what this member has");
        }
        Snapshot::begin(self.source(), contents, &parts.scope)
    }

    fn source(&self) -> Source {
        let parts = &self.0;
        Source {
            disk: parts.reader.disk(),
            // Until a restarted member is confirmed, its state may lack writes that it served before: they are in its log.
            log: (!*self.confirmed().borrow()).then(|| parts.log.clone()),
            encryption: Encryption::OfCluster(
                parts.sealed.as_ref().map(|disks| disks.seals.clone()),
                parts.random.clone(),
            ),
            is_simulated: matches!(parts.config.disk, Disk::Simulated(_)),
            taken_at_ms: parts.proposer.wall_ms(),
            clock: parts.clock.clone(),
        }
    }

    /// Events strictly after `after`, without gap or duplicate; `after` may lie in the future.
    pub fn watch(&self, range: WatchRange, after: Revision) -> Result<Watcher, ReadError> {
        self.watch_only(range, None, after)
    }

    /// The same, of `only` those records that have a value of a facet before or after the event. Events of others cost a
    /// watcher that keeps up nothing.
    pub fn watch_only(
        &self,
        range: WatchRange,
        only: Option<(Facet, Bytes)>,
        after: Revision,
    ) -> Result<Watcher, ReadError> {
        self.0.reader.expect_sound()?;
        let at = self.compacted();
        if after < at {
            return Err(ReadError::Compacted { at });
        }
        self.0.metrics.watchers.inc();
        Ok(Watcher::new(self.0.hub.clone(), self.0.reader.clone(), Interest { range, only }, after))
    }

    /// Let go of the history up to `revision`; reads at it and watches after it stay possible. Asked of the leader.
    pub fn compact(&self, revision: Revision) -> BoxFuture<'_, Result<(), CommitError>> {
        Box::pin(async move {
            let body = entry::encode_compact(self.0.proposer.wall_ms(), revision);
            Ok(self.0.proposer.propose(body).await.map(drop)?)
        })
    }

    /// Wait until this member has applied `revision`.
    pub async fn wait_for_revision(&self, revision: Revision, timeout: Duration) -> Result<(), ReadError> {
        if self.head() >= revision {
            return Ok(());
        }
        let mut head = self.0.hub.subscribe_head();
        let reached = self.0.clock.timeout(timeout, head.wait_for(|head| *head >= revision)).await;
        match reached {
            Ok(Ok(_)) => Ok(()),
            Ok(Err(_closed)) => Err(closing()),
            Err(_elapsed) => Err(ReadError::Timeout(timeout)),
        }
    }

    /// A read sees what is applied a moment before [`Store::head`] tells of it. It is answered after that, so that whoever
    /// asks next is not led back.
    pub(crate) async fn settled(&self, revision: Revision) -> Result<(), ReadError> {
        self.wait_for_revision(revision, self.0.config.timers.read_deadline).await
    }

    /// The newest revision applied here.
    pub fn head(&self) -> Revision {
        self.0.hub.head()
    }

    /// The oldest revision that can still be read.
    pub fn compacted(&self) -> Revision {
        Revision(self.0.machine.scalars().compacted)
    }

    /// The cluster's feature level, as far as this member has applied it; 0 until the members have first met.
    pub fn feature_level(&self) -> u32 {
        self.0.machine.scalars().feature_level
    }

    /// Lets the buffers of a large state grow to a share of `bytes`, the memory that the process may use. Otherwise they stay
    /// at 28 MiB.
    pub fn limit_memory(&self, bytes: usize) {
        self.0.reader.disk().limit_memory(bytes);
    }

    pub fn status(&self) -> StoreStatus {
        let Parts { config, machine, readiness, .. } = &*self.0;
        let leadership = self.0.leader.now();
        let scalars = machine.scalars().clone();
        StoreStatus {
            member: self.0.id,
            name: config.name.clone(),
            zone: config.zone.clone(),
            cluster_id: scalars.cluster.map(cluster_id),
            // A member that is cut off would name the last one for ever.
            leader: leadership.leader.filter(|_| readiness.has_quorum()),
            term: leadership.term,
            applied_index: machine.applied_index(),
            revision: self.head(),
            compacted: Revision(scalars.compacted),
            members: self.0.group.statuses(),
            ready: self.is_ready(),
            fenced: self.0.fence.reason().map(ToOwned::to_owned),
            sealing: self.0.sealed.as_ref().map(SealedDisks::status),
            feature_level: scalars.feature_level,
        }
    }

    /// Round trips, timers and progress of the members that were heard of lately, this one included.
    pub fn timings(&self) -> BTreeMap<MemberId, MemberTiming> {
        self.live_members().into_iter().filter_map(|member| Some((member.id, MemberTiming::of(&member)?))).collect()
    }

    /// One line for each backup that a live member is configured to make and cannot.
    pub fn backup_warnings(&self) -> Vec<String> {
        let members = [self.0.members.own()].into_iter().chain(self.0.members.alive());
        let warnings = members.flat_map(|member| {
            let problems = [("take snapshots", member.snapshot_problem), ("archive the log", member.archive_problem)];
            let problems = problems.into_iter().filter(|(_, problem)| !problem.is_empty());
            problems.map(move |(what, problem)| format!("member {} cannot {what}: {problem}", member.name))
        });
        let failing = self.backups().into_iter().filter(|(_, report)| !report.problem.is_empty());
        let failing = failing
            .map(|(name, report)| format!("backups of member {name} to {}: {}", report.destination, report.problem));
        warnings.chain(failing).collect()
    }

    /// Seal so from now on; what is stored follows in the background, as [`StoreStatus::sealing`] tells.
    pub fn reseal(&self, sealing: Sealing) -> BoxFuture<'_, Result<(), ResealError>> {
        Box::pin(async move {
            let disks = self.0.sealed.as_ref().ok_or(ResealError::NotSealing)?;
            disks.change(sealing, &self.0.config.data_dir, &self.0.writer).await
        })
    }

    /// Follow who leads.
    pub fn leadership(&self) -> watch::Receiver<Leadership> {
        self.0.leader.subscribe()
    }

    /// Follow whether this member has confirmed its state with the quorum since it started.
    pub fn confirmed(&self) -> watch::Receiver<bool> {
        self.0.readiness.subscribe()
    }

    /// Whether this member may answer: [`StoreStatus::ready`], without the rest of the status.
    pub fn is_ready(&self) -> bool {
        self.0.readiness.is_ready() && !self.0.fence.is_raised()
    }

    /// Hand leadership to the member that is furthest, if this one leads and there is one. Returns whether another
    /// member leads afterwards.
    pub async fn transfer_leadership(&self) -> bool {
        self.0.leader.hand_over(&self.0.group).await
    }

    /// Hand leadership to one member, if this one leads. Returns whether that one leads afterwards.
    pub async fn transfer_leadership_to(&self, to: MemberId) -> bool {
        self.0.leader.hand_over_to(to).await
    }

    /// Have one more member, reached at `address` (`host:port`). It votes once it has caught up, or, as a learner, once it is
    /// promoted; until it comes it changes nothing. Its name may be left to itself.
    pub async fn add_member(&self, name: &str, address: &str, learner: bool) -> Result<MemberId, MemberError> {
        // Never 0, and never that of a founding member but by a chance that no cluster lives to see.
        let id = self.0.random.u64() >> 1 | 1;
        let (name, address) = (name.to_owned(), address.to_owned());
        self.change_member(Change::Add(AddMember { id, name, address, learner })).await.map(|()| id)
    }

    /// Give a learner that has caught up its vote.
    pub async fn promote_member(&self, id: MemberId) -> Result<(), MemberError> {
        self.change_member(Change::Promote(id)).await
    }

    /// Ends [`crate::Config::defers_vote`]. Call it once the process has started: a new voter that exits can cost the quorum.
    pub fn accept_vote(&self) {
        self.0.members.update_own(|own| own.defers_vote = false);
    }

    /// Reach a member elsewhere from now on.
    pub async fn move_member(&self, id: MemberId, address: &str) -> Result<(), MemberError> {
        self.change_member(Change::Update(UpdateMember { id, address: address.to_owned() })).await
    }

    /// Do without a member, for good. Refused where too few of the others live, unless it is forced.
    pub async fn remove_member(&self, id: MemberId, force: bool) -> Result<(), MemberError> {
        self.change_member(Change::Remove(RemoveMember { id, force })).await
    }

    /// Give a member's place to a learner that has caught up, in one step.
    pub async fn replace_member(&self, id: MemberId, by: MemberId) -> Result<(), MemberError> {
        self.change_member(Change::Replace(ReplaceMember { id, by })).await
    }

    async fn change_member(&self, change: Change) -> Result<(), MemberError> {
        self.expect_quorum().map_err(MemberError::Unavailable)?;
        self.0.changer.ask(change, self.0.config.timers.commit_deadline).await
    }

    /// Resolves when this member can take no part any more: the others have removed it, or none of them trusts it. Says why, and
    /// what to do.
    pub async fn dismissed(&self) -> Arc<OpenError> {
        let mut dismissed = self.0.members.subscribe_dismissed();
        let why = dismissed.wait_for(Option::is_some).await.ok().and_then(|why| why.clone());
        match why {
            Some(why) => why,
            // A store that closes was not dismissed.
            None => std::future::pending().await,
        }
    }

    /// The store's metrics, to be gathered with the process's.
    pub fn metrics(&self) -> prometheus::Registry {
        let Parts { leader, machine, raft, readiness, metrics, .. } = &*self.0;
        let (now, leadership) = (&metrics.now, leader.now());
        let number = |number: u64| i64::try_from(number).unwrap_or(i64::MAX);
        now.has_leader.set((leadership.leader.is_some() && readiness.has_quorum()).into());
        now.is_leader.set(leadership.is_self.into());
        let committed = raft.metrics().borrow_watched().cluster_committed.map_or(0, |id| id.index);
        now.committed.set(number(committed));
        now.applied.set(number(machine.applied_index()));
        now.revision.set(number(self.head().0));
        now.cut.set(number(raft.metrics().borrow_watched().purged.map_or(0, |id| id.index)));
        self.update_health_metrics();
        self.0.metrics.registry()
    }

    /// Stop: end watches, flush, release the directory. Call it (after [`Store::transfer_leadership`]) before the
    /// scope is cancelled, and drop all watchers before the directory is opened again.
    pub async fn close(self) {
        self.0.close(true).await;
    }

    /// Stop as a killed process does: nothing is flushed, nothing handed over. For tests.
    pub async fn halt(self) {
        self.0.close(false).await;
    }

    /// Without a quorum nothing that needs one is waited for. The error says who is missed.
    pub(crate) fn expect_quorum(&self) -> Result<(), String> {
        if self.0.readiness.has_quorum() {
            return Ok(());
        }
        let members: Vec<MemberStatus> =
            self.0.group.statuses().into_iter().filter(|member| member.role == Role::Voter).collect();
        let missed: Vec<&str> = members.iter().filter(|m| !m.alive).map(|m| m.name.as_str()).collect();
        let (met, all) = (members.len() - missed.len(), members.len());
        let missed = if missed.is_empty() { "no leader was elected".to_owned() } else { missed.join(", ") };
        Err(format!("no quorum: {met} of {all} members reachable from {}; missed: {missed}", self.0.config.name))
    }

    /// Wait until a read that asks no quorum cannot show less than this member has served before its start.
    async fn caught_up(&self, limit: Duration) -> Result<(), ReadError> {
        self.0.reader.cleared().await?;
        self.0.readiness.regained(limit).await
    }

    /// Wait until a read here is as fresh as asked; returns a revision that it will at least see.
    pub fn confirm(&self, consistency: Consistency) -> BoxFuture<'_, Result<Revision, ReadError>> {
        Box::pin(async move {
            self.0.reader.expect_sound()?;
            let limit = self.0.config.timers.read_deadline;
            match consistency {
                Consistency::Local => self.caught_up(limit).await?,
                Consistency::AtLeast(revision) => {
                    self.caught_up(limit).await?;
                    self.wait_for_revision(revision, limit).await?;
                }
                #[cfg(feature = "seeded-bugs")]
                Consistency::Linearizable if crate::bugs::happens(crate::bugs::Bug::StaleRead) => {}
                // Being ready, it has applied all that it had answered with before its start.
                Consistency::Linearizable if self.is_ready() && self.0.read_indexer.is_alone(self.0.id) => {}
                Consistency::Linearizable => {
                    self.expect_quorum().map_err(ReadError::Unavailable)?;
                    let index = self.0.read_indexer.confirm(&self.0.clock, limit).await?;
                    if self.0.machine.applied_index() < index {
                        let mut applied = self.0.machine.subscribe_applied();
                        let reached = applied.wait_for(|applied| *applied >= index);
                        match self.0.clock.timeout(limit, reached).await {
                            Ok(Ok(_)) => {}
                            Ok(Err(_closed)) => return Err(closing()),
                            Err(_elapsed) => return Err(ReadError::Timeout(limit)),
                        }
                    }
                }
            }
            Ok(self.head())
        })
    }
}

fn closing() -> ReadError {
    ReadError::Unavailable("the store is closing".to_owned())
}

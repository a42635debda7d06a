//! Who leads, and how to reach it.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use openraft::async_runtime::WatchReceiver;
use parking_lot::Mutex;
use quorate_env::Clock;
use tokio::sync::watch;

use crate::cluster::group::Group;
use crate::cluster::membership_check::Admission;
use crate::cluster::peer::link::Link;
use crate::cluster::peer::proto;
use crate::cluster::routes::Routes;
use crate::raft::Raft;
use crate::status::{Leadership, Role};

/// A hand-over of leadership that takes longer has failed, within one rack.
const TRANSFER_LIMIT: Duration = Duration::from_secs(1);

/// Follows the leader and keeps a link to each member that has led. Clones share it.
#[derive(Clone)]
pub(crate) struct LeaderLink {
    raft: Raft,
    leadership: watch::Sender<Leadership>,
    routes: Routes,
    made: Arc<Mutex<BTreeMap<String, Link>>>,
    admission: Arc<Admission>,
    clock: Clock,
}

impl LeaderLink {
    pub(crate) fn new(raft: Raft, routes: Routes, admission: Arc<Admission>, clock: Clock) -> Self {
        Self { raft, leadership: watch::Sender::default(), routes, made: Arc::default(), admission, clock }
    }

    /// What goes with each message to the leader.
    pub(crate) fn cluster_tag(&self) -> u64 {
        self.admission.tag()
    }

    pub(crate) fn clock(&self) -> &Clock {
        &self.clock
    }

    /// A time limit that suffices within one rack, extended by what is measured.
    pub(crate) fn stretch(&self, base: Duration) -> Duration {
        self.routes.links().timing().stretch(base)
    }

    pub(crate) fn subscribe(&self) -> watch::Receiver<Leadership> {
        self.leadership.subscribe()
    }

    pub(crate) fn now(&self) -> Leadership {
        *self.leadership.borrow()
    }

    pub(crate) fn is_self(&self) -> bool {
        self.now().is_self
    }

    /// Publish what the library says; returns whether it changed.
    pub(crate) fn update(&self, new: Leadership) -> bool {
        self.leadership.send_if_modified(|old| std::mem::replace(old, new) != new)
    }

    /// Hand leadership to the member that is furthest, if this one leads and another one could; to one that is avoided only where
    /// there is no other. Returns whether another member leads afterwards.
    pub(crate) fn hand_over<'a>(&'a self, group: &'a Group) -> BoxFuture<'a, bool> {
        self.hand_over_to_one(group, |_member| true)
    }

    /// The same, but never to a member that is avoided, as one with a slow disk is.
    pub(crate) fn hand_over_to_a_quick_disk<'a>(&'a self, group: &'a Group) -> BoxFuture<'a, bool> {
        self.hand_over_to_one(group, |member| !member.avoided)
    }

    fn hand_over_to_one<'a>(&'a self, group: &'a Group, fits: fn(&proto::Member) -> bool) -> BoxFuture<'a, bool> {
        Box::pin(async move {
            let mut changes = self.subscribe();
            if !changes.borrow_and_update().is_self {
                return false;
            }
            // In a quiet group a dead member is as far as any other.
            let voters = group.statuses().into_iter().filter(|member| member.role == Role::Voter && !member.witness);
            let voters: Vec<u64> = voters.map(|member| member.id).collect();
            let can_lead = |member: &proto::Member| !member.disk_full && !member.fenced && fits(member);
            let able =
                group.members.alive().into_iter().filter(|member| can_lead(member) && voters.contains(&member.id));
            let able: BTreeMap<u64, bool> =
                able.map(|member| (member.id, !member.avoided && !member.unready)).collect();
            let progress = self.raft.metrics().borrow_watched().replication.clone().unwrap_or_default();
            let others = progress.into_iter().filter_map(|(id, matched)| Some((*able.get(&id)?, matched, id)));
            let Some((_, _, to)) = others.max() else { return false };
            if self.raft.trigger().transfer_leader(to).await.is_err() {
                return false;
            }
            let moved = changes.wait_for(|now| !now.is_self && now.leader.is_some());
            matches!(self.clock.timeout(self.stretch(TRANSFER_LIMIT), moved).await, Ok(Ok(_)))
        })
    }

    /// The same for one member; returns whether that one leads afterwards.
    pub(crate) fn hand_over_to(&self, to: u64) -> BoxFuture<'_, bool> {
        Box::pin(async move {
            let mut changes = self.subscribe();
            if !changes.borrow_and_update().is_self || self.raft.trigger().transfer_leader(to).await.is_err() {
                return false;
            }
            let moved = changes.wait_for(|now| now.leader == Some(to));
            matches!(self.clock.timeout(self.stretch(TRANSFER_LIMIT), moved).await, Ok(Ok(_)))
        })
    }

    /// The link to a member by its number.
    pub(crate) fn link(&self, id: u64) -> Option<Link> {
        let address = self.routes.address(id)?;
        let mut made = self.made.lock();
        Some(made.entry(address).or_insert_with_key(|address| self.routes.links().to(address)).clone())
    }

    /// The link to the leader, if there is one and it is another member.
    pub(crate) fn to_leader(&self) -> Option<Link> {
        let Leadership { leader, is_self, .. } = self.now();
        if is_self { None } else { self.link(leader?) }
    }

    pub(crate) async fn read_index(&self, limit: Duration) -> Option<u64> {
        let mut link = self.to_leader()?;
        let mut changes = self.subscribe();
        let before = *changes.borrow_and_update();
        let request = proto::ReadIndexRequest { cluster_tag: self.cluster_tag() };
        let answer = tokio::select! {
            answer = link.read_index(request, limit) => answer.ok()?,
            // A leader that fell silent need not be waited for once there is another.
            _changed = changes.wait_for(|now| now.leader != before.leader) => return None,
        };
        let proto::ReadIndexResponse { leader, index } = answer;
        leader.then_some(index)
    }
}

//! What the controllers of pools and reservations pass to the scheduling loop of the same process.
//!
//! The loop answers one question, whom to evict for a pool's claimant, because only it has the view and can hold the room.
//! Otherwise it only steers: the binding's transaction enforces both for a scheduler that has no link, or is behind.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use parking_lot::Mutex;
use tokio::sync::{oneshot, watch};

use crate::pod::{PodInfo, PodKey};
use crate::reservation::Reservation;

pub(crate) type Reservations = BTreeMap<PodKey, Arc<Reservation>>;

/// Which pending pods the quota pools let through.
#[derive(Clone, Debug, Default)]
pub(crate) struct Admission {
    /// The namespaces that are in a pool, each with its name.
    pub(crate) namespaces: BTreeMap<String, String>,
    /// The UIDs of their pods that may be bound.
    pub(crate) pods: BTreeSet<String>,
    /// By UID. A pod without one has no quota to run on, so it must not preempt.
    pub(crate) standing: BTreeMap<String, Standing>,
    /// The UIDs of the pods for which a reclaim holds room.
    pub(crate) promised: BTreeSet<String>,
}

/// What a pod runs on.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Standing {
    Borrowed,
    Share,
    Guarantee,
}

/// A pool's request to make room for a pending pod or gang. Amounts are in the order of the pool's resources.
#[derive(Debug)]
pub(crate) struct Reclaim {
    pub(crate) members: Vec<PodInfo>,
    pub(crate) standing: Standing,
    /// Room is held for it already.
    pub(crate) is_promised: bool,
    /// What the pool lacks for it, once the `leaving` pods have gone.
    pub(crate) deficit: Vec<i64>,
    pub(crate) leaving: BTreeSet<PodKey>,
    /// The least important first.
    pub(crate) loans: Vec<Loan>,
}

/// Bound pods that are evicted together.
#[derive(Debug)]
pub(crate) struct Loan {
    pub(crate) namespace: String,
    pub(crate) priority: i64,
    /// Key, UID and amounts.
    pub(crate) pods: Vec<(PodKey, String, Vec<i64>)>,
    /// These pods, and those of their gang that cannot run without them. None for a pod that leaves alone.
    pub(crate) companions: Option<BTreeSet<PodKey>>,
    /// 0 if the claimant may evict it for being beyond its share, 1 for being beyond its guarantee.
    pub(crate) level: Option<u8>,
}

#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Verdict {
    /// It needs no eviction.
    Fits,
    /// The nodes are held for the members, who fit there once the victims have gone.
    Reserved { nodes: BTreeMap<PodKey, String>, victims: BTreeSet<PodKey> },
    /// Pods that it may not evict stand in its way.
    Blocked,
    /// It would not fit even if the nodes were empty, or its binding would be denied.
    Unfit,
}

/// Taken by the loop that answers.
type Question = Arc<Mutex<Option<(Reclaim, oneshot::Sender<Verdict>)>>>;

/// By claim, the request that each device served in a binding that was refused. Only the allocator knows which alternative a
/// claim gets, and how many devices are all.
pub(crate) type Tried = Arc<Mutex<BTreeMap<PodKey, Vec<String>>>>;

impl Admission {
    /// The pod's pool, if that passes the pod on only for a diagnosis while it reclaims for one of the `promised` pods. The pool's
    /// plan does not count such a pod, so its binding would take the capacity that the evictions free.
    pub(crate) fn reclaims_for_another<'a>(
        &self,
        pod: &PodInfo,
        mut promised: impl Iterator<Item = &'a PodKey>,
    ) -> Option<&str> {
        let pool = self.namespaces.get(pod.namespace())?;
        let is_uncounted = self.pods.contains(&pod.uid) && !self.standing.contains_key(&pod.uid);
        let is_rival = |key: &PodKey| *key != pod.key && self.namespaces.get(&key.0) == Some(pool);
        (is_uncounted && promised.any(is_rival)).then_some(pool)
    }

    /// Whether a pool keeps `victim` from being preempted by `pod`: the victim's replacement would reclaim its place.
    pub(crate) fn shields(&self, victim: &PodInfo, pod: &PodInfo) -> bool {
        let (own, other) = (self.namespaces.get(pod.namespace()), self.namespaces.get(victim.namespace()));
        if own.is_none() || own != other || pod.namespace() == victim.namespace() {
            return false;
        }
        let standing = self.standing.get(&victim.uid);
        standing == Some(&Standing::Guarantee) || standing > self.standing.get(&pod.uid)
    }
}

/// A part is absent until its controller has read the cluster.
#[derive(Clone, Debug, Default)]
pub(crate) struct State {
    pub(crate) admission: Option<Arc<Admission>>,
    pub(crate) reservations: Option<Arc<Reservations>>,
    pub(crate) question: Question,
    pub(crate) tried: Tried,
}

/// Give one clone to [`crate::tenancy::run`] and one to the scheduler.
#[derive(Clone, Debug, Default)]
pub struct Link(watch::Sender<State>);

impl Link {
    pub(crate) fn subscribe(&self) -> watch::Receiver<State> {
        self.0.subscribe()
    }

    pub(crate) fn admit(&self, admission: Admission) {
        self.0.send_modify(|state| state.admission = Some(Arc::new(admission)));
    }

    /// None if the loop has not read the cluster yet.
    pub(crate) async fn ask(&self, request: Reclaim) -> Option<Verdict> {
        let (reply, verdict) = oneshot::channel();
        self.0.send_modify(|state| *state.question.lock() = Some((request, reply)));
        verdict.await.ok()
    }

    pub(crate) fn tried(&self) -> Tried {
        Arc::clone(&self.0.borrow().tried)
    }

    /// Lets the scheduler start on what is known.
    pub(crate) fn open(&self) {
        self.0.send_modify(|state| {
            state.admission.get_or_insert_default();
            state.reservations.get_or_insert_default();
        });
    }

    pub(crate) fn reserve(&self, reservations: Reservations) {
        self.0.send_modify(|state| state.reservations = Some(Arc::new(reservations)));
    }
}

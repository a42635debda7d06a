//! Copies the hub's objects to the member clusters, and merges their status back.
//!
//! Data flows through four groups of modules:
//! 1. [`inputs`] watch and parse the templates on the hub, and what the members already have.
//! 2. [`decisions`] are pure functions from those inputs to the clusters of each object, and to its copy for each.
//! 3. [`writes`] store each decision on the hub, and only then bring the copies in line with it.
//! 4. [`status`] assesses the copies and merges their status. Moves and rollouts wait for it, which closes the loop.
//!
//! One task, the [`planner`], drives that loop and says for each object and member what is wanted. One
//! [`writes::worker`] for each member makes it so, with a queue of its own, so that a slow member delays no other. They
//! share only the member's [`link`] and the planner's inbox. [`rollout`] has the revisions and checks of staged rollouts.
//! [`adopt`], [`explain`] and [`preview`] run in the commands of `quorate federation`.
//!
//! Nothing is stored for a copy. It names its template, its decision and a hash of its content in annotations, so a new
//! leader verifies all copies by listing them. A copy is deleted only when the planner says so, and one that
//! [`inputs::claims`] depend on only after a user's [`deletion`] of its template. After an [`inputs::restore`] nothing is
//! changed unasked.

pub mod adopt;
mod creations;
mod decisions;
pub mod explain;
pub mod inputs;
mod link;
mod planner;
pub mod preview;
pub mod rollout;
pub mod status;
mod writes;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use parking_lot::Mutex;
use quorate_env::{Backoff, Scope};
use serde_json::{Value, json};
use tokio::sync::{Notify, Semaphore, watch};

use self::creations::Creations;
use self::decisions::render;
use self::inputs::deletion::{self, Tombstone};
use self::inputs::kinds::{Kind, ObjectKey};
use self::inputs::restore::Restore;
use self::link::Observed;
use crate::client::{Client, Error, Request, text};
use crate::config::Config;
use crate::members::Registry;
use crate::placement::policy::PolicyName;

/// Set to "true" on every copy.
pub const MANAGED_LABEL: &str = "federation.quorate.io/managed";
/// Also set to "true" on a copy of Endpoints or of an EndpointSlice.
const ENDPOINTS_LABEL: &str = "federation.quorate.io/managed-endpoints";
/// An object on the hub with this label set to "true" is not copied.
pub const LOCAL_LABEL: &str = "federation.quorate.io/local";
const FIELD_MANAGER: &str = "quorate-federation";
/// Each leader writes this ConfigMap to get a revision above those of all earlier leaders.
const TERM_PATH: &str = "/api/v1/namespaces/kube-system/configmaps/quorate-federation-term";
/// Pages of copies that are verified at once. A new leader lists every member, and without a bound the probes would wait
/// behind all those pages, time out, and so make the lists start again.
const PAGES_MAX: usize = 4;
const RETRY_MIN: Duration = Duration::from_millis(50);
const RETRY_MAX: Duration = Duration::from_secs(5);

/// Propagates until the scope is cancelled. `hub` must be fenced by the leader's term.
pub(crate) fn spawn(hub: Client, members: Registry, config: &Config, scope: &Scope) {
    let tasks = scope.clone();
    let Config { autoscaled, fetch, pod_security, .. } = config.clone();
    scope.spawn_lasting_until_cancelled("placement", async move {
        let mut backoff = Backoff::new(RETRY_MIN, RETRY_MAX, hub.env().random.clone());
        let mut planner = loop {
            let pod_security = Arc::clone(&pod_security);
            let loading =
                planner::Planner::load(&hub, &members, autoscaled.clone(), Arc::clone(&fetch), pod_security, &tasks);
            match Box::pin(loading).await {
                Ok(planner) => break planner,
                Err(error) => tracing::warn!(%error, "retrying to load the placement decisions"),
            }
            hub.env().clock.sleep(backoff.next_delay()).await;
        };
        Box::pin(planner.run()).await;
    });
}

/// What has changed in a namespace since its last report. Each includes the ones before it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Changed {
    /// Single copies, whose keys are in [`Dirty::statuses`].
    Copies,
    /// Single templates, whose keys are there too.
    Templates,
    Anything,
}

/// What the planner has to look at again. Each set holds a key once, which bounds it.
#[derive(Debug, Default)]
struct Dirty {
    definitions: bool,
    all_policies: bool,
    all_reports: bool,
    /// The clusters whose claims or copies have been listed.
    claims: BTreeSet<String>,
    tombstones: bool,
    /// A webhook configuration on the hub has changed.
    webhooks: bool,
    policies: BTreeSet<PolicyName>,
    namespaces: BTreeSet<Arc<str>>,
    objects: BTreeSet<ObjectKey>,
    /// The objects that have changed only in these clusters.
    copies: BTreeMap<ObjectKey, BTreeSet<String>>,
    /// By namespace, the clusters whose claims or own objects have changed there.
    sites: BTreeMap<Arc<str>, BTreeSet<String>>,
    /// The objects whose parsing has panicked, each with a reference to it. They are withheld until their next change.
    unreadable: BTreeMap<ObjectKey, Value>,
    statuses: BTreeSet<ObjectKey>,
    /// The namespaces in which anything may have changed.
    reports: BTreeSet<Arc<str>>,
    /// The namespaces in which single objects have changed.
    partial_reports: BTreeMap<Arc<str>, Changed>,
    policy_statuses: BTreeSet<PolicyName>,
    /// A cluster's health, labels or taints have changed.
    fleet: bool,
    /// The clusters that have other labels or another region, or were lost, paused or resumed. Nothing else of a Cluster is in a target.
    clusters: BTreeSet<String>,
}

impl Dirty {
    /// Whether nothing here can change what a member should have.
    fn is_planned(&self) -> bool {
        !self.all_policies
            && self.policies.is_empty()
            && self.namespaces.is_empty()
            && self.objects.is_empty()
            && self.copies.is_empty()
            && self.sites.is_empty()
    }

    fn copy(&mut self, key: &ObjectKey, cluster: &str) {
        if !self.objects.contains(key) {
            self.copies.entry(key.clone()).or_default().insert(cluster.to_owned());
        }
    }

    fn report(&mut self, namespace: &Arc<str>, changed: Changed) {
        let known = self.partial_reports.entry(Arc::clone(namespace)).or_insert(changed);
        *known = changed.max(*known);
    }

    fn site(&mut self, namespace: &Arc<str>, cluster: &str) {
        self.sites.entry(Arc::clone(namespace)).or_default().insert(cluster.to_owned());
    }
}

type Catalog = BTreeMap<Arc<str>, Arc<Kind>>;

/// What the planner and all workers share.
#[derive(Debug)]
struct Hub {
    rest: Client,
    /// The UID of the hub's `kube-system` namespace.
    id: String,
    /// The hub's revision when this leader started. Every write to a copy carries it.
    revision: u64,
    /// The highest revision on a copy that this leader may overwrite.
    confirmed: AtomicU64,
    /// The newest revision of the hub that this leader has seen.
    latest: AtomicU64,
    creations: Creations,
    restore: Mutex<Restore>,
    /// By the template's UID.
    tombstones: Mutex<BTreeMap<String, Tombstone>>,
    /// The kinds whose templates have been listed. Only for those does a missing template mean a deleted one.
    catalog: watch::Sender<Arc<Catalog>>,
    /// See [`PAGES_MAX`].
    pace: Arc<Semaphore>,
    /// Most clusters get the same copy, and then share one target.
    last_target: Mutex<Weak<render::Target>>,
    inbox: Mutex<Dirty>,
    wake: Notify,
}

impl Hub {
    async fn new(rest: &Client) -> Result<Self, Error> {
        let system = rest.request(&Request::get(crate::cluster::IDENTITY_PATH)).await?;
        let (revision, term) = Self::write_term(rest).await?;
        let (restore, tombstones) = (Restore::load(rest, revision).await?, Tombstone::load(rest).await?);
        Ok(Self {
            rest: rest.clone(),
            id: text(&system, "/metadata/uid").to_owned(),
            revision,
            confirmed: AtomicU64::new(revision),
            latest: AtomicU64::new(revision),
            creations: Creations::inherit(rest, &term),
            restore: Mutex::new(restore),
            tombstones: Mutex::new(tombstones.into_iter().collect()),
            catalog: watch::Sender::default(),
            pace: Arc::new(Semaphore::new(PAGES_MAX)),
            last_target: Mutex::default(),
            inbox: Mutex::default(),
            wake: Notify::new(),
        })
    }

    /// Returns the revision of the write, and the ConfigMap.
    async fn write_term(rest: &Client) -> Result<(u64, Value), Error> {
        let term = json!({
            "apiVersion": "v1", "kind": "ConfigMap", "metadata": { "name": "quorate-federation-term" },
            "data": { "nonce": rest.env().random.u64().to_string() },
        });
        let written = rest.apply(TERM_PATH, FIELD_MANAGER, &term).await?;
        Ok((text(&written, "/metadata/resourceVersion").parse().unwrap_or_default(), written))
    }

    /// A copy with a later revision was written by a newer leader, or before the hub's disks were put back. A fenced
    /// write tells the two apart: it fails for a deposed leader.
    async fn may_overwrite(&self, copy: &Observed) -> Result<(), Error> {
        let seen = copy.marks.seen_revision;
        let known = self.latest.load(Ordering::Relaxed).max(self.restore.lock().accepted);
        if copy.hub_revision > self.confirmed.load(Ordering::Relaxed) || seen > known {
            let (present, _) = Self::write_term(&self.rest).await?;
            if seen > present || copy.hub_revision > self.revision {
                self.restore.lock().notice(seen);
            }
            self.confirmed.fetch_max(copy.hub_revision, Ordering::Relaxed);
            self.latest.fetch_max(present, Ordering::Relaxed);
        }
        Ok(())
    }

    /// How a user deleted the template with this UID, if one did.
    fn deletion_of(&self, uid: &str) -> Option<deletion::Options> {
        self.tombstones.lock().get(uid).map(|tombstone| tombstone.options)
    }

    fn share(&self, target: render::Target) -> Arc<render::Target> {
        let mut last = self.last_target.lock();
        last.upgrade().filter(|last| **last == target).unwrap_or_else(|| {
            let target = Arc::new(target);
            *last = Arc::downgrade(&target);
            target
        })
    }

    fn mark(&self, change: impl FnOnce(&mut Dirty)) {
        change(&mut self.inbox.lock());
        self.wake.notify_one();
    }
}

//! What a run records: each store's log, what clients saw, what the runtimes ran, and the faults.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::{self, Write};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::Arc;
use std::time::Duration;

use serde_json::Value;

use crate::object::is_deleting;
use crate::plan::FaultKind;

/// Simulated time since the run began.
pub(crate) type Time = Duration;

pub(crate) const CLAIMS: &str = "core/persistentvolumeclaims";
pub(crate) const CLUSTERS: &str = "federation.quorate.io/clusters";
pub(crate) const CONFIG_MAPS: &str = "core/configmaps";
pub(crate) const DATABASES: &str = "example.com/databases";
pub(crate) const DECISIONS: &str = "federation.quorate.io/placementdecisions";
pub(crate) const DEPLOYMENTS: &str = "apps/deployments";
pub(crate) const DEVICE_CLAIMS: &str = "resource.k8s.io/resourceclaims";
pub(crate) const JOBS: &str = "batch/jobs";
pub(crate) const LEASES: &str = "coordination.k8s.io/leases";
pub(crate) const NAMESPACES: &str = "core/namespaces";
pub(crate) const NODES: &str = "core/nodes";
pub(crate) const PLACEMENTS: &str = "federation.quorate.io/placements";
pub(crate) const PODS: &str = "core/pods";
pub(crate) const QUOTAS: &str = "core/resourcequotas";
pub(crate) const REPLICA_SETS: &str = "apps/replicasets";
pub(crate) const STATEFUL_SETS: &str = "apps/statefulsets";
pub(crate) const VOLUMES: &str = "core/persistentvolumes";
/// The ConfigMap in which a restored hub lists what it would change.
pub(crate) const RESTORE_REPORT: &str = "kube-system/quorate-federation-restore";
/// The name of the cluster that is a federation hub.
pub(crate) const HUB: &str = "hub";

/// Everything that one run has recorded.
#[derive(Debug, Default)]
pub struct History {
    pub(crate) clusters: BTreeMap<&'static str, Cluster>,
    /// By container id.
    pub(crate) containers: BTreeMap<String, Container>,
    pub(crate) faults: Vec<Fault>,
    pub(crate) write_probes: Vec<WriteProbe>,
    /// By node: the samples at which its agent was stopped, or cut off from most members of its cluster.
    pub(crate) outages: BTreeMap<String, Vec<Time>>,
    /// What users of [`crate::Workload::Claims`] have asked to delete.
    pub(crate) deletions: Vec<Deletion>,
    pub(crate) restore: Option<Restore>,
    /// Processes that failed by themselves, and steps of the workload that were refused.
    pub(crate) failures: Vec<String>,
    pub(crate) ended: Time,
}

/// The writes through one member while another had a partial fault.
#[derive(Debug)]
pub(crate) struct WriteProbe {
    /// That fault's number.
    pub(crate) fault: usize,
    pub(crate) member: String,
    pub(crate) from: Time,
    pub(crate) until: Time,
    pub(crate) acknowledged: Vec<Time>,
}

#[derive(Debug, Hash)]
pub(crate) struct Deletion {
    pub(crate) uid: String,
    pub(crate) sent: Time,
    /// False for `--cascade=orphan`.
    pub(crate) cascades: bool,
}

/// A restore of the hub. From then on `History::clusters` has the new hub, whose log begins with the backup's objects.
#[derive(Debug, Default)]
pub(crate) struct Restore {
    pub(crate) lost: Cluster,
    pub(crate) backed_up: Time,
    pub(crate) at: Time,
    /// When the administrator first sent the confirmation.
    pub(crate) confirmed: Option<Time>,
}

#[derive(Debug, Default)]
pub(crate) struct Cluster {
    /// Every committed change of an object other than an Event, read from the store below the API server.
    pub(crate) log: Vec<Change>,
    /// The revision through which the log is complete, and the objects at it.
    pub(crate) head: u64,
    pub(crate) state: State,
    pub(crate) lists: Vec<List>,
    pub(crate) watches: Vec<Watch>,
    pub(crate) operations: Vec<Operation>,
    /// The answers to the nodes' Lease renewals.
    pub(crate) renewals: Vec<Value>,
}

#[derive(Clone, Debug)]
pub(crate) struct Change {
    pub(crate) revision: u64,
    pub(crate) at: Time,
    /// `GROUP/PLURAL`, with `core` for the group without a name.
    pub(crate) resource: String,
    pub(crate) key: String,
    pub(crate) old: Option<Arc<Value>>,
    pub(crate) new: Option<Arc<Value>>,
}

/// The objects at one revision, by resource and key.
#[derive(Debug, Default)]
pub(crate) struct State(BTreeMap<String, BTreeMap<String, Arc<Value>>>);

/// The collection that a client lists and watches.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct Source {
    pub(crate) client: String,
    pub(crate) resource: String,
    pub(crate) namespace: String,
    pub(crate) labels: String,
    pub(crate) fields: String,
}

#[derive(Debug, Hash)]
pub(crate) struct List {
    pub(crate) source: Source,
    /// What was committed when the request was sent.
    pub(crate) committed: u64,
    pub(crate) revision: u64,
    /// Revisions by key; `None` for one page of several.
    pub(crate) items: Option<BTreeMap<String, u64>>,
}

/// One connection of a watch.
#[derive(Debug, Hash)]
pub(crate) struct Watch {
    pub(crate) source: Source,
    pub(crate) from: u64,
    pub(crate) events: Vec<Event>,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Event {
    pub(crate) kind: EventKind,
    pub(crate) key: String,
    pub(crate) revision: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum EventKind {
    Added,
    Modified,
    Deleted,
    Bookmark,
}

/// A read or write of a ConfigMap that serves as a register. No two writes have the same value.
#[derive(Debug, Hash)]
pub(crate) struct Operation {
    pub(crate) key: String,
    pub(crate) invoked: Time,
    pub(crate) returned: Time,
    pub(crate) writes: Option<String>,
    /// The revision that a conditional write may replace.
    pub(crate) precondition: Option<u64>,
    pub(crate) outcome: Outcome,
}

#[derive(Debug, PartialEq, Eq, Hash)]
pub(crate) enum Outcome {
    Answered { revision: u64, value: String },
    Conflict,
    Unknown,
}

/// A container that a runtime has started. It ran at least from `from` to `until`.
#[derive(Clone, Debug, Default, Hash)]
pub(crate) struct Container {
    pub(crate) cluster: &'static str,
    pub(crate) node: String,
    /// `NAMESPACE/NAME`.
    pub(crate) pod: String,
    pub(crate) uid: String,
    pub(crate) from: Time,
    pub(crate) until: Time,
    pub(crate) is_running: bool,
    pub(crate) has_succeeded: bool,
}

#[derive(Debug, Hash)]
pub(crate) struct Fault {
    pub(crate) number: usize,
    pub(crate) kind: FaultKind,
    pub(crate) from: Time,
    pub(crate) until: Time,
    /// What shows that it took effect.
    pub(crate) evidence: Option<String>,
}

impl State {
    pub(crate) fn all(&self, resource: &str) -> impl Iterator<Item = &Value> + use<'_> {
        self.0.get(resource).into_iter().flat_map(|objects| objects.values().map(Arc::as_ref))
    }

    pub(crate) fn get(&self, resource: &str, key: &str) -> Option<&Value> {
        self.0.get(resource)?.get(key).map(Arc::as_ref)
    }

    /// Each object with its resource.
    pub(crate) fn everything(&self) -> impl Iterator<Item = (&str, &Value)> {
        self.0.iter().flat_map(|(resource, objects)| objects.values().map(|object| (resource.as_str(), &**object)))
    }

    /// Returns the object that the key had.
    fn set(&mut self, resource: &str, key: &str, object: Option<Arc<Value>>) -> Option<Arc<Value>> {
        let objects = self.0.entry(resource.to_owned()).or_default();
        match object {
            Some(object) => objects.insert(key.to_owned(), object),
            None => objects.remove(key),
        }
    }
}

impl Change {
    /// The object, if this creates one of `resource`.
    pub(crate) fn created(&self, resource: &str) -> Option<&Value> {
        self.new.as_deref().filter(|_| self.old.is_none() && self.resource == resource)
    }

    /// The object as it was, if this removes it or sets its deletion timestamp, and it had none.
    pub(crate) fn deleted(&self) -> Option<&Value> {
        self.old.as_deref().filter(|old| !is_deleting(old) && self.new.as_deref().is_none_or(is_deleting))
    }
}

impl Cluster {
    pub(crate) fn append(&mut self, revision: u64, at: Time, resource: &str, key: &str, new: Option<Value>) {
        let new = new.map(Arc::new);
        let old = self.state.set(resource, key, new.clone());
        self.log.push(Change { revision, at, resource: resource.to_owned(), key: key.to_owned(), old, new });
        self.head = revision;
    }

    /// What a restore of a backup at `revision` must give, if it moves all revisions on by `bump`.
    pub(crate) fn restored(&self, revision: u64, bump: u64, at: Time) -> Self {
        let saved = self.log.iter().take_while(|change| change.revision <= revision);
        let last: BTreeMap<_, _> = saved.map(|change| ((&change.resource, &change.key), change)).collect();
        let by_revision: BTreeSet<_> = last.iter().map(|(name, change)| (change.revision, name)).collect();
        let mut restored = Self::default();
        for (revision, name @ (resource, key)) in by_revision {
            if let Some(object) = last[name].new.as_deref() {
                restored.append(revision + bump, at, resource, key, Some(object.clone()));
            }
        }
        Self { head: revision + bump, ..restored }
    }

    /// Visits each change with the state that it leaves.
    pub(crate) fn replay(&self, visit: &mut dyn FnMut(&Change, &State)) {
        let mut state = State::default();
        for change in &self.log {
            state.set(&change.resource, &change.key, change.new.clone());
            visit(change, &state);
        }
    }

    pub(crate) fn changes_of<'a>(&'a self, resource: &'a str) -> impl Iterator<Item = &'a Change> {
        self.log.iter().filter(move |change| change.resource == resource)
    }
}

impl Container {
    pub(crate) fn overlaps(&self, other: &Self) -> bool {
        self.from < other.until && other.from < self.until
    }
}

impl History {
    /// Every cluster, after the hub that a restore has replaced.
    pub(crate) fn all_clusters(&self) -> impl Iterator<Item = (&'static str, &Cluster)> {
        let lost = self.restore.iter().map(|restore| (HUB, &restore.lost));
        lost.chain(self.clusters.iter().map(|(name, cluster)| (*name, cluster)))
    }

    pub(crate) fn member_clusters(&self) -> impl Iterator<Item = (&'static str, &Cluster)> {
        self.all_clusters().filter(|(name, _)| *name != HUB)
    }

    /// In the order of time, across a restore.
    pub(crate) fn hub_changes(&self) -> impl Iterator<Item = &Change> {
        self.all_clusters().filter(|(name, _)| *name == HUB).flat_map(|(_, hub)| &hub.log)
    }

    /// How many faults of each kind took effect.
    pub fn hits(&self) -> BTreeMap<FaultKind, usize> {
        let mut hits = BTreeMap::new();
        for fault in self.faults.iter().filter(|fault| fault.evidence.is_some()) {
            *hits.entry(fault.kind).or_default() += 1;
        }
        hits
    }

    /// How much was recorded, in one line.
    pub fn summary(&self) -> String {
        let sum = |count: fn(&Cluster) -> usize| self.all_clusters().map(|(_, it)| count(it)).sum::<usize>();
        format!(
            "{} s, {} changes, {} reads and writes, {} watch events, {} containers, {} faults",
            self.ended.as_secs(),
            sum(|cluster| cluster.log.len()),
            sum(|cluster| cluster.lists.len() + cluster.operations.len()),
            sum(|cluster| cluster.watches.iter().map(|watch| watch.events.len()).sum()),
            self.containers.len(),
            self.faults.len()
        )
    }

    pub(crate) fn trace(&self, of_messages: u64) -> u64 {
        let mut hasher = DefaultHasher::new();
        (of_messages, &self.containers, &self.faults, &self.outages, &self.deletions).hash(&mut hasher);
        for (_, cluster) in self.all_clusters() {
            (&cluster.lists, &cluster.watches, &cluster.operations).hash(&mut hasher);
            for change in &cluster.log {
                (change.revision, change.at, &change.resource, &change.key).hash(&mut hasher);
            }
        }
        hasher.finish()
    }
}

/// Faults, containers and changes in the order of time, one a line.
impl fmt::Display for History {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut lines: Vec<(Time, String)> = Vec::new();
        for Fault { number, kind, from, until, evidence } in &self.faults {
            let evidence = evidence.as_deref().unwrap_or("no effect");
            lines.push((*from, format!("fault {number} {kind:?} until {until:.3?}: {evidence}")));
        }
        for Container { node, pod, uid, from, until, .. } in self.containers.values() {
            lines.push((*from, format!("container of {pod} ({uid}) on {node} until {until:.3?}")));
        }
        for (name, cluster) in self.all_clusters() {
            for change in &cluster.log {
                let mut line = format!("{name} {} {} {} ", change.revision, change.resource, change.key);
                match &change.new {
                    Some(object) => write!(line, "{object}")?,
                    None => line.push_str("deleted"),
                }
                lines.push((change.at, line));
            }
        }
        lines.sort_by_key(|(at, _)| *at);
        lines.iter().try_for_each(|(at, line)| writeln!(f, "{:.3} {line}", at.as_secs_f64()))
    }
}

//! Which pods a rule can reach, and the version counters of those pods.
//!
//! An anchor is a 16-bit hash of a namespace and a label that every pod selected by a rule must have; either may be a
//! wildcard. A collision costs a validation that was not needed, and never skips one. The watched anchors are one stored key,
//! which every write that places, relabels or removes a bound pod compares: no such write can miss a rule that came before it.
//!
//! Stored form, from feature level 7: `format u8 · built u8 · anchors u16…`, big-endian. The hash is part of the format.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::FutureExt;
use parking_lot::Mutex;
use quorate_api::selector::{LabelSelector, Operator};
use quorate_api::status::Status;
use quorate_apiserver_storage::{Home, Storage, key, read_status};
use quorate_raft_store::{Compare, Consistency, Delta, Op, Outcome, Revision, Transaction, WatchRange, Watcher};

use super::mirror::each_stored;
use super::rules::{Footprint, mentions};

pub(super) type Anchor = u16;

const FORMAT: u8 = 1;
const WILDCARD: &str = "*";
/// Rules of one pod that need more anchors get the one that reaches every pod.
const MAX_ANCHORS_OF_POD: usize = 32;
/// Each lost race for the stored key is another member's success.
const UPDATE_ATTEMPTS: u32 = 64;
const RETIRE_PERIOD: Duration = Duration::from_mins(5);
/// Keeps the transaction small; the next period takes more.
const RETIRED_AT_ONCE: usize = 512;

/// FNV-1a, folded.
fn anchor(namespace: &str, (key, value): (&str, &str)) -> Anchor {
    let bytes = [namespace, "/", key, "=", value].into_iter().flat_map(str::bytes);
    let hash = bytes.fold(0x811c_9dc5_u32, |hash, byte| (hash ^ u32::from(byte)).wrapping_mul(0x0100_0193));
    let [first, second, third, fourth] = hash.to_be_bytes();
    Anchor::from_be_bytes([first ^ third, second ^ fourth])
}

/// Anchors of which every selected pod has at least one. `namespaces` is absent for a rule that may reach any namespace.
pub(super) fn of_selector(namespaces: Option<&[String]>, selector: &LabelSelector) -> BTreeSet<Anchor> {
    if selector.is_nothing() {
        return BTreeSet::new();
    }
    let positive =
        selector.requirements().iter().filter(|own| matches!(own.operator(), Operator::In | Operator::Equals));
    let labels: Vec<(&str, &str)> = match positive.min_by_key(|own| own.values().len()) {
        Some(own) if own.values().len() <= MAX_ANCHORS_OF_POD => {
            own.values().iter().map(|value| (own.key(), value.as_str())).collect()
        }
        _ => vec![(WILDCARD, WILDCARD)],
    };
    let namespaces: Vec<&str> = match namespaces {
        Some(named) if named.len() <= MAX_ANCHORS_OF_POD => named.iter().map(String::as_str).collect(),
        _ => vec![WILDCARD],
    };
    namespaces.iter().flat_map(|namespace| labels.iter().map(move |label| anchor(namespace, *label))).collect()
}

pub(super) fn bounded(anchors: BTreeSet<Anchor>) -> BTreeSet<Anchor> {
    if anchors.len() > MAX_ANCHORS_OF_POD { [anchor(WILDCARD, (WILDCARD, WILDCARD))].into() } else { anchors }
}

/// A counter of the store that only grows, by one with each change of its subject.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Counter {
    /// A pod with the anchor, or with anti-affinity against it, was placed or relabelled.
    Arrivals(Anchor),
    /// A pod with the anchor stopped counting for spread.
    Departures(Anchor),
    /// Also a node that comes or goes.
    NodeLabels,
    NodeTaints,
    NamespaceLabels,
}

impl Counter {
    pub(super) fn key(self) -> Bytes {
        match self {
            Self::Arrivals(anchor) | Self::Departures(anchor) => {
                key::internal("guards", &format!("anchor/{anchor:04x}"))
            }
            Self::NodeLabels | Self::NodeTaints | Self::NamespaceLabels => key::internal("guards", "topology"),
        }
    }

    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Arrivals(_) => "arrivals",
            Self::Departures(_) => "departures",
            Self::NodeLabels => "node-labels",
            Self::NodeTaints => "node-taints",
            Self::NamespaceLabels => "namespace-labels",
        }
    }

    fn add(self, by: i64, max: Option<i64>) -> Op {
        Op::Add { key: self.key(), deltas: vec![Delta { name: self.name().to_owned(), by, min: None, max }] }
    }

    pub(super) fn increment(self) -> Op {
        self.add(1, None)
    }

    /// Fails its transaction if the counter has grown beyond `seen`.
    pub(super) fn unchanged(self, seen: i64) -> Op {
        self.add(0, Some(seen))
    }
}

/// The watched anchors at one revision.
#[derive(Clone, Debug, Default)]
pub(super) struct Anchors {
    /// Zero while the key is absent.
    revision: Revision,
    /// Whether the anchors of the pods that were bound before the key was created are in it.
    built: bool,
    set: BTreeSet<Anchor>,
}

fn stored_key() -> Bytes {
    key::internal("guards", "anchors")
}

impl Anchors {
    fn decode(value: &[u8], revision: Revision) -> Result<Self, Status> {
        match value {
            [FORMAT, built, anchors @ ..] if anchors.len().is_multiple_of(2) => {
                let set = anchors.chunks(2).map(|pair| Anchor::from_be_bytes([pair[0], pair[1]])).collect();
                Ok(Self { revision, built: *built != 0, set })
            }
            _ => Err(Status::internal("the state of the binding guards has an unknown format; restore a backup")),
        }
    }

    /// Stores `self` in the place of the state that it was derived from.
    fn replacement(&self) -> Transaction {
        let anchors = self.set.iter().flat_map(|anchor| anchor.to_be_bytes());
        let value: Vec<u8> = [FORMAT, u8::from(self.built)].into_iter().chain(anchors).collect();
        let then = vec![Op::Put { key: stored_key(), value: value.into(), ttl: None }];
        Transaction { compares: vec![self.compare()], then, ..Transaction::default() }
    }

    pub(super) fn compare(&self) -> Compare {
        Compare::ModRevision { key: stored_key(), revision: self.revision }
    }

    pub(super) fn exists(&self) -> bool {
        self.revision != Revision(0)
    }

    pub(super) fn is_empty(&self) -> bool {
        self.set.is_empty()
    }

    /// The watched anchors that a pod has.
    pub(super) fn reaching<'a>(
        &self,
        namespace: &str,
        labels: impl Iterator<Item = (&'a str, &'a str)>,
    ) -> Vec<Anchor> {
        if self.is_empty() {
            return Vec::new();
        }
        let labels = labels.chain([(WILDCARD, WILDCARD)]);
        let own = labels.flat_map(|label| [anchor(namespace, label), anchor(WILDCARD, label)]);
        own.filter(|anchor| self.set.contains(anchor)).collect()
    }
}

/// This member's copy of the stored key, and the ways to change it.
#[derive(Debug)]
pub(crate) struct Watched {
    storage: Storage,
    /// The watcher's events are never taken, so it is at the head only while the key is unchanged.
    last: Mutex<Option<(Arc<Anchors>, Watcher)>>,
    updating: tokio::sync::Mutex<()>,
}

impl Watched {
    pub(super) fn new(storage: Storage) -> Self {
        Self { storage, last: Mutex::default(), updating: tokio::sync::Mutex::default() }
    }

    /// Never behind a write that this member has answered.
    pub(super) async fn current(&self) -> Result<Arc<Anchors>, Status> {
        let known = self.last.lock().as_ref().filter(|last| last.1.is_at_head()).map(|last| Arc::clone(&last.0));
        match known {
            Some(known) => Ok(known),
            None => Box::pin(self.read()).await,
        }
    }

    async fn read(&self) -> Result<Arc<Anchors>, Status> {
        let (found, revision) =
            self.storage.store().get(stored_key(), Consistency::Local).await.map_err(read_status)?;
        let anchors = found.map(|found| Anchors::decode(&found.value, found.mod_revision)).transpose()?;
        let anchors = Arc::new(anchors.unwrap_or_default());
        if let Ok(mut changes) = self.storage.watch(WatchRange::key(stored_key()), revision)
            && changes.next().now_or_never().is_none()
        {
            *self.last.lock() = Some((Arc::clone(&anchors), changes));
        }
        Ok(anchors)
    }

    /// The state once `wanted` are watched.
    pub(super) async fn with(&self, wanted: &BTreeSet<Anchor>) -> Result<Arc<Anchors>, Status> {
        let anchors = self.current().await?;
        if wanted.is_subset(&anchors.set) { Ok(anchors) } else { Box::pin(self.update(wanted, false)).await }
    }

    /// The same, once it has also been built from the stored pods.
    pub(super) async fn built_with(&self, wanted: &BTreeSet<Anchor>) -> Result<Arc<Anchors>, Status> {
        let anchors = self.current().await?;
        if anchors.built && wanted.is_subset(&anchors.set) {
            Ok(anchors)
        } else {
            Box::pin(self.update(wanted, true)).await
        }
    }

    async fn update(&self, wanted: &BTreeSet<Anchor>, must_be_built: bool) -> Result<Arc<Anchors>, Status> {
        let _alone = self.updating.lock().await;
        let mut of_stored_pods = None;
        for _ in 0..UPDATE_ATTEMPTS {
            let seen = self.current().await?;
            if (seen.built || !must_be_built) && wanted.is_subset(&seen.set) {
                return Ok(seen);
            }
            let mut next = Anchors::clone(&seen);
            next.set.extend(wanted);
            // The key is created first. From then on pods add their own anchors, so a scan after that misses none.
            if must_be_built && !seen.built && seen.exists() {
                if of_stored_pods.is_none() {
                    of_stored_pods = Some(held(&self.storage).await?);
                }
                next.set.extend(of_stored_pods.iter().flatten());
                next.built = true;
            }
            self.storage.commit(next.replacement()).await?;
        }
        Err(Status::too_many_requests("the state of the binding guards is changing too often; try again", 1))
    }

    /// Stops watching the anchors that no placed pod holds. A binding that needs one again adds it again.
    async fn retire(&self) -> Result<(), Status> {
        let seen = self.current().await?;
        if !seen.built || seen.is_empty() {
            return Ok(());
        }
        // Read before the pods: one that is placed after their scan has incremented a counter.
        let (counters, _revision) =
            self.storage.store().all_counters(key::internal("guards", "anchor/")).await.map_err(read_status)?;
        let held = held(&self.storage).await?;
        let (mut next, mut resets) = (Anchors::clone(&seen), Vec::new());
        for anchor in seen.set.difference(&held).take(RETIRED_AT_ONCE) {
            next.set.remove(anchor);
            for counter in [Counter::Arrivals(*anchor), Counter::Departures(*anchor)] {
                let value = counters.get(&counter.key()).and_then(|own| own.get(counter.name())).copied().unwrap_or(0);
                resets.extend([counter.unchanged(value), counter.add(-value, None)]);
            }
        }
        if !resets.is_empty() {
            let mut transaction = next.replacement();
            transaction.then.extend(resets);
            if !matches!(self.storage.commit(transaction).await?, Outcome::Committed { .. }) {
                tracing::debug!("anchors of the binding guards are in use, and are retired later");
            }
        }
        Ok(())
    }
}

/// The anchors of the anti-affinity of all placed pods.
async fn held(storage: &Storage) -> Result<BTreeSet<Anchor>, Status> {
    let mut held = BTreeSet::new();
    each_stored(storage, &Home::new("", "pods"), |pod| {
        if mentions(pod, "\"podAntiAffinity\"") {
            held.extend(Footprint::stored(pod)?.iter().flat_map(Footprint::held_anchors));
        }
        Ok(())
    })
    .await?;
    Ok(held)
}

/// For the leader. Runs until it is dropped.
pub(crate) async fn keep(guards: &super::BindingGuards, clock: &quorate_env::Clock) {
    loop {
        clock.sleep(RETIRE_PERIOD).await;
        if let Err(status) = guards.watched().retire().await {
            tracing::warn!(%status, "unused anchors of the binding guards were not retired");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_selected_pod_is_reached() {
        let named = ["a".to_owned(), "b".to_owned()];
        for namespaces in [Some(&named[..]), None] {
            for text in ["app=web", "app in (db,web),tier=1", "app", "app!=db", ""] {
                let set = of_selector(namespaces, &LabelSelector::parse(text).unwrap());
                let anchors = Anchors { set, ..Anchors::default() };
                assert!(!anchors.reaching("b", [("app", "web"), ("tier", "1")].into_iter()).is_empty(), "{text}");
            }
        }
        let set = of_selector(Some(&named), &LabelSelector::parse("app=web").unwrap());
        let anchors = Anchors { set, ..Anchors::default() };
        assert!(anchors.reaching("c", [("app", "web")].into_iter()).is_empty());
        assert!(anchors.reaching("a", [("app", "db")].into_iter()).is_empty());
    }

    #[test]
    fn the_stored_form_is_fixed() {
        let set = BTreeSet::from([anchor("a", ("app", "web"))]);
        let stored = Anchors { revision: Revision(3), built: true, set: set.clone() }.replacement();
        let value = Bytes::from_static(&[1, 1, 0xdc, 0x62]);
        assert_eq!(Anchors::decode(&value, Revision(4)).unwrap().set, set);
        assert_eq!(stored.then, [Op::Put { key: "local/-/guards/anchors".into(), value, ttl: None }]);
        assert_eq!(Anchors::decode(&[2, 1], Revision(4)).unwrap_err().code, 500);
    }
}

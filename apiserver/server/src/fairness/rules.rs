//! The stored FlowSchemas and PriorityLevelConfigurations, and the classes and limits that they come to.

use std::collections::BTreeMap;
use std::num::NonZero;
use std::sync::{Arc, OnceLock};

use http::{HeaderMap, HeaderName, HeaderValue};
use parking_lot::RwLock;
use quorate_apiserver_pki::attributes::Attributes;
use quorate_apiserver_pki::identity::Identity;
use quorate_apiserver_registry::flow_control::defaults::{self, CATCH_ALL, GROUP};
use quorate_apiserver_storage::reflector::{Reflector, Source, View};
use quorate_apiserver_storage::{Home, Stored};
use quorate_raft_store::WatchRange;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::Value;
use tokio::sync::{Notify, Semaphore};

use super::cost;
use super::dispatcher::Limits;
use super::metrics::{ClassMetrics, Families};
use super::schema::{Distinguisher, SchemaSpec};

/// Requests that may wait in one level, whatever its configuration says.
const MAX_QUEUED: usize = 8192;
const HEARTBEAT_LEVELS: [&str; 2] = ["leader-election", "node-high"];
const UID_HEADERS: [HeaderName; 2] = [
    HeaderName::from_static("x-kubernetes-pf-flowschema-uid"),
    HeaderName::from_static("x-kubernetes-pf-prioritylevel-uid"),
];

#[derive(Clone, Debug, Deserialize)]
struct Configured<S> {
    metadata: Metadata,
    spec: S,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
struct Metadata {
    name: String,
    uid: String,
}

#[derive(Clone, Copy, Debug, Default, Deserialize)]
#[serde(default)]
struct LevelSpec {
    limited: Option<Share>,
    exempt: Share,
}

#[derive(Clone, Copy, Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Share {
    nominal_concurrency_shares: u32,
    lendable_percent: u32,
    borrowing_limit_percent: Option<u32>,
    limit_response: LimitResponse,
}

#[derive(Clone, Copy, Debug, Default, Deserialize)]
#[serde(default)]
struct LimitResponse {
    queuing: Queuing,
}

#[derive(Clone, Copy, Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Queuing {
    queues: usize,
    hand_size: usize,
    queue_length_limit: usize,
}

impl LevelSpec {
    fn share(&self) -> Share {
        self.limited.unwrap_or(self.exempt)
    }

    /// NominalCL, LendableCL and BorrowingCL of the API's reference.
    fn limits(&self, name: &str, seats: u32, all_shares: u64) -> Limits {
        let share = self.share();
        let at_most_all = |number: u64| u32::try_from(number).unwrap_or(seats).min(seats);
        let nominal = (u64::from(seats) * u64::from(share.nominal_concurrency_shares)).div_ceil(all_shares.max(1));
        let part = |percent: u32| (nominal * u64::from(percent) + 50) / 100;
        let Queuing { queues, hand_size, queue_length_limit } = share.limit_response.queuing;
        Limits {
            lower: at_most_all(nominal.saturating_sub(part(share.lendable_percent))),
            nominal: at_most_all(nominal),
            upper: share.borrowing_limit_percent.map_or(seats, |percent| at_most_all(nominal + part(percent))),
            flow_queue: hand_size.saturating_mul(queue_length_limit),
            level_queue: queues.saturating_mul(queue_length_limit).min(MAX_QUEUED),
            is_reserved: HEARTBEAT_LEVELS.contains(&name),
        }
    }
}

/// A FlowSchema with its level.
#[derive(Debug)]
pub(crate) struct Class {
    schema: Configured<SchemaSpec>,
    pub(super) level: Arc<str>,
    /// The level's turns on the processors, for heavy requests. None if it is exempt.
    pub(super) turns: Option<Arc<Semaphore>>,
    pub(super) metrics: ClassMetrics,
    uids: [Option<HeaderValue>; 2],
}

impl Class {
    pub(super) fn flow(&self, identity: &Identity, namespace: &str) -> u64 {
        cost::hash((self.name(), self.distinguisher(&identity.user, namespace)))
    }

    pub(super) fn name(&self) -> &str {
        &self.schema.metadata.name
    }

    pub(super) fn distinguisher<'a>(&self, user: &'a str, namespace: &'a str) -> Option<&'a str> {
        self.schema.spec.distinguisher_method.map(|method| match method {
            Distinguisher::ByUser => user,
            Distinguisher::ByNamespace => namespace,
        })
    }

    /// By uid, as upstream: not everybody may know the names.
    pub(crate) fn tell(&self, headers: &mut HeaderMap) {
        headers.extend(UID_HEADERS.into_iter().zip(&self.uids).filter_map(|(name, uid)| Some((name, uid.clone()?))));
    }
}

#[derive(Debug, Default)]
pub(super) struct Rules {
    /// In the order in which they are tried.
    classes: Vec<Arc<Class>>,
    pub(super) levels: Vec<String>,
    /// Of the levels that are not exempt.
    pub(super) limits: BTreeMap<Arc<str>, Limits>,
    /// Seats that all levels lend.
    pub(super) pool: u32,
}

impl Rules {
    fn of(known: &Known, seats: u32, families: &Families) -> Self {
        let levels = with_defaults(&known.levels, defaults::levels());
        let all_shares = levels.values().map(|level| u64::from(level.spec.share().nominal_concurrency_shares)).sum();
        let all_but_one = std::thread::available_parallelism().map_or(1, NonZero::get).max(2) - 1;
        let (mut rules, mut turns) = (Self::default(), BTreeMap::new());
        for (name, level) in &levels {
            let limits = level.spec.limits(name, seats, all_shares);
            rules.pool = rules.pool.saturating_add(limits.nominal - limits.lower);
            if level.spec.limited.is_some() {
                rules.limits.insert(name.as_str().into(), limits);
                turns.insert(name, Arc::new(Semaphore::new(all_but_one)));
            }
        }
        rules.levels = levels.keys().cloned().collect();
        families.show(&rules.limits);
        for schema in with_defaults(&known.schemas, defaults::schemas()).into_values() {
            let Some((name, level)) = levels.get_key_value(&schema.spec.priority_level_configuration.name) else {
                continue;
            };
            let uids = [&schema.metadata.uid, &level.metadata.uid];
            rules.classes.push(Arc::new(Class {
                level: name.as_str().into(),
                turns: turns.get(name).cloned(),
                metrics: families.of(name, &schema.metadata.name),
                uids: uids.map(|uid| HeaderValue::from_str(uid).ok().filter(|uid| !uid.is_empty())),
                schema,
            }));
        }
        rules.classes.sort_by_key(|class| class.schema.spec.matching_precedence);
        rules
    }

    pub(super) fn classify(&self, request: &Attributes<'_>) -> Arc<Class> {
        let found = self.classes.iter().find(|class| class.schema.spec.matches(request));
        let found = found.or_else(|| self.classes.iter().find(|class| class.schema.metadata.name == CATCH_ALL));
        Arc::clone(found.or(self.classes.last()).expect("the mandatory schemas and their levels are always there"))
    }
}

type ByName<S> = BTreeMap<String, Configured<S>>;

/// The default objects are in force before they are written or read, and until a deleted one is put back: without them
/// heartbeats would be left to `catch-all`, which rejects.
fn with_defaults<S: Clone + DeserializeOwned>(stored: &ByName<S>, defaults: &[Value]) -> ByName<S> {
    let mut all = stored.clone();
    for object in defaults {
        let parsed = || Configured::deserialize(object).expect("the defaults have the shape of their kinds");
        all.entry(defaults::name(object).to_owned()).or_insert_with(parsed);
    }
    all
}

#[derive(Debug, Default)]
pub(super) struct Known {
    schemas: ByName<SchemaSpec>,
    levels: ByName<LevelSpec>,
    /// Made by the first request after a change.
    rules: OnceLock<Arc<Rules>>,
}

/// The view of both resources.
#[derive(Debug)]
pub(super) struct Objects {
    known: RwLock<Known>,
    schemas: Home,
    levels: Home,
    seats: u32,
    pub(super) families: Families,
    pub(super) changed: Notify,
}

impl Objects {
    pub(super) fn follow(source: Source<'_>, seats: u32, families: Families) -> Arc<Self> {
        let (schemas, levels) = (Home::new(GROUP, "flowschemas"), Home::new(GROUP, "prioritylevelconfigurations"));
        let range = WatchRange { start: schemas.range("").0, end: levels.range("").1 };
        let view =
            Arc::new(Self { known: RwLock::default(), schemas, levels, seats, families, changed: Notify::new() });
        drop(Reflector::start("flow control", source, range, Arc::clone(&view)));
        view
    }

    pub(super) fn rules(&self) -> Arc<Rules> {
        let known = self.known.read();
        Arc::clone(known.rules.get_or_init(|| Arc::new(Rules::of(&known, self.seats, &self.families))))
    }

    fn is_schema(&self, key: &[u8]) -> bool {
        key.starts_with(&self.schemas.range("").0)
    }
}

impl View for Objects {
    type State = Known;

    fn state(&self) -> &RwLock<Known> {
        &self.known
    }

    fn put(&self, known: &mut Known, stored: &Stored) {
        self.delete(known, &stored.key);
        if self.is_schema(&stored.key) {
            insert(&mut known.schemas, stored);
        } else {
            insert(&mut known.levels, stored);
        }
    }

    fn delete(&self, known: &mut Known, key: &[u8]) {
        if self.is_schema(key) {
            known.schemas.remove(&*String::from_utf8_lossy(self.schemas.relative(key)));
        } else {
            known.levels.remove(&*String::from_utf8_lossy(self.levels.relative(key)));
        }
        known.rules.take();
        self.changed.notify_one();
    }
}

fn insert<S: DeserializeOwned>(all: &mut ByName<S>, stored: &Stored) {
    match stored.body_as::<Configured<S>>() {
        Ok(object) => drop(all.insert(object.metadata.name.clone(), object)),
        Err(error) => tracing::error!(%error, "flow control goes without it"),
    }
}

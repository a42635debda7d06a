//! Holds a binding to its namespace's limit in a QuotaPool, and to the pool's capacity, as the pool's status gives them.
//!
//! The store keeps no usage per namespace, which every cluster would pay for. A binding in a pool adds to counters that only
//! grow. The member reads a counter and the usage at one revision, and bounds the counter by its value then plus what was
//! free then. So bindings that race on any members cannot exceed the limit together, and there is no state to build when a
//! pool is created, and none that can drift.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use quorate_api::name::GroupResource;
use quorate_api::requests::Resources;
use quorate_api::status::Status;
use quorate_apiserver_storage::by_namespace::ByNamespace;
use quorate_apiserver_storage::{Home, Storage, Stored, key, read_status, stored_status};
use quorate_env::Clock;
use quorate_raft_store::{Change, Delta, Event, Op, Revision, Scan, WatchRange, Watcher};
use serde_json::Value;

use super::{Amounts, GROUP, LEVEL, charge, uncounted};
use crate::guard::{GuardRequest, Guards};

const PLURAL: &str = "quotapools";
/// A counter starts again from zero beyond this, before it can overflow.
const RESTART_AT: i64 = 1 << 62;
/// A watch can reach a revision without yielding an event, so its progress is polled, this often at most.
const POLL: Duration = Duration::from_millis(1);
const MAX_POLLS: u32 = 200;

#[derive(Debug)]
pub(super) struct Shares {
    known: ByNamespace,
    /// Decoded from the pools of these revisions.
    decoded: Mutex<(Vec<Revision>, Arc<Vec<Pool>>)>,
    usage: tokio::sync::Mutex<Option<Usage>>,
}

#[derive(Debug)]
struct Pool {
    name: String,
    capacity: Resources,
    /// By namespace.
    limits: BTreeMap<String, Resources>,
}

/// What the bound pods of some namespaces take, as of one revision.
#[derive(Debug)]
struct Usage {
    sums: BTreeMap<String, Amounts>,
    pods: BTreeMap<Bytes, Amounts>,
    changes: Watcher,
    /// Received, but later than the revision.
    ahead: VecDeque<Arc<Event>>,
}

impl Shares {
    pub(super) fn new() -> Self {
        let known = ByNamespace::new(Home::new(GROUP, PLURAL));
        Self { known, decoded: Mutex::default(), usage: tokio::sync::Mutex::default() }
    }

    /// Adds nothing for a namespace in no pool.
    pub(super) async fn debit(
        &self,
        request: &GuardRequest<'_>,
        namespace: &str,
        amounts: &Amounts,
        guards: &mut Guards,
    ) -> Result<(), Status> {
        let storage = request.storage;
        let pools = self.pools(storage).await?;
        let Some((pool, limit)) = pools.iter().find_map(|pool| Some((pool, pool.limits.get(namespace)?))) else {
            return Ok(());
        };
        if storage.store().feature_level() < LEVEL {
            return Ok(());
        }
        let mut usage = self.usage.lock().await;
        for (tenant, limit) in [(namespace, limit), ("", &pool.capacity)] {
            let key = key::internal("share", &format!("{}/{tenant}:", pool.name));
            let (mut found, revision) = storage.store().all_counters(key.clone()).await.map_err(read_status)?;
            let counters = found.remove(&key).unwrap_or_default();
            let sums = &Box::pin(Usage::at(&mut usage, request, &pools, revision)).await?.sums;
            let counted = || pool.limits.keys().filter(|own| tenant.is_empty() || *own == tenant);
            let mut deltas = Vec::new();
            for (name, _) in pool.capacity.iter() {
                let Some(by) = amounts.get(name).copied().filter(|by| *by > 0) else { continue };
                let used = counted().filter_map(|own| sums.get(own)?.get(name)).copied().fold(0, i64::saturating_add);
                let mut base = counters.get(name).copied().unwrap_or(0);
                if base > RESTART_AT {
                    deltas.push(Delta {
                        name: name.to_owned(),
                        by: -std::mem::take(&mut base),
                        min: Some(0),
                        max: None,
                    });
                }
                let max = base.saturating_add(limit.get(name).saturating_sub(used));
                deltas.push(Delta { name: name.to_owned(), by, min: None, max: Some(max) });
            }
            guards.ops.extend((!deltas.is_empty()).then_some(Op::Add { key, deltas }));
        }
        Ok(())
    }

    async fn pools(&self, storage: &Storage) -> Result<Arc<Vec<Pool>>, Status> {
        let stored = self.known.of("", storage).await?;
        let mut decoded = self.decoded.lock();
        if !stored.iter().map(|pool| pool.revision).eq(decoded.0.iter().copied()) {
            let pools = Arc::new(stored.iter().filter_map(Pool::read).collect());
            *decoded = (stored.iter().map(|pool| pool.revision).collect(), pools);
            if let (true, Ok(mut usage)) = (stored.is_empty(), self.usage.try_lock()) {
                *usage = None;
            }
        }
        Ok(Arc::clone(&decoded.1))
    }
}

impl Pool {
    /// None for a pool that is not in force: its status has no tenants.
    fn read(stored: &Stored) -> Option<Self> {
        let pool = stored.object().ok()?;
        let limit = |tenant: &Value| {
            Some((tenant["namespace"].as_str()?.to_owned(), Resources::from_json(tenant.get("limit")).ok()?))
        };
        Some(Self {
            name: pool.name().to_owned(),
            capacity: Resources::from_json(pool.get("/status/capacity")).ok()?,
            limits: pool.get("/status/tenants")?.as_array()?.iter().filter_map(limit).collect(),
        })
    }
}

impl Usage {
    /// Brings `slot` to exactly `revision`, which must not be earlier than the last one asked for.
    async fn at<'a>(
        slot: &'a mut Option<Self>,
        request: &GuardRequest<'_>,
        pools: &[Pool],
        revision: Revision,
    ) -> Result<&'a Self, Status> {
        let namespaces: BTreeSet<&String> = pools.iter().flat_map(|pool| pool.limits.keys()).collect();
        let kept = slot.take().filter(|usage| usage.sums.keys().eq(namespaces.iter().copied()));
        if let Some(mut usage) = kept
            && usage.advance(revision, &request.env.clock).await.is_some()
        {
            return Ok(slot.insert(usage));
        }
        Ok(slot.insert(Self::read(request.storage, &namespaces, revision).await?))
    }

    async fn read(storage: &Storage, namespaces: &BTreeSet<&String>, revision: Revision) -> Result<Self, Status> {
        let home = Home::new("", "pods");
        let (start, end) = home.range("");
        let mut usage = Self {
            sums: namespaces.iter().map(|name| ((*name).clone(), Amounts::new())).collect(),
            pods: BTreeMap::new(),
            changes: storage.watch(WatchRange { start, end }, revision)?,
            ahead: VecDeque::new(),
        };
        for namespace in namespaces {
            let (start, end) = home.range(namespace);
            let mut rest = Some(Scan { start, end, revision: Some(revision) });
            while let Some(scan) = rest {
                let (pods, scanned) = storage.sweep(scan).await?;
                for pod in pods {
                    let pod = pod.map_err(stored_status)?;
                    usage.put(&pod.key, Some(&pod))?;
                }
                rest = scanned.rest;
            }
        }
        Ok(usage)
    }

    /// None if the changes are not at hand.
    async fn advance(&mut self, revision: Revision, clock: &Clock) -> Option<()> {
        let mut polls = 0..MAX_POLLS;
        while !self.changes.is_at_head() && self.changes.progress() < revision {
            match clock.timeout(POLL, self.changes.next()).await {
                Ok(batch) => self.ahead.extend(batch.ok()?.events),
                Err(_elapsed) => polls.next().map(drop)?,
            }
        }
        while let Some(event) = self.ahead.pop_front_if(|event| event.revision <= revision) {
            let pod = match &event.change {
                Change::Put(kv) => Some(Stored::open(kv).ok()?),
                Change::Delete => None,
            };
            self.put(&event.key, pod.as_ref()).ok()?;
        }
        Some(())
    }

    fn put(&mut self, key: &[u8], pod: Option<&Stored>) -> Result<(), Status> {
        let namespace = key.rsplit(|byte| *byte == b'/').nth(1).and_then(|name| std::str::from_utf8(name).ok());
        let Some(sums) = namespace.and_then(|name| self.sums.get_mut(name)) else { return Ok(()) };
        for (name, amount) in self.pods.remove(key).unwrap_or_default() {
            sums.entry(name).and_modify(|sum| *sum = sum.saturating_sub(amount));
        }
        let Some(pod) = pod.filter(|pod| pod.field("spec.nodeName") != Some("")) else { return Ok(()) };
        let pod = pod.object().map_err(stored_status)?;
        if let Some((_, amounts)) = charge(&pod).map_err(|error| uncounted(&pod, &error))? {
            for (name, amount) in &amounts {
                let sum = sums.entry(name.clone()).or_default();
                *sum = sum.saturating_add(*amount);
            }
            self.pods.insert(Bytes::copy_from_slice(key), amounts);
        }
        Ok(())
    }
}

/// 409 that names the pool, if the counter is one of a pool.
pub(super) fn exceeded(counter: &[u8], resource: &str) -> Option<Status> {
    let rest = std::str::from_utf8(counter.strip_prefix(&*key::internal("share", ""))?).ok()?;
    let (pool, namespace) = rest.strip_suffix(':')?.split_once('/')?;
    let why = match namespace {
        "" => format!("the pool has not enough {resource} left"),
        _ => format!("namespace {namespace:?} would exceed its share of {resource}"),
    };
    Some(Status::conflict(&GroupResource::new(GROUP, PLURAL), pool, why))
}

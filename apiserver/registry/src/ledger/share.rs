//! Holds a pod to its namespace's limit in a QuotaPool, and to the pool's capacity, as the pool's status gives them.
//!
//! The store keeps no usage per namespace, which every cluster would pay for. A binding in a pool adds to counters that only
//! grow. The member reads a counter and the usage at one revision, and bounds the counter by its value then plus what was
//! free then. So bindings that race on any members cannot exceed the limit together, and there is no state to build when a
//! pool is created, and none that can drift.
//!
//! A pod that is created with its node, and a resize, are never pending, so the pool has not raised the limit for them.
//! They may take the namespace's share, or whatever the limits of the other tenants leave of the capacity.
//!
//! The devices of a claim count from its allocation on, under each extended resource name of their DeviceClass. A pod
//! does not pay again for the extended resources that it gets through a claim.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use parking_lot::Mutex;
use quorate_api::name::GroupResource;
use quorate_api::object::Object;
use quorate_api::requests::Resources;
use quorate_api::status::Status;
use quorate_apiserver_storage::by_namespace::ByNamespace;
use quorate_apiserver_storage::{Home, Storage, Stored, key, read_status, stored_status};
use quorate_raft_store::{Delta, Op, Revision};
use serde_json::Value;

use super::follower::{Follower, Projection, Target};
use super::{Amounts, GROUP, charge, claimed_resources, devices, uncounted};
use crate::display::{field, items_at, text_at};
use crate::guard::{GuardRequest, Guards};

const PLURAL: &str = "quotapools";
/// A counter starts again from zero beyond this, before it can overflow.
const RESTART_AT: i64 = 1 << 62;
/// Before a class's name: the extended resource that every DeviceClass is.
const CLASS_PREFIX: &str = "deviceclass.resource.kubernetes.io/";

#[derive(Debug)]
pub(super) struct Shares {
    known: ByNamespace,
    classes: ByNamespace,
    /// Decoded from the pools of these revisions.
    decoded: Mutex<(Vec<Revision>, Arc<Vec<Pool>>)>,
    /// Of pods, and of claims.
    usage: tokio::sync::Mutex<[Option<Follower<Usage>>; 2]>,
}

#[derive(Clone, Copy, Debug)]
pub(super) enum Demand<'a> {
    /// By resource.
    Pod(&'a Amounts),
    /// By resource, of a pod that is created with its node or resized.
    Unscheduled(&'a Amounts),
    /// By DeviceClass.
    Devices(&'a Amounts),
}

#[derive(Debug)]
struct Pool {
    name: String,
    capacity: Resources,
    /// By namespace.
    limits: BTreeMap<String, Resources>,
    /// By namespace: the limit without what it has borrowed.
    shares: BTreeMap<String, Resources>,
}

/// What the bound pods, or the allocated claims, of some namespaces take.
#[derive(Debug)]
struct Usage {
    sums: BTreeMap<String, Amounts>,
    objects: BTreeMap<Bytes, Amounts>,
    /// The Unix second after which each terminating pod counts no more: it is on a lost node.
    overdue: BTreeMap<Bytes, i64>,
    /// The pods for which that time has passed.
    lost: BTreeSet<Bytes>,
    /// Of each claim, its namespace and the keys of its pods.
    consumers: BTreeMap<Bytes, (String, Vec<Bytes>)>,
    measure: Measure,
}

type Measure = fn(&Stored) -> Result<Option<Amounts>, Status>;

impl Shares {
    pub(super) fn new() -> Self {
        let known = ByNamespace::new(Home::new(GROUP, PLURAL));
        let classes = ByNamespace::new(Home::new(devices::GROUP, "deviceclasses"));
        Self { known, classes, decoded: Mutex::default(), usage: tokio::sync::Mutex::default() }
    }

    /// Adds nothing for a namespace in no pool.
    pub(super) async fn debit(
        &self,
        request: &GuardRequest<'_>,
        namespace: &str,
        demand: Demand<'_>,
        guards: &mut Guards,
    ) -> Result<(), Status> {
        let storage = request.storage;
        let pools = self.pools(storage).await?;
        let Some((pool, limit)) = pools.iter().find_map(|pool| Some((pool, pool.limits.get(namespace)?))) else {
            return Ok(());
        };
        let unclaimed = matches!(demand, Demand::Unscheduled(_)).then(|| pool.unscheduled_limit(namespace));
        let limit = unclaimed.as_ref().unwrap_or(limit);
        let classes = self.classes_of(pool, storage).await?;
        let of_classes = |counts: &Amounts, resource: &str| -> i64 {
            classes.iter().filter(|(own, _)| own == resource).filter_map(|(_, class)| counts.get(class)).sum()
        };
        let namespaces: BTreeSet<&str> = pools.iter().flat_map(|pool| pool.limits.keys()).map(String::as_str).collect();
        let namespaces: Vec<&str> = namespaces.into_iter().collect();
        let (pods_home, claims_home) = (Home::new("", "pods"), devices::home());
        let mut usage = self.usage.lock().await;
        let [of_pods, of_claims] = &mut *usage;
        for (tenant, limit) in [(namespace, limit), ("", &pool.capacity)] {
            let key = key::internal("share", &format!("{}/{tenant}:", pool.name));
            let (mut found, revision) = storage.store().all_counters(key.clone()).await.map_err(read_status)?;
            let counters = found.remove(&key).unwrap_or_default();
            let target =
                Target { storage, clock: &request.env.clock, home: &pods_home, namespaces: &namespaces, revision };
            let Usage { sums, lost, .. } = Box::pin(Usage::at(of_pods, target, of_pod)).await?;
            let mut allocated = BTreeMap::new();
            if !classes.is_empty() {
                let target = Target { home: &claims_home, ..target };
                allocated = Box::pin(Usage::at(of_claims, target, of_claim)).await?.without_claims_of(lost);
            }
            let counted = || pool.limits.keys().filter(|own| tenant.is_empty() || *own == tenant);
            let mut deltas = Vec::new();
            for (name, _) in pool.capacity.iter() {
                let by = match demand {
                    Demand::Pod(amounts) | Demand::Unscheduled(amounts) => amounts.get(name).copied().unwrap_or(0),
                    Demand::Devices(counts) => of_classes(counts, name),
                };
                if by <= 0 {
                    continue;
                }
                let devices = counted().filter_map(|own| Some(of_classes(allocated.get(own)?, name))).sum();
                let used =
                    counted().filter_map(|own| sums.get(own)?.get(name)).copied().fold(devices, i64::saturating_add);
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

    /// The pool's resources that stand for a DeviceClass, each with that class.
    async fn classes_of(&self, pool: &Pool, storage: &Storage) -> Result<Vec<(String, String)>, Status> {
        let names: Vec<&str> = pool.capacity.iter().map(|(name, _)| name).filter(|name| name.contains('/')).collect();
        let implicit = names.iter().filter_map(|name| Some((*name, name.strip_prefix(CLASS_PREFIX)?)));
        let mut classes: Vec<_> = implicit.map(|(name, class)| (name.to_owned(), class.to_owned())).collect();
        if names.len() > classes.len() {
            for class in self.classes.of("", storage).await? {
                let class = class.object().map_err(stored_status)?;
                let name = text_at(&class, "/spec/extendedResourceName");
                classes.extend(names.contains(&name).then(|| (name.to_owned(), class.name().to_owned())));
            }
        }
        Ok(classes)
    }

    async fn pools(&self, storage: &Storage) -> Result<Arc<Vec<Pool>>, Status> {
        let stored = self.known.of("", storage).await?;
        let mut decoded = self.decoded.lock();
        if !stored.iter().map(|pool| pool.revision).eq(decoded.0.iter().copied()) {
            let pools = Arc::new(stored.iter().filter_map(Pool::read).collect());
            *decoded = (stored.iter().map(|pool| pool.revision).collect(), pools);
            if let (true, Ok(mut usage)) = (stored.is_empty(), self.usage.try_lock()) {
                *usage = [None, None];
            }
        }
        Ok(Arc::clone(&decoded.1))
    }
}

impl Pool {
    /// None until the leader has written the pool's status.
    fn read(stored: &Stored) -> Option<Self> {
        let pool = stored.object().ok()?;
        let tenants = pool.get("/status/tenants")?.as_array()?;
        let by_namespace = |field: &str| -> BTreeMap<String, Resources> {
            let read = |tenant: &Value| {
                Some((tenant["namespace"].as_str()?.to_owned(), Resources::from_json(tenant.get(field)).ok()?))
            };
            tenants.iter().filter_map(read).collect()
        };

        Some(Self {
            name: pool.name().to_owned(),
            capacity: Resources::from_json(pool.get("/status/capacity")).ok()?,
            limits: by_namespace("limit"),
            shares: by_namespace("share"),
        })
    }

    /// It excludes what the pool is reclaiming for another tenant, which the replacement of an evicted pod would take back.
    fn unscheduled_limit(&self, namespace: &str) -> Resources {
        let mut left = self.capacity.clone();
        for (_, limit) in self.limits.iter().filter(|(other, _)| *other != namespace) {
            left.subtract(limit);
        }

        if let Some(share) = self.shares.get(namespace) {
            left.raise_to(share);
        }
        left
    }
}

impl Usage {
    /// As of exactly the target's revision, which must not be earlier than the last one asked for.
    async fn at<'a>(
        slot: &'a mut Option<Follower<Self>>,
        target: Target<'_>,
        measure: Measure,
    ) -> Result<&'a Self, Status> {
        slot.take_if(|kept| !kept.state.sums.keys().eq(target.namespaces));
        let sums = || target.namespaces.iter().map(|name| ((*name).to_owned(), Amounts::new())).collect();
        let empty = || Self {
            sums: sums(),
            objects: BTreeMap::new(),
            overdue: BTreeMap::new(),
            lost: BTreeSet::new(),
            consumers: BTreeMap::new(),
            measure,
        };
        Follower::at(slot, target, empty).await?;
        let usage = &mut slot.as_mut().ok_or_else(|| Status::internal("a pool's usage was not read"))?.state;
        let now = target.clock.wall().as_second();
        let lost: Vec<Bytes> = usage.overdue.extract_if(.., |_, at| *at < now).map(|(key, _)| key).collect();
        for key in lost {
            usage.put(&key, None)?;
            usage.lost.insert(key);
        }
        Ok(usage)
    }

    /// The sums, less the claims that only `lost` pods have.
    fn without_claims_of(&self, lost: &BTreeSet<Bytes>) -> BTreeMap<String, Amounts> {
        let mut sums = self.sums.clone();
        if lost.is_empty() {
            return sums;
        }
        for (key, (namespace, _)) in self.consumers.iter().filter(|(_, own)| own.1.iter().all(|pod| lost.contains(pod)))
        {
            for (class, count) in self.objects.get(key).into_iter().flatten() {
                if let Some(sum) = sums.get_mut(namespace).and_then(|sums| sums.get_mut(class)) {
                    *sum -= count;
                }
            }
        }
        sums
    }
}

impl Projection for Usage {
    fn put(&mut self, key: &[u8], object: Option<&Stored>) -> Result<(), Status> {
        let namespace = key.rsplit(|byte| *byte == b'/').nth(1).and_then(|name| std::str::from_utf8(name).ok());
        let Some(sums) = namespace.and_then(|name| self.sums.get_mut(name)) else { return Ok(()) };
        self.overdue.remove(key);
        self.lost.remove(key);
        self.consumers.remove(key);
        for (name, amount) in self.objects.remove(key).unwrap_or_default() {
            sums.entry(name).and_modify(|sum| *sum = sum.saturating_sub(amount));
        }
        if let Some(amounts) = object.map(self.measure).transpose()?.flatten() {
            for (name, amount) in &amounts {
                let sum = sums.entry(name.clone()).or_default();
                *sum = sum.saturating_add(*amount);
            }
            self.objects.insert(Bytes::copy_from_slice(key), amounts);
            self.overdue.extend(object.and_then(overdue_at).map(|at| (Bytes::copy_from_slice(key), at)));
            self.consumers.extend(object.and_then(consumers).map(|pods| (Bytes::copy_from_slice(key), pods)));
        }
        Ok(())
    }
}

/// As for a ResourceQuota: a grace period after the deletion of a pod was due.
fn overdue_at(stored: &Stored) -> Option<i64> {
    stored.field("spec.nodeName").filter(|_| stored.is_deleting())?;
    let pod = stored.object().ok()?;
    Some(pod.deletion_timestamp()?.timestamp().as_second().saturating_add(pod.deletion_grace_period_seconds()?))
}

/// None for a pod, and for a claim that no pod has reserved.
fn consumers(stored: &Stored) -> Option<(String, Vec<Bytes>)> {
    let claim = stored.field("spec.nodeName").is_none().then(|| stored.object().ok())??;
    let (namespace, pods) = (claim.namespace()?, Home::new("", "pods"));
    let reserved = items_at(&claim, "/status/reservedFor");
    let keys = reserved.iter().map(|pod| pods.object(namespace, field(pod, "name"))).collect();
    (!reserved.is_empty()).then(|| (namespace.to_owned(), keys))
}

/// What a pool charges a pod itself of its `amounts`.
pub(super) fn unclaimed(pod: &Object, mut amounts: Amounts) -> Amounts {
    for name in claimed_resources(pod) {
        amounts.remove(name);
    }
    amounts
}

fn of_pod(pod: &Stored) -> Result<Option<Amounts>, Status> {
    if pod.field("spec.nodeName") == Some("") {
        return Ok(None);
    }
    let pod = pod.object().map_err(stored_status)?;
    Ok(charge(&pod).map_err(|error| uncounted(&pod, &error))?.map(|(_, amounts)| unclaimed(&pod, amounts)))
}

fn of_claim(claim: &Stored) -> Result<Option<Amounts>, Status> {
    Ok(Some(devices::by_class(&claim.object().map_err(stored_status)?)).filter(|counts| !counts.is_empty()))
}

/// 409 that names the pool, if the counter is one of a pool.
pub(super) fn exceeded(counter: &[u8], resource: &str) -> Option<Status> {
    let (pool, why) = violation(counter, resource)?;
    Some(Status::conflict(&GroupResource::new(GROUP, PLURAL), pool, why))
}

/// The same as a 403.
pub(super) fn forbidden(counter: &[u8], resource: &str) -> Option<Status> {
    let (pool, why) = violation(counter, resource)?;
    Some(Status::forbidden(&GroupResource::new("", "pods"), "", format!("exceeded QuotaPool {pool}: {why}")))
}

/// The pool's name, and what it lacks.
fn violation<'a>(counter: &'a [u8], resource: &str) -> Option<(&'a str, String)> {
    let rest = std::str::from_utf8(counter.strip_prefix(&*key::internal("share", ""))?).ok()?;
    let (pool, namespace) = rest.strip_suffix(':')?.split_once('/')?;
    let why = match namespace {
        "" => format!("the pool has not enough {resource} left"),
        _ => format!("namespace {namespace:?} would exceed its share of {resource}"),
    };
    Some((pool, why))
}

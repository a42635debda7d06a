//! What planning needs to know of pools and pods, and what each pool enforces.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use jiff::Timestamp;
use quorate_api::requests::{self, CPU, MEMORY, Resources, pod_requests};
use quorate_reflector::client::{items, text};
use serde_json::{Value, json};

use super::WAITING;
use super::status::quantity;
use crate::api::{condition, key};
use crate::gang::{Lifetime, Member, Rules};
use crate::pod::{PodInfo, PodKey};

/// The type of a condition on one pod of a gang that is being evicted whole.
pub(super) const DOOMED: &str = "scheduling.quorate.io/GangReclaimed";
/// So long is the rest of such a gang pursued, in seconds. By then it may have been restarted.
const DOOMED_FOR: i64 = 300;

/// The type of a condition on a pending pod of another scheduler. Its message begins with the number of reclaims for it.
pub(super) const RECLAIMS: &str = "scheduling.quorate.io/Reclaimed";

/// One amount for each resource of a pool, in the order of [`Spec::resources`].
pub(super) type Amounts = Vec<i64>;

#[derive(Debug, PartialEq)]
pub(super) struct Pool {
    pub(super) key: PodKey,
    pub(super) uid: String,
    /// Its generation, creation time and status.
    pub(super) object: Value,
    pub(super) spec: Spec,
}

#[derive(Clone, Debug, PartialEq)]
pub(super) struct Spec {
    pub(super) resources: Vec<String>,
    pub(super) capacity: Amounts,
    pub(super) tenants: Vec<Tenant>,
    /// An invalid pool still limits its tenants, but evicts nothing.
    pub(super) invalid: Option<Invalid>,
}

#[derive(Clone, Debug, PartialEq)]
pub(super) struct Tenant {
    pub(super) namespace: String,
    pub(super) weight: i64,
    pub(super) guarantee: Amounts,
}

/// Why a pool is invalid: the reason and message of its condition.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct Invalid(pub(super) &'static str, pub(super) String);

impl Pool {
    pub(super) fn from_json(pool: &Value) -> Self {
        let metadata = &pool["metadata"];
        let object = json!({
            "generation": metadata["generation"], "created": metadata["creationTimestamp"], "status": pool["status"],
        });
        let spec = Spec::from_json(&pool["spec"]).unwrap_or_else(|invalid| Spec::fallback(&pool["spec"], invalid));
        Self { key: key(pool), uid: text(metadata, "/uid").to_owned(), object, spec }
    }
}

impl Tenant {
    fn new(tenant: &Value, guarantee: Amounts) -> Self {
        let namespace = text(tenant, "/namespace").to_owned();
        Self { namespace, weight: tenant["weight"].as_i64().unwrap_or(1).max(1), guarantee }
    }
}

/// Whether pods can request a resource of this name.
pub(crate) fn is_resource_name(name: &str) -> bool {
    [CPU, MEMORY, "ephemeral-storage"].contains(&name) || name.starts_with("hugepages-") || name.contains('/')
}

pub(super) fn add(total: &mut [i64], amounts: &[i64], times: i64) {
    for (own, amount) in total.iter_mut().zip(amounts) {
        *own = own.saturating_add(amount.saturating_mul(times));
    }
}

/// The first resource of which `amounts` needs more than is `free`.
pub(super) fn lacking(amounts: &[i64], free: &[i64]) -> Option<usize> {
    amounts.iter().zip(free).position(|(amount, free)| *amount > 0 && amount > free)
}

impl Spec {
    pub(super) fn sum<'a>(&self, pods: impl Iterator<Item = &'a Arc<Pod>>) -> Amounts {
        let mut total = vec![0_i64; self.resources.len()];
        for pod in pods {
            for (own, name) in total.iter_mut().zip(&self.resources) {
                *own = own.saturating_add(pod.requests.get(name));
            }
        }
        total
    }

    pub(super) fn from_json(spec: &Value) -> Result<Self, Invalid> {
        let (resources, capacity) = read_capacity(spec)?;
        let mut tenants = Vec::new();
        for tenant in items(spec, "/tenants") {
            let (namespace, guarantee) = (text(tenant, "/namespace"), read_amounts(tenant.get("guarantee"))?);
            if let Some((name, _)) = guarantee.iter().find(|(name, _)| !resources.iter().any(|own| own == name)) {
                let why = format!("namespace {namespace} is guaranteed {name}: add that to spec.capacity");
                return Err(Invalid("GuaranteesExceedCapacity", why));
            }
            let guarantee = resources.iter().map(|name| guarantee.get(name)).collect();
            tenants.push(Tenant::new(tenant, guarantee));
        }
        for (at, name) in resources.iter().enumerate() {
            let sum = tenants.iter().map(|tenant: &Tenant| tenant.guarantee[at]).fold(0, i64::saturating_add);
            if sum > capacity[at] {
                let (sum, capacity) = (quantity(name, sum), quantity(name, capacity[at]));
                let why = format!(
                    "the guarantees of {name} add up to {sum}, the capacity is {capacity}: lower them or raise it"
                );
                return Err(Invalid("GuaranteesExceedCapacity", why));
            }
        }
        Ok(Self { resources, capacity, tenants, invalid: None })
    }

    /// What is enforced of a stored pool that is invalid: its capacity without guarantees. If the capacity itself is
    /// invalid, it admits no pod.
    fn fallback(spec: &Value, invalid: Invalid) -> Self {
        let nothing = || ([CPU, MEMORY, requests::PODS].map(str::to_owned).to_vec(), vec![0; 3]);
        let (resources, capacity) = read_capacity(spec).unwrap_or_else(|_reported| nothing());
        let tenants = items(spec, "/tenants").iter().map(|tenant| Tenant::new(tenant, vec![0; resources.len()]));

        Self { tenants: tenants.collect(), resources, capacity, invalid: Some(invalid) }
    }
}

fn read_amounts(map: Option<&Value>) -> Result<Resources, Invalid> {
    Resources::from_json(map).map_err(|error| Invalid("InvalidQuantity", error.to_string()))
}

fn read_capacity(spec: &Value) -> Result<(Vec<String>, Amounts), Invalid> {
    let capacity = read_amounts(spec.get("capacity"))?;
    if let Some((name, _)) = capacity.iter().find(|(name, _)| !is_resource_name(name) && *name != requests::PODS) {
        let why = format!("no pod can request {name:?} (examples: cpu, memory, pods, example.com/gpu)");
        return Err(Invalid("UnknownResource", why));
    }

    Ok(capacity.iter().map(|(name, amount)| (name.to_owned(), amount)).unzip())
}

fn in_another_pool(namespace: &str, pool: &str) -> String {
    format!("namespace {namespace} is in QuotaPool {pool}: remove it from one of the two")
}

/// Validates a pool's new spec. Only a namespace that it adds to the `old` one can conflict with the `others`, given by
/// name and spec, so a stored overlap blocks neither pool's edits.
pub fn validate_pool(spec: &Value, old: Option<&Value>, others: &[(&str, &Value)]) -> Result<(), String> {
    fn namespaces(spec: &Value) -> impl Iterator<Item = &str> {
        items(spec, "/tenants").iter().map(|tenant| text(tenant, "/namespace"))
    }

    Spec::from_json(spec).map_err(|Invalid(_, why)| why)?;

    let kept: BTreeSet<&str> = old.into_iter().flat_map(namespaces).collect();
    let added: BTreeSet<&str> = namespaces(spec).filter(|namespace| !kept.contains(namespace)).collect();
    for (pool, other) in others {
        if let Some(namespace) = namespaces(other).find(|namespace| added.contains(namespace)) {
            return Err(in_another_pool(namespace, pool));
        }
    }
    Ok(())
}

/// Each pool with what it enforces. Of two pools that name one namespace, the one that holds it already gets it, else the
/// older. The other pool is invalid, and keeps its other tenants.
pub(super) fn in_force(pools: &[Arc<Pool>]) -> Vec<(&Pool, Cow<'_, Spec>)> {
    let mut owners: BTreeMap<&str, &str> = BTreeMap::new();
    for pool in pools {
        let held = items(&pool.object, "/status/tenants").iter().map(|tenant| text(tenant, "/namespace"));
        let kept = held.filter(|name| pool.spec.tenants.iter().any(|tenant| tenant.namespace == *name));
        owners.extend(kept.map(|name| (name, pool.key.1.as_str())));
    }

    let mut pools: Vec<&Pool> = pools.iter().map(AsRef::as_ref).collect();
    pools.sort_by_key(|pool| (text(&pool.object, "/created"), &pool.key));

    let mut enforced = Vec::new();
    for pool in pools {
        let mut spec = Cow::Borrowed(&pool.spec);
        for Tenant { namespace, .. } in &pool.spec.tenants {
            let owner = *owners.entry(namespace).or_insert(&pool.key.1);
            if owner != pool.key.1 {
                let spec = spec.to_mut();
                spec.tenants.retain(|tenant| tenant.namespace != *namespace);
                spec.invalid
                    .get_or_insert_with(|| Invalid("NamespaceInAnotherPool", in_another_pool(namespace, owner)));
            }
        }
        enforced.push((pool, spec));
    }
    enforced
}

/// A pod that takes resources, asks to, or has succeeded in a group. Times are Unix seconds.
#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct Pod {
    pub(super) key: PodKey,
    pub(super) uid: String,
    pub(super) requests: Resources,
    /// The names of its device claims.
    pub(super) claims: Vec<String>,
    /// The UID of the pod that is charged for a claim that it shares.
    pub(super) payer: Option<String>,
    pub(super) priority: i64,
    pub(super) never_preempts: bool,
    pub(super) created: String,
    pub(super) bound: bool,
    pub(super) deleting: bool,
    pub(super) succeeded: bool,
    /// After this a terminating pod is on a lost node, and counts no more: as for a ResourceQuota and the binding's guard.
    pub(super) overdue_at: Option<i64>,
    pub(super) doomed_until: Option<i64>,
    pub(super) lifetime: Option<Lifetime>,
    pub(super) stops_at: Option<i64>,
    /// The name of its PodGroup.
    pub(super) group: Option<(String, Member)>,
    /// Of a ready pod, whose eviction spends a budget.
    pub(super) labels: Option<BTreeMap<String, String>>,
    /// Of a pending pod.
    pub(super) placement: Option<Box<PodInfo>>,
    pub(super) nominated: bool,
    pub(super) unschedulable: bool,
    /// Of a pending pod: the number in its condition [`RECLAIMS`].
    pub(super) reclaims: u32,
    /// Of a pending pod: its resourceVersion, and the message of its condition if that says that it waits for quota.
    pub(super) version: String,
    pub(super) reported: String,
}

impl Pod {
    pub(super) fn from_json(pod: &Value) -> Option<Self> {
        let (spec, bound) = (&pod["spec"], !text(pod, "/spec/nodeName").is_empty());
        let group =
            spec["schedulingGroup"]["podGroupName"].as_str().map(|name| (name.to_owned(), Member::from_json(pod)));
        let (phase, deleting) = (text(pod, "/status/phase"), pod.pointer("/metadata/deletionTimestamp").is_some());
        if phase == "Succeeded" && group.is_some() {
            return Some(Self { key: key(pod), succeeded: true, group, ..Self::default() });
        }
        let named = items(spec, "/resourceClaims").iter().chain(items(pod, "/status/resourceClaimStatuses"));
        let claims = named.filter_map(|own| Some(own["resourceClaimName"].as_str()?.to_owned())).collect();
        let placement = if bound { None } else { PodInfo::from_json(pod).ok().map(Box::new) };
        let lacks_claims = placement.as_ref().is_some_and(|own| own.awaits_generated_claims());
        let is_held = deleting || lacks_claims || !items(spec, "/schedulingGates").is_empty();
        if matches!(phase, "Succeeded" | "Failed") || (!bound && is_held) {
            return None;
        }
        let mut requests = pod_requests(pod.as_object()?).ok()?;
        requests.set(requests::PODS, 1);
        let (scheduled, lifetime) = (condition(pod, "PodScheduled"), Lifetime::from_json(pod));
        let second = |of: &Value, at: &str| text(of, at).parse().ok().map(Timestamp::as_second);
        let grace = pod["metadata"]["deletionGracePeriodSeconds"].as_i64();
        let reclaims = text(condition(pod, RECLAIMS), "/message").split(' ').next();
        Some(Self {
            key: key(pod),
            uid: text(pod, "/metadata/uid").to_owned(),
            requests,
            claims,
            payer: None,
            priority: spec["priority"].as_i64().unwrap_or(0),
            never_preempts: spec["preemptionPolicy"] == "Never",
            created: text(pod, "/metadata/creationTimestamp").to_owned(),
            bound,
            deleting,
            succeeded: false,
            overdue_at: second(pod, "/metadata/deletionTimestamp")
                .zip(grace)
                .map(|(due, grace)| due.saturating_add(grace)),
            doomed_until: second(condition(pod, DOOMED), "/lastTransitionTime").map(|since| since + DOOMED_FOR),
            lifetime,
            stops_at: lifetime.and_then(|own| own.stopped_at(second(pod, "/status/startTime")?)),
            group,
            labels: (condition(pod, "Ready")["status"] == "True")
                .then(|| serde_json::from_value(pod["metadata"]["labels"].clone()).unwrap_or_default()),
            placement,
            nominated: !bound && !text(pod, "/status/nominatedNodeName").is_empty(),
            unschedulable: !bound && scheduled["reason"] == "Unschedulable",
            reclaims: reclaims.and_then(|count| count.parse().ok()).filter(|_| !bound).unwrap_or(0),
            version: if bound { "" } else { text(pod, "/metadata/resourceVersion") }.to_owned(),
            reported: if scheduled["reason"] == WAITING { text(scheduled, "/message") } else { "" }.to_owned(),
        })
    }
}

/// A PodGroup, with its name.
pub(super) fn group(group: &Value) -> (String, Rules) {
    (key(group).1, Rules::from_json(&group["metadata"]["annotations"], &group["spec"]))
}

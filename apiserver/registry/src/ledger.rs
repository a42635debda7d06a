//! Each node's allocation ledger: what its pods ask for, kept by the store as bounded counters.
//!
//! A binding debits the ledger with the node's allocatable as bound, in the transaction that sets the pod's node; the
//! write that ends or deletes the pod credits it in its own. So two schedulers cannot overcommit a node, and neither
//! has to retry. A pod created with its node already set is recorded without bound, as upstream leaves the judgement
//! to the node. The leader's `ledger_check` compares the ledgers with the pods.
//!
//! A [`reservation`] counts in the ledger like a pod. A binding, a pod created with its node and a resize also debit the
//! namespace's [`share`] of a QuotaPool. Claims have a guard of their own, for their [`devices`].

pub mod devices;
mod follower;
pub mod reservation;
mod share;

use std::collections::{BTreeMap, BTreeSet};
use std::future::Future;
use std::pin::Pin;

use bytes::Bytes;
use quorate_api::name::GroupResource;
use quorate_api::object::Object;
use quorate_api::requests::{AmountError, CPU, HostPort, MEMORY, PODS, Resources, host_ports, pod_requests};
use quorate_api::status::Status;
use quorate_apiserver_storage::by_namespace::ByNamespace;
use quorate_apiserver_storage::{Home, Storage, key, stored_status};
use quorate_raft_store::{Compare, Consistency, Delta, Op, Outcome};
use serde_json::Value;

use self::share::Demand;
use crate::display::{field, items_at};
use crate::guard::{GuardRequest, Guards};

/// The API group of Reservations and QuotaPools.
pub const GROUP: &str = "scheduling.quorate.io";
const PORT_PREFIX: &str = "port/";
/// `port/TCP/80`; a fourth part is an address of the node.
const PORT_PARTS: usize = 3;
/// A port on all of a node's addresses fills the port's counter; one on a single address takes a unit of it.
const WHOLE_PORT: i64 = 1 << 20;

/// What a pod takes: CPU in thousandths, everything else in whole units.
pub type Amounts = BTreeMap<String, i64>;

/// What bindings read beside the pod and its node. Nothing is loaded before the first pod gets a node.
#[derive(Debug)]
struct Caches {
    reservations: ByNamespace,
    shares: share::Shares,
    devices: devices::Inventory,
}

impl Caches {
    fn of(storage: &Storage) -> Result<&Self, Status> {
        storage.cache().ok_or_else(|| Status::internal("the storage's cache is not the ledger's"))
    }
}

impl Default for Caches {
    fn default() -> Self {
        Self {
            reservations: ByNamespace::new(reservation::home()),
            shares: share::Shares::new(),
            devices: devices::Inventory::default(),
        }
    }
}

/// The ledger of one node.
pub fn ledger_key(node: &str) -> Bytes {
    key::internal("ledger", node)
}

/// Guards of every pod write.
pub(crate) fn guards(request: GuardRequest<'_>) -> Pin<Box<dyn Future<Output = Result<Guards, Status>> + Send + '_>> {
    Box::pin(pod_guards(request))
}

/// Guards of every write of a ResourceClaim. Its [`devices::guards`] are made once for the whole transaction.
pub(crate) fn claim_guards(
    request: GuardRequest<'_>,
) -> Pin<Box<dyn Future<Output = Result<Guards, Status>> + Send + '_>> {
    Box::pin(async move {
        let mut guards = Guards { on_violation: Some(overcommitted), ..Guards::default() };
        if let Some(claim) = request.new.as_deref().filter(|claim| devices::allocates(claim, request.old)) {
            let (namespace, demand) = (claim.namespace().unwrap_or_default(), devices::by_class(claim));
            Caches::of(request.storage)?
                .shares
                .debit(&request, namespace, Demand::Devices(&demand), &mut guards)
                .await?;
        }
        Ok(guards)
    })
}

async fn pod_guards(request: GuardRequest<'_>) -> Result<Guards, Status> {
    let charged =
        |pod: Option<&Object>| pod.map_or(Ok(None), |pod| charge(pod).map_err(|error| uncounted(pod, &error)));
    let (before, after) = (charged(request.old)?, charged(request.new.as_deref())?);
    let mut guards = Guards { on_violation: Some(overcommitted), ..Guards::default() };
    if let (Some((_, charged)), Some(_)) = (&before, &after)
        && let Some(growth) = resize_growth(&request, charged)?
    {
        debit_unscheduled(&request, &growth, &mut guards).await?;
    }

    match (before, after) {
        (before, after) if before == after => {}
        (Some((old_node, old)), Some((node, new))) if old_node == node => {
            push(&mut guards, &node, difference(&old, &new), &Amounts::new());
        }
        (before, after) => {
            let binds = request.old.is_some() && before.is_none() && !quorate_env::bugs::happens("unbounded-ledger");
            if let Some((node, amounts)) = before {
                let credit = amounts.into_iter().map(|(name, by)| (name, -by)).collect();
                push(&mut guards, &node, credit, &Amounts::new());
            }
            if let Some((node, amounts)) = after {
                let bounds = if binds { bounds(&request, &node, &amounts, &mut guards).await? } else { Amounts::new() };
                if let (true, Some(pod)) = (binds, request.new.as_deref()) {
                    let (caches, namespace) = (Caches::of(request.storage)?, pod.namespace().unwrap_or_default());
                    caches
                        .shares
                        .debit(&request, namespace, Demand::Pod(&share::unclaimed(pod, amounts.clone())), &mut guards)
                        .await?;
                    let binding = reservation::Binding { pod, node: &node, amounts: &amounts, bounds: &bounds };
                    reservation::claim(&caches.reservations, &request, binding, &mut guards).await?;
                } else if request.old.is_none() {
                    debit_unscheduled(&request, &amounts, &mut guards).await?;
                }
                push(&mut guards, &node, amounts, &bounds);
            }
        }
    }
    Ok(guards)
}

/// What a resize asks for beyond what the pod is `charged`. None for any other update, such as a node's report.
fn resize_growth(request: &GuardRequest<'_>, charged: &Amounts) -> Result<Option<Amounts>, Status> {
    let Some((old, new)) = request.old.zip(request.new.as_deref()) else { return Ok(None) };
    if old.generation() == new.generation() || old.get("/spec") == new.get("/spec") {
        return Ok(None);
    }

    // Without the status: while that calls an earlier resize infeasible, the spec is not charged.
    let asked = |pod: &Object| {
        let spec = pod.get("/spec").map(|spec| ("spec".to_owned(), spec.clone())).into_iter().collect();
        pod_requests(&spec).map_err(|error| uncounted(pod, &error))
    };
    let (before, after) = (asked(old)?, asked(new)?);

    let changed = after.iter().filter(|(name, amount)| *amount != before.get(name));
    let growth = changed.map(|(name, amount)| (name, amount.saturating_sub(charged.get(name).copied().unwrap_or(0))));
    let growth: Amounts = growth.filter(|(_, by)| *by > 0).map(|(name, by)| (name.to_owned(), by)).collect();
    Ok((!growth.is_empty()).then_some(growth))
}

/// Debits a QuotaPool with what a pod takes without a scheduler.
async fn debit_unscheduled(request: &GuardRequest<'_>, amounts: &Amounts, guards: &mut Guards) -> Result<(), Status> {
    let namespace = request.new.as_deref().and_then(Object::namespace).unwrap_or_default();
    guards.on_violation = Some(forbidden_by_pool);

    Caches::of(request.storage)?.shares.debit(request, namespace, Demand::Unscheduled(amounts), guards).await
}

/// 403, as from a ResourceQuota: clients take a 409 to a create or an update for a race, and retry at once.
fn forbidden_by_pool(outcome: &Outcome) -> Status {
    let Outcome::BoundViolated { key, name, .. } = outcome else { return overcommitted(outcome) };
    share::forbidden(key, name).unwrap_or_else(|| overcommitted(outcome))
}

/// What a pod takes is never guessed: the ledger would drift.
pub fn uncounted(pod: &Object, error: &AmountError) -> Status {
    let namespace = pod.namespace().unwrap_or_default();
    Status::internal(format!("what pod {namespace}/{} takes of its node: {error}", pod.name()))
}

fn push(guards: &mut Guards, node: &str, amounts: Amounts, bounds: &Amounts) {
    guards.ops.extend(entry(node, amounts, bounds));
}

/// Nothing where nothing changes.
pub fn entry(node: &str, amounts: Amounts, bounds: &Amounts) -> Option<Op> {
    let deltas: Vec<Delta> = amounts
        .into_iter()
        .filter(|(_, by)| *by != 0)
        .map(|(name, by)| Delta { max: bounds.get(&name).copied(), min: None, by, name })
        .collect();
    (!deltas.is_empty()).then(|| Op::Add { key: ledger_key(node), deltas })
}

pub fn difference(old: &Amounts, new: &Amounts) -> Amounts {
    let amount = |of: &Amounts, name: &String| of.get(name).copied().unwrap_or(0);
    old.keys().chain(new.keys()).map(|name| (name.clone(), amount(new, name) - amount(old, name))).collect()
}

/// The node's allocatable for what the pod asks; the transaction compares that the node is still there. A pod can be
/// bound to a name that no node has (yet): such a binding has no bound.
async fn bounds(
    request: &GuardRequest<'_>,
    node: &str,
    amounts: &Amounts,
    guards: &mut Guards,
) -> Result<Amounts, Status> {
    let nodes = Home::new("", "nodes");
    // The bound may be a heartbeat old; that there is none is only said of the newest state.
    let mut found = request.storage.get(&nodes, "", node, Consistency::Local).await?;
    if found.is_none() {
        found = request.storage.get(&nodes, "", node, Consistency::Linearizable).await?;
    }
    let Some(stored) = found else { return Ok(Amounts::new()) };
    guards.compares.push(Compare::Present { key: stored.key.clone() });
    let Offer { allocatable, capacity } =
        stored.body_as::<Offering>().map_err(stored_status)?.status.unwrap_or_default();
    let allocatable = allocatable.or(capacity).map(|map| Resources::from_json(Some(&map))).transpose();
    let allocatable = allocatable.map_err(|error| stored_status(stored.damaged(&error)))?;
    let mut bounds = Amounts::new();
    // No race between schedulers leads to this, and the node rejects the pod, as it does upstream.
    let exceeds = |whole: &Resources, name: &str| (1..*amounts.get(name).unwrap_or(&0)).contains(&whole.get(name));
    let allocatable = allocatable.filter(|whole| !exceeds(whole, CPU) && !exceeds(whole, MEMORY));
    for (name, by) in amounts {
        if name.starts_with(PORT_PREFIX) {
            bounds.insert(name.clone(), port_bound(name, *by));
        } else if let Some(allocatable) = &allocatable {
            bounds.insert(name.clone(), allocatable.get(name));
        }
    }
    // The pod gets these through a claim, whose devices have their own guard.
    for name in request.new.as_deref().into_iter().flat_map(claimed_resources) {
        bounds.remove(name);
    }
    Ok(bounds)
}

/// As much of a Node as a binding reads.
#[derive(serde::Deserialize)]
struct Offering {
    status: Option<Offer>,
}

#[derive(Default, serde::Deserialize)]
struct Offer {
    allocatable: Option<Value>,
    capacity: Option<Value>,
}

/// The extended resources that the pod gets through a claim.
fn claimed_resources(pod: &Object) -> impl Iterator<Item = &str> {
    let mappings = items_at(pod, "/status/extendedResourceClaimStatus/requestMappings");
    mappings.iter().map(|mapping| field(mapping, "resourceName"))
}

/// A single address can be taken once. Beside a port that is taken whole there is room for nothing.
fn port_bound(name: &str, by: i64) -> i64 {
    match name.split('/').count() {
        PORT_PARTS if by >= WHOLE_PORT => WHOLE_PORT,
        PORT_PARTS => WHOLE_PORT - 1,
        _ => 1,
    }
}

/// 409 that names the guard.
pub(crate) fn overcommitted(outcome: &Outcome) -> Status {
    let Outcome::BoundViolated { key, name, value, bound, .. } = outcome else {
        return Status::internal("a ledger refused without a bound");
    };
    if devices::is_version(key) {
        return devices::raced();
    }
    if let Some(status) = share::exceeded(key, name) {
        return status;
    }
    let key = String::from_utf8_lossy(key);
    let node = key.rsplit('/').next().unwrap_or_default();
    let why = if name.starts_with(PORT_PREFIX) {
        format!("node {node:?} has no free {name}")
    } else {
        format!("node {node:?} has not enough {name}: {value} would be allocated of {bound}")
    };
    Status::conflict(&GroupResource::new("", "nodes"), node, why)
}

/// The node and what a pod takes there; nothing once the pod has ended.
pub fn charge(pod: &Object) -> Result<Option<(String, Amounts)>, AmountError> {
    let text = |place: &str| pod.get(place).and_then(Value::as_str).unwrap_or_default();
    let (node, phase) = (text("/spec/nodeName"), text("/status/phase"));
    if node.is_empty() || matches!(phase, "Succeeded" | "Failed") {
        return Ok(None);
    }
    let requests = pod_requests(pod.as_map())?;
    let mut amounts: Amounts = requests.iter().map(|(name, amount)| (name.to_owned(), amount)).collect();
    amounts.extend(ports(&host_ports(pod.as_map())));
    amounts.insert(PODS.to_owned(), 1);
    Ok(Some((node.to_owned(), amounts)))
}

/// Of each port the address, and the port itself so that a port on every address and one on a single address exclude
/// each other.
fn ports(wanted: &BTreeSet<HostPort>) -> Amounts {
    let mut amounts = Amounts::new();
    for HostPort { protocol, port, ip } in wanted {
        let port = format!("{PORT_PREFIX}{protocol}/{port}");
        let whole = if ip.is_empty() {
            WHOLE_PORT
        } else {
            amounts.insert(format!("{port}/{ip}"), 1);
            1
        };
        let taken = amounts.entry(port).or_default();
        *taken = (*taken + whole).min(WHOLE_PORT);
    }
    amounts
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_pod_takes_what_it_needs_at_its_peak() {
        let pod = json!({"spec": {
            "nodeName": "n",
            "overhead": {"cpu": "10m"},
            "initContainers": [
                {"resources": {"requests": {"cpu": "1", "memory": "1Mi"}}},
                {"restartPolicy": "Always", "resources": {"requests": {"cpu": "100m"}}},
            ],
            "containers": [
                {"resources": {"requests": {"cpu": "200m", "memory": "2Mi"}}, "ports": [{"hostPort": 80}]},
                {"resources": {"requests": {"memory": "1Mi", "example.com/gpu": "1"}}},
            ],
        }});
        let expected: Amounts =
            [("cpu", 1010), ("example.com/gpu", 1), ("memory", 3 << 20), ("pods", 1), ("port/TCP/80", WHOLE_PORT)]
                .map(|(name, amount)| (name.to_owned(), amount))
                .into();
        assert_eq!(charge(&Object::from_value(pod).unwrap()).unwrap(), Some(("n".to_owned(), expected)));
    }

    #[test]
    fn a_port_on_every_address_and_one_on_a_single_address_exclude_each_other() {
        let pod = json!({"spec": {"nodeName": "n", "containers": [{"ports": [
            {"hostPort": 80, "hostIP": "10.0.0.1"}, {"hostPort": 80, "hostIP": "10.0.0.2"}, {"containerPort": 1},
            {"hostPort": 53, "protocol": "UDP", "hostIP": "0.0.0.0"},
        ]}]}});
        let expected: Amounts =
            [("port/TCP/80", 2), ("port/TCP/80/10.0.0.1", 1), ("port/TCP/80/10.0.0.2", 1), ("port/UDP/53", WHOLE_PORT)]
                .map(|(name, amount)| (name.to_owned(), amount))
                .into();
        assert_eq!(ports(&host_ports(pod.as_object().unwrap())), expected);
        let bounds: Vec<i64> = expected.iter().map(|(name, by)| port_bound(name, *by)).collect();
        assert_eq!(bounds, [WHOLE_PORT - 1, 1, 1, WHOLE_PORT]);
    }

    #[test]
    fn what_cannot_be_counted_is_not_nothing() {
        let containers = json!([{"resources": {"requests": {"cpu": "much"}}}]);
        let pod =
            json!({"metadata": {"name": "p", "namespace": "a"}, "spec": {"nodeName": "n", "containers": containers}});
        let pod = Object::from_value(pod).unwrap();
        let refused = uncounted(&pod, &charge(&pod).unwrap_err());
        assert_eq!(
            (refused.code, refused.message.as_str()),
            (
                500,
                "Internal error occurred: what pod a/p takes of its node: the amount of cpu cannot be read: quantities must \
                 match the regular expression '^([+-]?[0-9.]+)([eEinumkKMGTP]*[-+]?[0-9]*)$'"
            )
        );
    }

    #[test]
    fn an_ended_or_unbound_pod_takes_nothing() {
        let pod = |value| charge(&Object::from_value(value).unwrap()).unwrap();
        assert_eq!(pod(json!({"spec": {"nodeName": "n"}, "status": {"phase": "Succeeded"}})), None);
        assert_eq!(pod(json!({"spec": {}})), None);
    }
}

//! A Reservation holds resources and host ports of a node for the next pod of a controller.
//!
//! It counts in the node's ledger like a pod, from the transaction that creates it to the one that deletes it, so it holds
//! against every scheduler and across a change of leader. A binding deletes it in its own transaction if the pod is the one
//! that it is for, or if the pod needs the room and has a higher priority.

use jiff::Timestamp;
use quorate_api::name::GroupResource;
use quorate_api::object::Object;
use quorate_api::status::Status;
use quorate_apiserver_storage::by_namespace::ByNamespace;
use quorate_apiserver_storage::fence::Fence;
use quorate_apiserver_storage::{Home, Storage, Stored, read_status, stored_status};
use quorate_raft_store::{Compare, Numbering, Op, Transaction};
use serde_json::{Value, json};

use super::{Amounts, GROUP, bounds, charge, entry, ledger_key, overcommitted, push};
use crate::guard::{GuardRequest, Guards};

pub const PLURAL: &str = "reservations";

pub fn home() -> Home {
    Home::new(GROUP, PLURAL)
}

/// The node and what the reservation holds there.
pub fn held(reservation: &Object) -> Option<(String, Amounts)> {
    let spec = reservation.get("/spec")?;
    let container = json!({"resources": {"requests": spec["requests"]}, "ports": spec["ports"]});
    let pod = Object::from_value(json!({"spec": {"nodeName": spec["nodeName"], "containers": [container]}})).ok()?;
    charge(&pod).ok()?.filter(|(_, amounts)| amounts.values().all(|amount| *amount >= 0))
}

fn credit(node: &str, amounts: &Amounts) -> Option<Op> {
    entry(node, amounts.iter().map(|(name, by)| (name.clone(), -by)).collect(), &Amounts::new())
}

/// Guards of every write of a Reservation.
pub async fn guards(request: GuardRequest<'_>) -> Result<Guards, Status> {
    let (before, new) = (request.old.and_then(held), request.new.as_deref());
    let after = new.and_then(held);
    let mut guards = Guards { on_violation: Some(overcommitted), ..Guards::default() };
    if request.old.is_some() && before == after {
        return Ok(guards);
    }
    guards.ops.extend(before.and_then(|(node, amounts)| credit(&node, &amounts)));
    let Some(new) = new else { return Ok(guards) };
    let refused = |why: String| Status::forbidden(&GroupResource::new(GROUP, PLURAL), new.name(), why);
    let (node, amounts) =
        after.ok_or_else(|| refused("it needs spec.nodeName, and spec.requests of non-negative quantities".into()))?;
    let mut existence = Guards::default();
    let bounds = bounds(&request, &node, &amounts, &mut existence).await?;
    if existence.compares.is_empty() {
        return Err(refused(format!("node {node:?} does not exist")));
    }
    push(&mut guards, &node, amounts, &bounds);
    Ok(guards.and(existence))
}

/// Deletes all reservations and credits their ledgers, before their definition is deleted.
pub async fn release_all(storage: &Storage, fence: &Fence) -> Result<bool, Status> {
    let (all, _revision) = storage.all(&home(), "").await?;
    for stored in &all {
        let (mut guards, object) = (Guards::default(), stored.object().map_err(stored_status)?);
        let (node, amounts) = held(&object).unwrap_or_default();
        release(&mut guards, stored, &node, &amounts);
        guards.compares.push(fence.compare());
        let transaction = Transaction { compares: guards.compares, then: guards.ops, numbering: Numbering::PerObject };
        storage.commit(transaction).await?;
    }
    Ok(all.is_empty())
}

fn release(guards: &mut Guards, stored: &Stored, node: &str, amounts: &Amounts) {
    guards.compares.push(Compare::ModRevision { key: stored.key.clone(), revision: stored.revision });
    guards.ops.push(Op::Delete { key: stored.key.clone() });
    guards.ops.extend(credit(node, amounts));
}

/// A pod on its way to a node.
#[derive(Clone, Copy)]
pub(super) struct Binding<'a> {
    pub(super) pod: &'a Object,
    pub(super) node: &'a str,
    pub(super) amounts: &'a Amounts,
    pub(super) bounds: &'a Amounts,
}

/// Releases the reservations that the binding consumes or displaces. The credits must precede the pod's debit.
pub(super) async fn claim(
    known: &ByNamespace,
    request: &GuardRequest<'_>,
    binding: Binding<'_>,
    guards: &mut Guards,
) -> Result<(), Status> {
    let all = known.of("", request.storage).await?;
    // The pods of a gang share a transaction, which can delete a key only once.
    if all.is_empty() || binding.pod.get("/spec/schedulingGroup").is_some() {
        return Ok(());
    }
    let (mut stored, mut on_node) = (Vec::new(), Vec::new());
    for each in all {
        let object = each.object().map_err(stored_status)?;
        if let Some((_, amounts)) = held(&object).filter(|(node, _)| node == binding.node) {
            stored.push(each);
            on_node.push((object, amounts));
        }
    }
    if on_node.is_empty() {
        return Ok(());
    }
    let ledger = request.storage.store().counters(ledger_key(binding.node)).await.map_err(read_status)?;
    for index in released(&on_node, binding, ledger, request.env.clock.wall()) {
        release(guards, &stored[index], binding.node, &on_node[index].1);
    }
    Ok(())
}

/// The pod's own reservation, then as few as it takes of those that have expired or have a lower priority, least important first.
fn released(on_node: &[(Object, Amounts)], binding: Binding<'_>, mut ledger: Amounts, now: Timestamp) -> Vec<usize> {
    let priority = |object: &Object| object.get("/spec/priority").and_then(Value::as_i64).unwrap_or(0);
    let rank = |object: &Object| {
        let expires = object.get("/spec/expirationTime").and_then(Value::as_str).and_then(|time| time.parse().ok());
        if expires.is_some_and(|expires: Timestamp| expires <= now) { i64::MIN } else { priority(object) }
    };
    let own = on_node.iter().position(|(reservation, _)| is_for(reservation, binding.pod));
    let mut weaker: Vec<usize> =
        (0..on_node.len()).filter(|at| Some(*at) != own && rank(&on_node[*at].0) < priority(binding.pod)).collect();
    weaker.sort_by_key(|at| rank(&on_node[*at].0));
    let mut chosen = Vec::new();
    for at in own.into_iter().chain(weaker) {
        let amount = |of: &Amounts, name: &String| of.get(name).copied().unwrap_or(0);
        let helps = binding.bounds.iter().any(|(name, bound)| {
            let wanted = amount(binding.amounts, name);
            wanted > 0 && amount(&ledger, name).saturating_add(wanted) > *bound && amount(&on_node[at].1, name) > 0
        });
        if helps || Some(at) == own {
            for (name, by) in &on_node[at].1 {
                *ledger.entry(name.clone()).or_default() -= by;
            }
            chosen.push(at);
        }
    }
    chosen
}

fn is_for(reservation: &Object, pod: &Object) -> bool {
    let Some(spec) = reservation.get("/spec") else { return false };
    let mut owners = pod.get("/metadata/ownerReferences").and_then(Value::as_array).into_iter().flatten();
    let is_owner = |owner: &Value| {
        owner["controller"] == true && owner["kind"] == spec["owner"]["kind"] && owner["name"] == spec["owner"]["name"]
    };
    reservation.namespace() == pod.namespace()
        && owners.any(is_owner)
        && spec["podName"].as_str().is_none_or(|name| name == pod.name())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn reservation(owner: &str, priority: i64, expires: &str) -> (Object, Amounts) {
        let spec = json!({
            "nodeName": "n", "owner": {"kind": "ReplicaSet", "name": owner}, "priority": priority,
            "expirationTime": expires, "requests": {"cpu": "1"},
        });
        let object = Object::from_value(json!({"metadata": {"namespace": "a"}, "spec": spec})).unwrap();
        let (_, amounts) = held(&object).unwrap();
        (object, amounts)
    }

    #[test]
    fn a_binding_releases_its_own_reservation_and_only_the_weaker_ones_that_it_needs() {
        let (live, expired) = ("2026-01-01T00:01:00Z", "2026-01-01T00:00:00Z");
        let on_node = [reservation("web", 5, live), reservation("db", 1, live), reservation("old", 9, expired)];
        for (owner, priority, cpu, wanted) in [
            ("other", 0, 1000, vec![]),
            ("web", 5, 1000, vec![0]),
            ("other", 1, 3000, vec![2]),
            ("other", 6, 3000, vec![2, 1]),
            ("other", 6, 4000, vec![2, 1, 0]),
        ] {
            let owners = json!([{"controller": true, "kind": "ReplicaSet", "name": owner}]);
            let pod =
                json!({"metadata": {"namespace": "a", "ownerReferences": owners}, "spec": {"priority": priority}});
            let cpus = |amount| Amounts::from([("cpu".to_owned(), amount)]);
            let pod = Object::from_value(pod).unwrap();
            let binding = Binding { pod: &pod, node: "n", amounts: &cpus(cpu), bounds: &cpus(4000) };
            assert_eq!(released(&on_node, binding, cpus(3000), expired.parse().unwrap()), wanted, "{owner} {cpu}");
        }
    }
}

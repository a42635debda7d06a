//! What the loss of some nodes would do to their pods, by disruption budgets and the scheduler's own filters. Writes nothing.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use futures::future::BoxFuture;
use quorate_api::requests::{CPU, MEMORY};
use quorate_env::Env;
use quorate_reflector::client::{Resource, items, text};
use serde_json::Value;

use super::why::{LIST_TIMEOUT, WhyError, snapshot};
use crate::api::{self, PODS, condition};
use crate::filter::{Filter, FilterSet};
use crate::pod::PodInfo;
use crate::profile;
use crate::schedule::{Decision, schedule};
use crate::view::View;

/// The controllers whose pod template can name a node.
static TEMPLATES: [Resource; 4] = [
    Resource::new("apps/v1", "replicasets", "ReplicaSet"),
    Resource::new("apps/v1", "statefulsets", "StatefulSet"),
    Resource::new("batch/v1", "jobs", "Job"),
    Resource::new("v1", "replicationcontrollers", "ReplicationController"),
];

#[derive(Debug, Default)]
pub struct Loss {
    /// Budgets that it would break, and pods for which no node has the capacity.
    pub objections: Vec<String>,
    /// Workloads that would have no pod left, whatever the capacity.
    pub outages: Vec<String>,
    /// Pods that would stay down whatever the capacity.
    pub notes: Vec<String>,
}

/// A pod of a lost node, as its replacement would be.
struct Displaced {
    pod: PodInfo,
    workload: String,
    is_ready: bool,
    /// It tolerates an unreachable node without a time limit.
    is_never_evicted: bool,
}

/// What the scheduler's view lacks.
#[derive(Default)]
struct Census {
    displaced: Vec<Displaced>,
    /// Workloads with a ready pod on a node that stays.
    surviving: BTreeSet<String>,
    /// Controllers whose template names a lost node, so that their pods bypass the scheduler.
    pinned: BTreeSet<String>,
    /// Controllers that replace a pod only once its node has reported that it has stopped.
    awaiting_exit: BTreeSet<String>,
}

pub fn loss(client: kube::Client, nodes: BTreeSet<String>, env: Env) -> BoxFuture<'static, Result<Loss, WhyError>> {
    Box::pin(async move {
        let mut view = snapshot(client.clone(), profile::DEFAULT_NAME, &env, LIST_TIMEOUT).await?;
        let client = api::client(client, env);

        let mut census = Census::default();
        let mut visit = |pod: &Value| census.add_pod(pod, &nodes);
        api::each(&client, &PODS, "", &mut visit).await.map_err(|_cause| WhyError::NotListed)?;
        for resource in &TEMPLATES {
            let mut visit = |controller: &Value| census.add_controller(&resource.kind, controller, &nodes);
            api::each(&client, resource, "", &mut visit).await.map_err(|_cause| WhyError::NotListed)?;
        }

        Ok(assess(&mut view, &nodes, census))
    })
}

impl Census {
    fn add_pod(&mut self, pod: &Value, lost: &BTreeSet<String>) {
        let is_ready = condition(pod, "Ready")["status"] == "True";

        if lost.contains(text(pod, "/spec/nodeName")) {
            self.displaced.extend(replacement(pod).map(|own| Displaced {
                pod: own,
                workload: workload(pod),
                is_ready,
                is_never_evicted: is_never_evicted(pod),
            }));
        } else if is_ready && pod["metadata"]["deletionTimestamp"].is_null() {
            self.surviving.insert(workload(pod));
        }
    }

    fn add_controller(&mut self, kind: &str, controller: &Value, lost: &BTreeSet<String>) {
        let own = || label(kind, text(controller, "/metadata/namespace"), text(controller, "/metadata/name"));

        if lost.contains(text(controller, "/spec/template/spec/nodeName")) {
            self.pinned.insert(own());
        }
        if kind == "StatefulSet" || controller["spec"]["podReplacementPolicy"] == "Failed" {
            self.awaiting_exit.insert(own());
        }
    }
}

/// The first toleration that matches the taint decides.
fn is_never_evicted(pod: &Value) -> bool {
    let matches = |toleration: &&Value| {
        matches!(text(toleration, "/key"), "" | "node.kubernetes.io/unreachable")
            && matches!(text(toleration, "/effect"), "" | "NoExecute")
            && text(toleration, "/value").is_empty()
    };
    items(pod, "/spec/tolerations").iter().find(matches).is_some_and(|found| found["tolerationSeconds"].is_null())
}

/// The pod's generated claims stand in for those that its replacement would get.
fn replacement(pod: &Value) -> Option<PodInfo> {
    let mut unbound = pod.clone();
    unbound["spec"].as_object_mut()?.remove("nodeName");
    let mut own = PodInfo::from_json(&unbound).ok().filter(|own| !own.finished && !own.deleting)?;

    // Under its old UID it would keep the devices that are reserved for it. Under a new one it owns no claim.
    own.uid.push_str("-replacement");
    own.claims.values_mut().for_each(|is_generated| *is_generated = false);
    for claim in own.devices.iter_mut().flat_map(|devices| &mut devices.claims) {
        claim.is_generated = false;
    }
    Some(own)
}

/// The pod's controller, or the pod itself. The ReplicaSets of one Deployment count as one.
fn workload(pod: &Value) -> String {
    let namespace = text(pod, "/metadata/namespace");
    let Some(owner) = items(pod, "/metadata/ownerReferences").iter().find(|owner| owner["controller"] == true) else {
        return label("Pod", namespace, text(pod, "/metadata/name"));
    };

    let name = text(owner, "/name");
    match name.strip_suffix(&format!("-{}", text(pod, "/metadata/labels/pod-template-hash"))) {
        Some(deployment) if owner["kind"] == "ReplicaSet" => label("Deployment", namespace, deployment),
        _ => label(text(owner, "/kind"), namespace, name),
    }
}

fn label(kind: &str, namespace: &str, name: &str) -> String {
    format!("{kind} {namespace}/{name}")
}

fn assess(view: &mut View, nodes: &BTreeSet<String>, census: Census) -> Loss {
    let Census { displaced: mut pods, mut surviving, pinned, awaiting_exit } = census;
    let (mut loss, mut disrupted) = (Loss::default(), BTreeMap::new());
    for Displaced { pod, .. } in pods.iter().filter(|own| own.is_ready) {
        for (key, budget) in view.preemption.budgets_of(pod) {
            disrupted.entry(key.clone()).or_insert((budget.allowed, 0)).1 += 1;
        }
    }
    for ((namespace, name), (allowed, lost)) in disrupted.into_iter().filter(|(_, (allowed, lost))| lost > allowed) {
        loss.objections
            .push(format!("the disruption budget {namespace}/{name} allows {allowed} of {lost} disruptions"));
    }
    for Displaced { pod, .. } in &pods {
        view.remove_pod(&pod.key);
    }
    for node in nodes {
        view.remove_node(node);
    }

    pods.sort_by_key(|Displaced { pod, .. }| Reverse((pod.priority, pod.requests.get(CPU), pod.requests.get(MEMORY))));
    let mut stranded = BTreeSet::new();
    for (sequence, Displaced { pod, workload, is_never_evicted, .. }) in (0..).zip(pods) {
        let name = format!("pod {}/{}", pod.key.0, pod.key.1);
        let note = match &pod.controller {
            // Daemons and static pods belong to their machine.
            Some(owner) if matches!(owner.kind.as_str(), "DaemonSet" | "Node") => continue,
            None => format!("{name} has no controller, and would not be replaced"),
            Some(owner) if pinned.contains(&label(&owner.kind, &pod.key.0, &owner.name)) => {
                format!("{name} would wait for its node, which its template names")
            }
            Some(_) => match schedule(&profile::DEFAULT, view, &pod, sequence) {
                Decision::Bind { node } => {
                    // An orderly shutdown does replace these pods, so they need the capacity too.
                    view.put_pod(PodInfo { node_name: node, ..pod });
                    if !is_never_evicted && !awaiting_exit.contains(&workload) {
                        surviving.insert(workload);
                        continue;
                    }
                    format!("{name} would not be replaced until its node returns or is deleted")
                }
                Decision::Unschedulable(mut diagnosis) => {
                    diagnosis.preemption = None;
                    if diagnosis.rules.intersects(FilterSet::new(&[Filter::Resources])) {
                        loss.objections.push(format!("{name} would find no capacity: {diagnosis}"));
                        continue;
                    }
                    format!("{name} would wait for its node: {diagnosis}")
                }
            },
        };
        loss.notes.push(note);
        stranded.insert(workload);
    }

    loss.outages =
        stranded.difference(&surviving).map(|workload| format!("{workload} would have no pod left")).collect();
    loss
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::devices::Kind;
    use crate::node::NodeInfo;

    /// A ready pod that only `node` can run. `owner` is `KIND/NAME`, or empty.
    fn pod(name: &str, owner: &str, node: &str) -> Value {
        let owner = owner
            .split_once('/')
            .map(|(kind, name)| json!({"apiVersion": "v1", "kind": kind, "name": name, "controller": true}));
        let labels = json!({"pod-template-hash": name});
        json!({
            "metadata": {"namespace": "shop", "name": name, "labels": labels, "ownerReferences": Vec::from_iter(owner)},
            "spec": {"nodeName": node, "nodeSelector": {"host": node}, "containers": [{}]},
            "status": {"conditions": [{"type": "Ready", "status": "True"}]},
        })
    }

    fn without(mut pod: Value, part: &str, field: &str) -> Value {
        pod[part].as_object_mut().unwrap().remove(field);
        pod
    }

    /// The nodes `a` and `b`.
    fn cluster() -> View {
        let mut view = View::default();
        for name in ["a", "b"] {
            let allocatable = json!({"cpu": "4", "memory": "8Gi", "pods": "10"});
            let node = json!({"metadata": {"name": name, "labels": {"host": name}}, "spec": {}, "status": {"allocatable": allocatable}});
            view.put_node(NodeInfo::from_json(&node).unwrap());
        }
        view
    }

    /// The node `a` is lost. The template of the StatefulSet `named` names it.
    fn outages(pods: &[Value]) -> Vec<String> {
        let lost = BTreeSet::from(["a".to_owned()]);
        let mut census = Census::default();
        let named = json!({"metadata": {"namespace": "shop", "name": "named"}, "spec": {"template": {"spec": {"nodeName": "a"}}}});
        census.add_controller("StatefulSet", &named, &lost);
        for (kind, name, policy) in
            [("StatefulSet", "db", None), ("Job", "once", Some("Failed")), ("Job", "free", None)]
        {
            let metadata = json!({"namespace": "shop", "name": name});
            census.add_controller(
                kind,
                &json!({"metadata": metadata, "spec": {"podReplacementPolicy": policy}}),
                &lost,
            );
        }
        for pod in pods {
            census.add_pod(pod, &lost);
        }

        assess(&mut cluster(), &lost, census).outages
    }

    /// Two pods hold the two devices of the lost node `a`, and `b` has `spare` devices.
    fn objections_with_devices(spare: usize) -> Vec<String> {
        let mut view = cluster();
        view.devices.put(Kind::Classes, &(String::new(), "gpu".to_owned()), Some(&json!({"spec": {}})));
        for (node, count) in [("a", 2), ("b", spare)] {
            let devices: Vec<Value> = (0..count).map(|number| json!({"name": format!("g{number}")})).collect();
            let pool = json!({"name": node, "resourceSliceCount": 1});
            let slice = json!({"spec": {"driver": "d", "nodeName": node, "pool": pool, "devices": devices}});
            view.devices.put(Kind::Slices, &(String::new(), node.to_owned()), Some(&slice));
        }

        let lost = BTreeSet::from(["a".to_owned()]);
        let mut census = Census::default();
        for name in ["g0", "g1"] {
            let owner = json!({"kind": "Pod", "name": name, "uid": name, "controller": true});
            let result = json!({"request": "r", "driver": "d", "pool": "a", "device": name});
            let claim = json!({
                "metadata": {"ownerReferences": [owner], "finalizers": ["resource.kubernetes.io/delete-protection"]},
                "spec": {"devices": {"requests": [{"name": "r", "exactly": {"deviceClassName": "gpu"}}]}},
                "status": {"allocation": {"devices": {"results": [result]}}, "reservedFor": [owner]},
            });
            view.devices.put(Kind::Claims, &("shop".to_owned(), name.to_owned()), Some(&claim));

            let mut holder = without(pod(name, "Job/train", "a"), "spec", "nodeSelector");
            holder["metadata"]["uid"] = json!(name);
            holder["spec"]["resourceClaims"] = json!([{"name": "gpu", "resourceClaimTemplateName": "gpu"}]);
            holder["status"]["resourceClaimStatuses"] = json!([{"name": "gpu", "resourceClaimName": name}]);
            view.put_pod(PodInfo::from_json(&holder).unwrap());
            census.add_pod(&holder, &lost);
        }

        let loss = assess(&mut view, &lost, census);
        assert_eq!(loss.notes, [""; 0]);
        loss.objections
    }

    #[test]
    fn each_replacement_needs_a_free_device() {
        assert_eq!([0, 1, 2].map(|spare| objections_with_devices(spare).len()), [2, 1, 0]);
    }

    #[test]
    fn a_workload_without_a_ready_or_replaceable_pod_is_an_outage() {
        let only = pod("db-0", "StatefulSet/db", "a");
        let unready = without(pod("db-1", "StatefulSet/db", "b"), "status", "conditions");
        let named = without(pod("named-0", "StatefulSet/named", "a"), "spec", "nodeSelector");

        assert_eq!(
            outages(&[only, unready, named, pod("bare", "", "a"), pod("h1", "ReplicaSet/web-h1", "a")]),
            ["Deployment shop/web", "Pod shop/bare", "StatefulSet shop/db", "StatefulSet shop/named"]
                .map(|workload| format!("{workload} would have no pod left"))
        );
    }

    #[test]
    fn a_pod_that_could_move_but_is_not_replaced_is_an_outage() {
        let movable = |name, owner| without(pod(name, owner, "a"), "spec", "nodeSelector");
        let tolerating = |name, owner, seconds: Option<u32>| {
            let mut pod = movable(name, owner);
            pod["spec"]["tolerations"] =
                json!([{"operator": "Exists", "effect": "NoExecute", "tolerationSeconds": seconds}]);
            pod
        };

        let pods = [
            movable("db-0", "StatefulSet/db"),
            movable("once", "Job/once"),
            tolerating("h1", "ReplicaSet/stays-h1", None),
            tolerating("h2", "ReplicaSet/goes-h2", Some(300)),
        ];
        assert_eq!(
            outages(&pods),
            ["Deployment shop/stays", "Job shop/once", "StatefulSet shop/db"]
                .map(|workload| format!("{workload} would have no pod left"))
        );
    }

    #[test]
    fn replicas_replacements_daemons_and_static_pods_are_no_outage() {
        let pods = [
            pod("db-0", "StatefulSet/db", "a"),
            pod("db-1", "StatefulSet/db", "b"),
            pod("old", "ReplicaSet/web-old", "a"),
            pod("new", "ReplicaSet/web-new", "b"),
            without(pod("free", "Job/free", "a"), "spec", "nodeSelector"),
            pod("daemon", "DaemonSet/daemon", "a"),
            pod("static", "Node/a", "a"),
        ];
        assert_eq!(outages(&pods), [""; 0]);
    }
}

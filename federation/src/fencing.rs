//! The hub's side of at-most-one: marks the pods that need a Lease, and grants each Lease to one cluster at a time.
//!
//! Placement moves an at-most-one copy like any other. Safety comes from the nodes, which run a marked pod only while
//! they hold its Lease, and from the arbiter, which grants it to another cluster only after it has expired.
//! `docs/federation/fencing.md` states the guarantee and its assumptions.

pub mod arbiter;

use quorate_api::quorate::fencing::{DECISION_ANNOTATION, FENCING_LABEL, WORKLOAD_ANNOTATION};
use serde_json::{Value, json};

use crate::cluster::Cluster;

/// On a custom resource, set to "true": its operator runs no pods for it, so there is nothing to fence.
pub(crate) const NO_PODS_ANNOTATION: &str = "federation.quorate.io/runs-no-pods";
/// Where the built-in kinds, and custom resources that follow them, keep a pod template.
const TEMPLATES: [&str; 3] = ["/spec/template", "/spec/jobTemplate/spec/template", "/template"];

/// Why the cluster cannot enforce at-most-one, if it cannot.
pub(crate) fn refusal(cluster: &Cluster) -> Option<String> {
    let status = &cluster.status;
    let cause = match status.distribution.as_str() {
        _ if status.at_most_one => return None,
        "" => "the hub has not reached it; see its Ready condition".to_owned(),
        "Quorate" if status.nodes == 0 => "it has no nodes".to_owned(),
        "Quorate" => format!(
            "some of its nodes have no fencing watchdog, which needs real containers and the pids cgroup controller; \
             list them with `kubectl get nodes -l '!{FENCING_LABEL}'`"
        ),
        _ => "it is not a Quorate cluster, and a kubelet does not stop pods when a Lease expires".to_owned(),
    };
    Some(format!("cannot enforce at-most-one: {cause}"))
}

/// Whether an operator may build pods for this custom resource that [`decorate`] cannot mark.
pub(crate) fn escapes(custom_resource: &Value) -> bool {
    let is_template = |pointer| custom_resource.pointer(pointer).is_some_and(|it| it["spec"]["containers"].is_array());
    custom_resource["metadata"]["annotations"][NO_PODS_ANNOTATION] != "true" && !TEMPLATES.into_iter().any(is_template)
}

/// Marks the pods of a rendered copy. Objects without a pod template stay as they are.
pub(crate) fn decorate(copy: &mut Value, decision: &str) {
    let text = |pointer| copy.pointer(pointer).and_then(Value::as_str).unwrap_or_default();
    let workload = format!("{}/{}", text("/kind"), text("/metadata/name"));
    let own = (text("/apiVersion") == "v1" && text("/kind") == "Pod").then_some("");
    for pointer in own.into_iter().chain(TEMPLATES) {
        let Some(template) = copy.pointer_mut(pointer).filter(|it| it["spec"]["containers"].is_array()) else {
            continue;
        };
        let annotations = object(object(template, "metadata"), "annotations");
        annotations[WORKLOAD_ANNOTATION] = json!(workload);
        annotations[DECISION_ANNOTATION] = json!(decision);
        // A node that joins later and ignores the annotations must not run the pod.
        object(object(template, "spec"), "nodeSelector")[FENCING_LABEL] = json!("true");
    }
}

/// Whether [`decorate`] has marked the copy's pods.
pub(crate) fn is_decorated(copy: &Value) -> bool {
    let is_marked = |template: &Value| template["metadata"]["annotations"][WORKLOAD_ANNOTATION].is_string();
    is_marked(copy) || TEMPLATES.into_iter().filter_map(|pointer| copy.pointer(pointer)).any(is_marked)
}

/// The object in a field of `parent`. Anything else that is there is replaced.
fn object<'a>(parent: &'a mut Value, field: &str) -> &'a mut Value {
    let child = &mut parent[field];
    if !child.is_object() {
        *child = json!({});
    }
    child
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_pod_template_is_marked_and_nothing_else() {
        let pod = json!({"metadata": {"annotations": {WORKLOAD_ANNOTATION: "forged"}}, "spec": {"containers": []}});
        for (kind, pointer, mut copy) in [
            ("Pod", "", pod.clone()),
            ("Deployment", "/spec/template", json!({"spec": {"template": pod}})),
            ("CronJob", TEMPLATES[1], json!({"spec": {"jobTemplate": {"spec": {"template": pod}}}})),
        ] {
            (copy["apiVersion"], copy["kind"], copy["metadata"]["name"]) = (json!("v1"), json!(kind), json!("db"));
            decorate(&mut copy, "shop.main");
            let template = copy.pointer(pointer).unwrap();
            let annotations = json!({WORKLOAD_ANNOTATION: format!("{kind}/db"), DECISION_ANNOTATION: "shop.main"});
            assert_eq!(template["metadata"]["annotations"], annotations);
            assert_eq!(template["spec"]["nodeSelector"], json!({FENCING_LABEL: "true"}));
        }
        let other = json!({"kind": "Report", "spec": {"template": "text"}});
        let mut copy = other.clone();
        decorate(&mut copy, "shop.main");
        assert_eq!(copy, other);
    }

    #[test]
    fn a_refusal_names_its_cause() {
        let mut cluster = Cluster::default();
        assert!(refusal(&cluster).unwrap().contains("the hub has not reached it"));
        (cluster.status.distribution, cluster.status.nodes) = ("Kubernetes".to_owned(), 3);
        assert!(refusal(&cluster).unwrap().contains("not a Quorate cluster"));
        cluster.status.distribution = "Quorate".to_owned();
        assert!(refusal(&cluster).unwrap().contains("no fencing watchdog"));
        cluster.status.at_most_one = true;
        assert_eq!(refusal(&cluster), None);
    }
}

//! An object on the hub, reduced to what may be sent to a member.

use std::sync::Arc;

use serde_json::{Map, Value, json};

use super::kinds::{self, Kind, ObjectKey};
use crate::client::{items, text};
use crate::placement::decision::{Assignment, Decision};
use crate::placement::divide::divide;
use crate::placement::is_system_namespace;
use crate::propagate::LOCAL_LABEL;
use crate::propagate::decisions::render::IMPORTED;

const RELEASE_NAMESPACE: &str = "meta.helm.sh/release-namespace";
pub(crate) const POD_SECURITY: &str = "pod-security.kubernetes.io/enforce";
/// Labels that the hub's API server generated.
const GENERATED_LABELS: [&str; 3] =
    ["controller-uid", "batch.kubernetes.io/controller-uid", "kubernetes.io/metadata.name"];
const HUB_ANNOTATIONS: [&str; 2] =
    ["kubectl.kubernetes.io/last-applied-configuration", "deployment.kubernetes.io/revision"];

// With `Eq`, an `Arc` compares its address before its content.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Template {
    pub key: ObjectKey,
    pub kind: Arc<Kind>,
    pub uid: String,
    pub generation: i64,
    /// In seconds since 1970.
    pub created: i64,
    pub body: Value,
    /// A Job or Pod that has run to its end, and must not run again elsewhere.
    pub finished: bool,
}

impl Template {
    /// Enough of the object for an Event about it.
    pub(crate) fn reference(&self) -> Value {
        let (key, resource) = (&self.key, &self.kind.resource);
        let namespace = if key.is_namespace() { "" } else { &*key.namespace };
        let metadata = json!({"namespace": namespace, "name": key.name, "uid": self.uid});
        json!({"apiVersion": resource.api_version, "kind": resource.kind, "metadata": metadata})
    }

    /// `None` for what is never copied, and for what is being deleted.
    pub(crate) fn new(kind: &Arc<Kind>, object: &Value) -> Option<Self> {
        if is_never_copied(&ObjectKey::of(&kind.id, object), object) { None } else { Self::reduce(kind, object) }
    }

    /// Whether an object that is not copied may have been before, and its copies may hold data.
    pub(crate) fn is_withheld(kind: &Arc<Kind>, object: &Value) -> bool {
        Self::reduce(kind, object).is_some_and(|template| template.can_be_pinned())
    }

    fn reduce(kind: &Arc<Kind>, object: &Value) -> Option<Self> {
        let key = ObjectKey::of(&kind.id, object);
        if !object["metadata"]["deletionTimestamp"].is_null() {
            return None;
        }
        let fields = object.as_object()?.iter().filter(|(name, _)| !matches!(name.as_str(), "metadata" | "status"));
        let mut body = Value::Object(fields.map(|(name, value)| (name.clone(), value.clone())).collect());
        let kept = |field: &str, dropped: &[&str]| -> Map<String, Value> {
            let entries = object["metadata"][field].as_object().into_iter().flatten();
            entries.filter(|(name, _)| !dropped.contains(&name.as_str())).map(|(k, v)| (k.clone(), v.clone())).collect()
        };
        body["metadata"] = json!({
            "name": key.name,
            "labels": kept("labels", &GENERATED_LABELS),
            "annotations": kept("annotations", &HUB_ANNOTATIONS),
        });
        if kind.namespaced {
            body["metadata"]["namespace"] = json!(key.namespace);
        }
        remove_allocations(&kind.id, object, &mut body);
        let (uid, finished) = (text(object, "/metadata/uid").to_owned(), is_finished(&kind.id, &object["status"]));
        let generation = object["metadata"]["generation"].as_i64().unwrap_or_default();
        let created = text(object, "/metadata/creationTimestamp").parse().map_or(0, jiff::Timestamp::as_second);
        Some(Self { key, kind: Arc::clone(kind), uid, generation, created, body, finished })
    }

    pub(crate) fn replicas(&self) -> Option<u32> {
        self.body.pointer(self.kind.replicas.as_ref()?)?.as_u64()?.try_into().ok()
    }

    pub(crate) fn is_workload(&self) -> bool {
        self.kind.replicas.is_some() || kinds::pod_spec(&self.kind.id).is_some()
    }

    /// Whether its author expects it to run somewhere.
    pub(crate) fn needs_placement(&self) -> bool {
        self.is_workload() && self.kind.namespaced && !self.finished
    }

    pub(crate) fn has_container(&self, name: &str) -> bool {
        let spec = kinds::pod_spec(&self.kind.id).unwrap_or("/spec/template/spec");
        let has = |list: &str| items(&self.body, &format!("{spec}/{list}")).iter().any(|found| found["name"] == name);
        has("containers") || has("initContainers")
    }

    pub(crate) fn has_claims(&self) -> bool {
        let spec = kinds::pod_spec(&self.kind.id).and_then(|pointer| self.body.pointer(pointer));
        let mounts_claim =
            |spec| items(spec, "/volumes").iter().any(|volume| volume["persistentVolumeClaim"].is_object());
        spec.is_some_and(mounts_claim) || !items(&self.body, "/spec/volumeClaimTemplates").is_empty()
    }

    /// As [`Self::has_claims`], and for a custom resource also wherever its spec names a claim.
    pub(crate) fn uses_claims(&self) -> bool {
        self.has_claims() || self.kind.definition.is_some() && names_claim(&self.body["spec"])
    }

    /// Whether it can run pods. Other objects go to every cluster that needs them.
    pub(crate) fn can_be_pinned(&self) -> bool {
        self.is_workload() || self.kind.definition.is_some()
    }

    /// Of the Helm release that it is part of.
    pub(crate) fn release_namespace(&self) -> Option<&str> {
        self.body["metadata"]["annotations"][RELEASE_NAMESPACE].as_str()
    }

    /// Whether at-most-one refuses it.
    pub(crate) fn escapes_fencing(&self) -> bool {
        self.kind.definition.is_some() && crate::fencing::escapes(&self.body)
    }

    /// Whether deleting a copy would delete data. Such a copy goes only when its template does.
    pub(crate) fn holds_data(&self) -> bool {
        let retention = self.body["spec"]["persistentVolumeClaimRetentionPolicy"].as_object();
        let deletes_claims = retention.is_some_and(|policy| policy.values().any(|when| when == "Delete"));
        deletes_claims && self.has_claims() || kinds::is_data(&self.kind.id)
    }

    /// Whether it runs in one cluster of a divided decision.
    pub(crate) fn is_indivisible(&self) -> bool {
        kinds::is_indivisible(&self.kind.id)
    }

    /// Whether `quorate federation adopt` has made it from a member's object.
    pub(crate) fn is_imported(&self) -> bool {
        self.body["metadata"]["annotations"][IMPORTED] == "true"
    }

    /// A cluster that was added after the object was created must not take it over and run it again.
    pub(crate) fn older_clusters(&self, clusters: &[Assignment], decision: &Decision) -> Vec<Assignment> {
        let added = |cluster: &Assignment| decision.added.get(&cluster.name).copied().unwrap_or(i64::MIN);
        let cutoff = clusters.iter().map(added).min().unwrap_or_default().max(self.created - 1);
        clusters.iter().filter(|cluster| added(cluster) <= cutoff).cloned().collect()
    }

    /// The clusters that get a copy under the decision, each with its replicas if the object has any.
    pub(crate) fn shares<'a>(&self, decision: &'a Decision) -> Vec<(&'a str, Option<u32>)> {
        let pinned = decision.pinned.get(&self.key.to_string());
        if !self.is_workload() && pinned.is_none() {
            return decision.involved().into_iter().map(|cluster| (cluster, None)).collect();
        }
        let clusters = pinned.unwrap_or(&decision.clusters);
        let names = clusters.iter().map(|assignment| assignment.name.as_str());
        let object = format!("{}/{}", self.key.namespace, self.key);
        match self.replicas() {
            Some(total) if decision.divided => {
                names.zip(divide(total, clusters, &object).into_iter().map(Some)).collect()
            }
            // These count as one replica: dividing must not run them once in each cluster.
            None if decision.divided && self.is_indivisible() => {
                let older = self.older_clusters(clusters, decision);
                let chosen = older.iter().zip(divide(1, &older, &object)).find(|(_, share)| *share > 0);
                names
                    .filter(|name| chosen.is_some_and(|(cluster, _)| cluster.name == *name))
                    .map(|name| (name, None))
                    .collect()
            }
            replicas => names.map(|name| (name, replicas)).collect(),
        }
    }
}

fn names_claim(value: &Value) -> bool {
    match value {
        Value::Object(fields) => fields.iter().any(|(name, value)| match name.as_str() {
            "ephemeral" => false,
            "claimName" | "existingClaim" => value.as_str().is_some_and(|name| !name.is_empty()),
            "volumeClaimTemplate" => value.is_object(),
            "volumeClaimTemplates" => value.get(0).is_some(),
            _ => names_claim(value),
        }),
        Value::Array(values) => values.iter().any(names_claim),
        _ => false,
    }
}

pub(crate) fn is_finished(kind: &str, status: &Value) -> bool {
    let ended =
        |condition: &Value| matches!(text(condition, "/type"), "Complete" | "Failed") && condition["status"] == "True";
    match kind {
        "job.batch" => items(status, "/conditions").iter().any(ended),
        "pod" => matches!(text(status, "/phase"), "Succeeded" | "Failed"),
        _ => false,
    }
}

fn is_never_copied(key: &ObjectKey, object: &Value) -> bool {
    let (name, labels) = (&*key.name, &object["metadata"]["labels"]);
    let release = object["metadata"]["annotations"][RELEASE_NAMESPACE].as_str().filter(|it| !is_system_namespace(it));
    let is_released = release.is_some() && !key.is_namespace();
    if is_system_namespace(&key.namespace) && !is_released || labels[LOCAL_LABEL] == "true" {
        return true;
    }
    match &*key.kind {
        "configmap" => name == "kube-root-ca.crt",
        "secret" => matches!(text(object, "/type"), "bootstrap.kubernetes.io/token" | "helm.sh/release.v1"),
        _ if &*key.namespace == "default" && name == "kubernetes" && is_of_service(&key.kind) => true,
        kind if kinds::ENDPOINTS.contains(&kind) => !lists_outside_addresses(object),
        // Every member makes its own, so it is sent only once a user has set something in it.
        "serviceaccount" => {
            let (metadata, unset) = (&object["metadata"], Value::is_null);
            let settings =
                [&object["imagePullSecrets"], &object["automountServiceAccountToken"], &metadata["annotations"]];
            name == "default" && labels.is_null() && settings.into_iter().all(unset)
        }
        "priorityclass.scheduling.k8s.io" => name.starts_with("system-"),
        "apiservice.apiregistration.k8s.io" => !labels["kube-aggregator.kubernetes.io/automanaged"].is_null(),
        kinds::DEFINITION => kinds::is_federation_group(text(object, "/spec/group")),
        kind if kind.ends_with(".rbac.authorization.k8s.io") => {
            !labels["kubernetes.io/bootstrapping"].is_null()
                || key.namespace.is_empty() && name.starts_with("system:") && !is_released
        }
        _ => object["metadata"]["annotations"]["apf.kubernetes.io/autoupdate-spec"] == "true",
    }
}

fn is_of_service(kind: &str) -> bool {
    kind == kinds::SERVICE || kinds::ENDPOINTS.contains(&kind)
}

/// Whether Endpoints or an EndpointSlice were written by hand. Those of controllers and operators have an owner, name
/// pods or nodes, or are empty.
fn lists_outside_addresses(object: &Value) -> bool {
    let subsets = items(object, "/subsets").iter();
    let listed = subsets.flat_map(|it| items(it, "/addresses").iter().chain(items(it, "/notReadyAddresses")));
    let mut addresses = listed.chain(items(object, "/endpoints")).peekable();

    items(object, "/metadata/ownerReferences").is_empty()
        && addresses.peek().is_some()
        && addresses.all(|address| address["targetRef"].is_null() && address["nodeName"].is_null())
}

/// Removes the field at a JSON pointer, if it is there.
pub(crate) fn remove(object: &mut Value, pointer: &str) {
    if let Some((parent, field)) = pointer.rsplit_once('/')
        && let Some(Value::Object(parent)) = object.pointer_mut(parent)
    {
        parent.remove(field);
    }
}

fn remove_allocations(kind: &str, object: &Value, body: &mut Value) {
    match kind {
        kinds::NAMESPACE => {
            remove(body, "/spec");
            let level = &mut body["metadata"]["labels"][POD_SECURITY];
            if level.is_null() {
                *level = json!("baseline");
            }
        }
        "service" => remove_service_allocations(object, body),
        "job.batch" => {
            // The hub applies the TTL. A member that deleted the Job first would be sent it again.
            remove(body, "/spec/ttlSecondsAfterFinished");
            if body["spec"]["manualSelector"] != true {
                remove(body, "/spec/selector");
                if let Some(Value::Object(labels)) = body.pointer_mut("/spec/template/metadata/labels") {
                    labels.retain(|name, _| !GENERATED_LABELS.contains(&name.as_str()));
                }
            }
        }
        "serviceaccount" => remove(body, "/secrets"),
        "secret" if object["type"] == "kubernetes.io/service-account-token" => remove_token(body),
        kinds::MUTATING_WEBHOOKS | kinds::VALIDATING_WEBHOOKS => {
            if let Some(Value::Array(webhooks)) = body.get_mut("webhooks") {
                for webhook in webhooks {
                    super::skip_mark::set(webhook, false);
                }
            }
        }
        "persistentvolume" => {
            remove(body, "/spec/claimRef/uid");
            remove(body, "/spec/claimRef/resourceVersion");
        }
        "clusterrole.rbac.authorization.k8s.io" if body["aggregationRule"].is_object() => remove(body, "/rules"),
        _ => {}
    }
}

/// Each member issues a token of its own, for its own account.
fn remove_token(body: &mut Value) {
    let generated = [
        ("/data", &["token", "ca.crt", "namespace"][..]),
        ("/metadata/annotations", &["kubernetes.io/service-account.uid"]),
        ("/metadata/labels", &["kubernetes.io/legacy-token-last-used", "kubernetes.io/legacy-token-invalid-since"]),
    ];
    for (pointer, names) in generated {
        if let Some(Value::Object(fields)) = body.pointer_mut(pointer) {
            fields.retain(|name, _| !names.contains(&name.as_str()));
        }
    }
    if body["data"].as_object().is_some_and(Map::is_empty) {
        remove(body, "/data");
    }
}

fn remove_service_allocations(object: &Value, body: &mut Value) {
    if body["spec"]["clusterIP"] != "None" {
        remove(body, "/spec/clusterIP");
    }
    for pointer in ["/spec/clusterIPs", "/spec/ipFamilies", "/spec/healthCheckNodePort"] {
        remove(body, pointer);
    }
    // A node port that a user chose has a field manager; one that the hub allocated has none.
    let Some(Value::Array(ports)) = body.pointer_mut("/spec/ports") else { return };
    for port in ports {
        let key = format!(r#"k:{{"port":{},"protocol":{}}}"#, port["port"], port["protocol"]);
        let chosen = |entry: &Value| !entry["fieldsV1"]["f:spec"]["f:ports"][&key]["f:nodePort"].is_null();
        if !items(object, "/metadata/managedFields").iter().any(chosen) {
            remove(port, "/nodePort");
        }
    }
}

//! From an object to the row that the page's lists show. Pure.
//!
//! A row leaves out whatever changes without being displayed, such as heartbeat times: an unchanged row is not sent.

pub(crate) mod detail;
pub(crate) mod federation;
pub(crate) mod rollout;
#[cfg(test)]
mod tests;

use quorate_api::requests::{CPU, MEMORY, PODS, Resources, pod_requests};
use serde_json::{Value, json};

/// Characters of a message in a row.
const MESSAGE_MAX: usize = 1024;

pub(crate) fn text<'a>(value: &'a Value, pointer: &str) -> &'a str {
    value.pointer(pointer).and_then(Value::as_str).unwrap_or_default()
}

pub(crate) fn items<'a>(value: &'a Value, pointer: &str) -> &'a [Value] {
    value.pointer(pointer).and_then(Value::as_array).map_or(&[], Vec::as_slice)
}

fn number(value: &Value, pointer: &str) -> u64 {
    value.pointer(pointer).and_then(Value::as_u64).unwrap_or_default()
}

fn message(value: &Value) -> String {
    let whole = text(value, "/message");
    match whole.char_indices().nth(MESSAGE_MAX) {
        Some((end, _)) => format!("{}…", &whole[..end]),
        None => whole.to_owned(),
    }
}

fn condition<'a>(object: &'a Value, kind: &str) -> &'a Value {
    items(object, "/status/conditions").iter().find(|condition| condition["type"] == kind).unwrap_or(&Value::Null)
}

fn holds(object: &Value, kind: &str) -> bool {
    condition(object, kind)["status"] == "True"
}

fn amounts(resources: Option<&Value>) -> Value {
    let resources = Resources::from_json(resources).unwrap_or_default();
    json!({"cpu": resources.get(CPU), "memory": resources.get(MEMORY), "pods": resources.get(PODS)})
}

/// `NAMESPACE/NAME`, or the name alone.
pub(crate) fn key(object: &Value) -> String {
    match (text(object, "/metadata/namespace"), text(object, "/metadata/name")) {
        ("", name) => name.to_owned(),
        (namespace, name) => format!("{namespace}/{name}"),
    }
}

/// Adds what every row has.
fn row(object: &Value, mut fields: Value) -> Value {
    fields["name"] = text(object, "/metadata/name").into();
    fields["namespace"] = text(object, "/metadata/namespace").into();
    fields["uid"] = text(object, "/metadata/uid").into();
    fields["labels"] = object["metadata"]["labels"].clone();
    fields["created"] = text(object, "/metadata/creationTimestamp").into();
    fields
}

pub(crate) fn node(node: &Value) -> Value {
    let pressure = ["MemoryPressure", "DiskPressure", "PIDPressure"].into_iter().find(|kind| holds(node, kind));
    let ready = holds(node, "Ready");
    let status = match pressure {
        _ if !ready => "NotReady",
        Some(pressure) => pressure,
        None if node["spec"]["unschedulable"] == true => "Cordoned",
        None => "Ready",
    };
    let zone = text(node, "/metadata/labels/topology.kubernetes.io~1zone");
    let allocatable = amounts(node.pointer("/status/allocatable"));
    row(node, json!({"zone": zone, "ready": ready, "status": status, "allocatable": allocatable}))
}

pub(crate) fn pod(pod: &Value) -> Value {
    let containers = items(pod, "/status/containerStatuses");
    let all = || items(pod, "/status/initContainerStatuses").iter().chain(containers);
    let requests = pod.as_object().and_then(|pod| pod_requests(pod).ok()).unwrap_or_default();
    let (status, message) = pod_status(pod);
    let fields = json!({
        "node": text(pod, "/spec/nodeName"), "phase": text(pod, "/status/phase"), "status": status, "message": message,
        "ready": holds(pod, "Ready"), "restarts": all().map(|it| number(it, "/restartCount")).sum::<u64>(),
        "cpu": requests.get(CPU), "memory": requests.get(MEMORY), "owner": owner(pod),
    });
    row(pod, fields)
}

/// Close to kubectl's STATUS column, with the message that explains it.
fn pod_status(pod: &Value) -> (&str, String) {
    let states = items(pod, "/status/initContainerStatuses").iter().chain(items(pod, "/status/containerStatuses"));
    let states = states.map(|container| &container["state"]);
    let is_trouble = |state: &&Value| {
        state["waiting"]["reason"].as_str().is_some_and(|reason| reason != "PodInitializing")
            || state["terminated"]["exitCode"].as_i64().is_some_and(|code| code != 0)
    };
    let trouble = states.clone().find(is_trouble).and_then(|state| state.get("waiting").or(state.get("terminated")));
    let scheduled = condition(pod, "PodScheduled");
    match (text(pod, "/status/phase"), trouble) {
        _ if pod["metadata"]["deletionTimestamp"].is_string() => ("Terminating", String::new()),
        _ if !text(pod, "/status/reason").is_empty() => (text(pod, "/status/reason"), message(&pod["status"])),
        ("Succeeded", _) => ("Completed", String::new()),
        (_, Some(state)) => (state["reason"].as_str().unwrap_or("Error"), message(state)),
        _ if scheduled["status"] == "False" => ("Pending", message(scheduled)),
        ("Running", _) if !holds(pod, "Ready") => ("NotReady", message(condition(pod, "Ready"))),
        ("", _) => ("Pending", String::new()),
        (phase, _) => (phase, String::new()),
    }
}

/// `KIND/NAME` of the controller. A ReplicaSet's name gives its Deployment, which saves a watch of ReplicaSets.
fn owner(object: &Value) -> Option<String> {
    let owner = items(object, "/metadata/ownerReferences").iter().find(|owner| owner["controller"] == true)?;
    let (kind, name) = (text(owner, "/kind"), text(owner, "/name"));
    let suffix = format!("-{}", text(object, "/metadata/labels/pod-template-hash"));
    Some(match name.strip_suffix(&suffix) {
        Some(deployment) if kind == "ReplicaSet" => format!("Deployment/{deployment}"),
        _ => format!("{kind}/{name}"),
    })
}

fn workload(object: &Value, template: &str, status: &str, counts: Option<(u64, u64)>) -> Value {
    let containers = items(object, &format!("{template}/spec/containers"));
    let images: Vec<&str> = containers.iter().map(|container| text(container, "/image")).collect();
    let (ready, desired) = counts.unzip();
    let images = images.join(", ");
    row(object, json!({"status": status, "ready": ready, "desired": desired, "images": images, "owner": owner(object)}))
}

pub(crate) fn job(job: &Value) -> Value {
    let status = ["Complete", "Failed", "Suspended"].into_iter().find(|kind| holds(job, kind)).unwrap_or("Running");
    let counts = (number(job, "/status/succeeded"), job["spec"]["completions"].as_u64().unwrap_or(1));
    workload(job, "/spec/template", status, Some(counts))
}

pub(crate) fn cron_job(object: &Value) -> Value {
    let status = match items(object, "/status/active") {
        _ if object["spec"]["suspend"] == true => "Suspended",
        [] => "Scheduled",
        _ => "Running",
    };
    let mut row = workload(object, "/spec/jobTemplate/spec/template", status, None);
    row["schedule"] = text(object, "/spec/schedule").into();
    row
}

pub(crate) fn service(service: &Value) -> Value {
    let port = |port: &Value| {
        let on_nodes = port["nodePort"].as_u64().map_or_default(|number| format!(":{number}"));
        format!("{}{on_nodes}/{}", number(port, "/port"), text(port, "/protocol"))
    };
    let ports: Vec<String> = items(service, "/spec/ports").iter().map(port).collect();
    let balancers = items(service, "/status/loadBalancer/ingress");
    let external = balancers.iter().flat_map(|own| [&own["ip"], &own["hostname"]]);
    let external = external.chain(items(service, "/spec/externalIPs")).chain([&service["spec"]["externalName"]]);
    let kind = text(service, "/spec/type");
    let status = match kind {
        _ if service["metadata"]["deletionTimestamp"].is_string() => "Terminating",
        "LoadBalancer" if balancers.is_empty() => "Pending",
        _ => "Active",
    };
    let fields = json!({
        "status": status, "type": kind, "address": text(service, "/spec/clusterIP"), "ports": ports.join(", "),
        "external": external.filter_map(Value::as_str).collect::<Vec<_>>().join(", "),
    });
    row(service, fields)
}

pub(crate) fn claim(claim: &Value) -> Value {
    let sizes = ["/status/capacity/storage", "/spec/resources/requests/storage"].map(|pointer| text(claim, pointer));
    let modes: Vec<&str> = items(claim, "/spec/accessModes").iter().filter_map(Value::as_str).collect();
    let status = match text(claim, "/status/phase") {
        _ if claim["metadata"]["deletionTimestamp"].is_string() => "Terminating",
        "" => "Pending",
        phase => phase,
    };
    let backup = items(claim, "/status/conditions").iter().find(|condition| condition["type"] == "BackedUp");
    let fields = json!({
        "backedUp": backup.map(|backup| &backup["lastProbeTime"]),
        "message": backup.filter(|backup| backup["status"] == "False").map(|backup| &backup["message"]),
        "status": status, "size": sizes.into_iter().find(|size| !size.is_empty()), "modes": modes.join(", "),
        "volume": text(claim, "/spec/volumeName"), "class": text(claim, "/spec/storageClassName"),
    });
    row(claim, fields)
}

pub(crate) fn event(event: &Value) -> Value {
    let times = ["/series/lastObservedTime", "/lastTimestamp", "/eventTime", "/metadata/creationTimestamp"];
    let about = &event["involvedObject"];
    json!({
        "time": times.into_iter().map(|pointer| text(event, pointer)).find(|time| !time.is_empty()).unwrap_or_default(),
        "type": text(event, "/type"), "reason": text(event, "/reason"), "message": message(event),
        "count": number(event, "/count").max(number(event, "/series/count")).max(1),
        "kind": text(about, "/kind"), "namespace": text(about, "/namespace"), "name": text(about, "/name"),
        "uid": text(about, "/uid"),
    })
}

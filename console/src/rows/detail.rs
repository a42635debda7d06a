//! What the panel of one object shows beyond its row. The values of environment variables, annotations, probes'
//! headers and Placements' patches are left out, since they often hold credentials.

use quorate_api::requests::{CPU, MEMORY, Resources};
use serde_json::{Value, json};

use super::{items, message, number, text};

const HIDDEN: &str = "(hidden)";

pub(crate) fn of(object: &Value) -> Value {
    let condition = |it: &Value| {
        let (kind, status, reason) = (text(it, "/type"), text(it, "/status"), text(it, "/reason"));
        json!({"type": kind, "status": status, "reason": reason, "message": message(it)})
    };
    let taint = |it: &Value| match text(it, "/value") {
        "" => format!("{}:{}", text(it, "/key"), text(it, "/effect")),
        value => format!("{}={value}:{}", text(it, "/key"), text(it, "/effect")),
    };
    let addresses = ["/status/podIP", "/status/addresses/0/address"].map(|pointer| text(object, pointer));
    let mut all = containers(object, "/spec/containers", "/status/containerStatuses");
    all.extend(containers(object, "/spec/initContainers", "/status/initContainerStatuses"));
    // Of a pod, or of the pods of a workload.
    let specs = ["/spec", "/spec/template/spec", "/spec/jobTemplate/spec/template/spec"];
    let lists =
        specs.into_iter().flat_map(|spec| ["containers", "initContainers"].map(|list| format!("{spec}/{list}")));
    let names: Value = lists.flat_map(|list| items(object, &list)).map(|container| text(container, "/name")).collect();
    json!({
        "containerNames": names,
        "message": object["message"],
        "conditions": items(object, "/status/conditions").iter().map(condition).collect::<Value>(),
        "taints": items(object, "/spec/taints").iter().map(taint).collect::<Value>(),
        "address": addresses.into_iter().find(|address| !address.is_empty()),
        "version": text(object, "/status/nodeInfo/kubeletVersion"),
        "containers": all,
        "yaml": yaml(object),
    })
}

fn yaml(object: &Value) -> String {
    let mut shown = object.clone();
    if let Some(metadata) = shown["metadata"].as_object_mut() {
        metadata.remove("managedFields");
    }
    hide(&mut shown);
    String::from_utf8_lossy(quorate_api::codec::yaml::encode(&shown).as_ref()).into_owned()
}

/// At any depth, since templates have them too.
fn hide(value: &mut Value) {
    match value {
        Value::Array(all) => all.iter_mut().for_each(hide),
        Value::Object(fields) => {
            for (name, field) in fields {
                match (name.as_str(), field) {
                    ("annotations", Value::Object(all)) => all.values_mut().for_each(|own| *own = HIDDEN.into()),
                    ("env" | "httpHeaders" | "patch", Value::Array(all)) => {
                        all.iter_mut().filter_map(|own| own.get_mut("value")).for_each(|own| *own = HIDDEN.into());
                    }
                    (_, other) => hide(other),
                }
            }
        }
        _ => {}
    }
}

fn containers(pod: &Value, specs: &str, statuses: &str) -> Vec<Value> {
    let container = |spec: &Value| {
        let status = items(pod, statuses).iter().find(|it| it["name"] == spec["name"]).unwrap_or(&Value::Null);
        let state = &status["state"];
        let reason = state["waiting"]["reason"].as_str().or(state["terminated"]["reason"].as_str());
        let ended = state.get("terminated").or(status["lastState"].get("terminated"));
        json!({
            "exit": ended.map(|ended| json!({"code": ended["exitCode"], "reason": ended["reason"]})),
            "name": text(spec, "/name"), "image": text(spec, "/image"), "restarts": number(status, "/restartCount"),
            "status": reason.unwrap_or(if state["running"].is_object() { "Running" } else { "Waiting" }),
        })
    };
    items(pod, specs).iter().map(container).collect()
}

/// Of a NodeMetrics or PodMetrics.
pub(crate) fn usage(metrics: &Value) -> Value {
    let mut sum = Resources::default();
    for part in items(metrics, "/containers").iter().chain([metrics]) {
        sum.add(&Resources::from_json(part.get("usage")).unwrap_or_default());
    }
    json!({"cpu": sum.get(CPU), "memory": sum.get(MEMORY)})
}

//! Small plugins that are off unless `--enable-admission-plugins` names them.

use std::collections::BTreeSet;

use quorate_api::field::{FieldError, FieldPath};
use quorate_api::object::Object;
use quorate_api::status::Status;
use serde_json::{Value, json};

use super::{AdmissionRequest, CONTAINER_LISTS, Plugin, containers, forbidden, put};
use crate::registry::core::pod_spec::resources::is_extended;
use crate::registry::display::{field, items_at};

const HOSTNAME: &str = "kubernetes.io/hostname";

pub(super) fn mutate(request: &AdmissionRequest<'_>, pod: &mut Object) -> Result<(), Status> {
    for (list, index, _) in not_always_pulled(request, pod) {
        put(pod, &format!("/spec/{list}/{index}/imagePullPolicy"), "Always")?;
    }
    if request.meets(Plugin::ExtendedResourceToleration) && request.is("", "pods") {
        let requests = containers(spec(pod)).filter_map(|container| container["resources"]["requests"].as_object());
        let extended: BTreeSet<&String> =
            requests.flat_map(|all| all.keys()).filter(|name| is_extended(name)).collect();
        let had = items_at(pod, "/spec/tolerations");
        let wanted = extended.into_iter().map(|key| json!({"key": key, "operator": "Exists", "effect": "NoSchedule"}));
        let all: Vec<Value> = had.iter().cloned().chain(wanted.filter(|wanted| !had.contains(wanted))).collect();
        if all.len() > had.len() {
            put(pod, "/spec/tolerations", all)?;
        }
    }
    Ok(())
}

pub(super) fn validate(request: &AdmissionRequest<'_>, object: &Object) -> Result<(), Status> {
    let refuse = |why: &str| Err(forbidden(request, Some(object), why));
    if request.meets(Plugin::LimitPodHardAntiAffinityTopology) && request.is("", "pods") {
        let terms = items_at(object, "/spec/affinity/podAntiAffinity/requiredDuringSchedulingIgnoredDuringExecution");
        if let Some(key) = terms.iter().map(|term| field(term, "topologyKey")).find(|key| *key != HOSTNAME) {
            return refuse(&format!(
                "affinity.PodAntiAffinity.RequiredDuringScheduling has TopologyKey {key} but only key {HOSTNAME} is allowed"
            ));
        }
    }
    if let Some((list, index, policy)) = not_always_pulled(request, object).into_iter().next() {
        let path = FieldPath::new("spec").child(list).index(index).child("imagePullPolicy");
        return refuse(&FieldError::not_supported(&path, policy, &["Always"]).to_string());
    }
    if request.meets(Plugin::DenyServiceExternalIPs) && request.is("", "services") {
        let had = request.old.map(|old| items_at(old, "/spec/externalIPs")).unwrap_or_default();
        if items_at(object, "/spec/externalIPs").iter().any(|address| !had.contains(address)) {
            return refuse("Use of external IPs is denied by admission control");
        }
    }
    Ok(())
}

fn spec(pod: &Object) -> &Value {
    pod.get("/spec").unwrap_or(&Value::Null)
}

/// A pod from before the plugin was on may be updated as long as it gets no new image.
fn not_always_pulled(request: &AdmissionRequest<'_>, pod: &Object) -> Vec<(&'static str, usize, Value)> {
    let has_all_images =
        |old: &Object| containers(spec(pod)).all(|new| containers(spec(old)).any(|old| old["image"] == new["image"]));
    let mut found = Vec::new();
    if request.meets(Plugin::AlwaysPullImages) && request.is("", "pods") && !request.old.is_some_and(has_all_images) {
        for list in CONTAINER_LISTS {
            let policies = items_at(pod, &format!("/spec/{list}")).iter().map(|own| own["imagePullPolicy"].clone());
            found
                .extend(policies.enumerate().filter(|(_, own)| own != "Always").map(|(index, own)| (list, index, own)));
        }
    }
    found
}

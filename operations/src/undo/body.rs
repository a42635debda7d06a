//! The request bodies that bring an object back.

use std::collections::BTreeMap;

use quorate_reflector::client::text;
use serde_json::Value;

use super::kinds::group_of;
use super::object::{Wanted, owners, uid};

const SERVER_METADATA: [&str; 5] = ["uid", "resourceVersion", "creationTimestamp", "generation", "selfLink"];
const JOB_LABELS: [&str; 2] = ["controller-uid", "batch.kubernetes.io/controller-uid"];
const CLAIM_ANNOTATIONS: [&str; 3] =
    ["pv.kubernetes.io/bind-completed", "pv.kubernetes.io/bound-by-controller", "volume.kubernetes.io/selected-node"];
/// Kept by the Deployment controller.
const REVISION: &str = "deployment.kubernetes.io/revision";
/// On a restored namespace: the uid of the original. It distinguishes it from a later namespace of the same name.
pub(crate) const ORIGIN: &str = "quorate.io/restored-from";

pub(crate) fn origin(namespace: &Value) -> &str {
    namespace["metadata"]["annotations"][ORIGIN].as_str().unwrap_or_else(|| uid(namespace))
}

/// The owner references of `object` whose owners exist, with today's uids.
pub(crate) fn relinked(object: &Value, uids: &BTreeMap<String, String>) -> Vec<Value> {
    let relink = |owner: &Value| {
        let mut owner = owner.clone();
        owner["uid"] = uids.get(text(&owner, "/uid"))?.as_str().into();
        Some(owner)
    };
    owners(object).iter().filter_map(relink).collect()
}

pub(crate) fn remove(object: &mut Value, pointer: &str, keys: &[&str]) {
    if let Some(map) = object.pointer_mut(pointer).and_then(Value::as_object_mut) {
        map.retain(|key, _| !keys.contains(&key.as_str()));
    }
}

/// Without what the server or a controller gave to the former object alone.
pub(crate) fn as_new(wanted: &Wanted) -> Value {
    let mut body = wanted.object.clone();
    remove(&mut body, "/metadata", &SERVER_METADATA);
    remove(&mut body, "/metadata", &["managedFields", "deletionTimestamp", "deletionGracePeriodSeconds"]);
    match wanted.kind() {
        ("", "Namespace") => body["metadata"]["annotations"][ORIGIN] = origin(&wanted.object).into(),
        ("", "Pod") => remove(&mut body, "/spec", &["nodeName", "ephemeralContainers"]),
        ("", "PersistentVolumeClaim") => remove(&mut body, "/metadata/annotations", &CLAIM_ANNOTATIONS),
        ("", "PersistentVolume") => {
            // With the uid of a claim that is gone, it would be released at once.
            remove(&mut body, "/spec/claimRef", &["uid", "resourceVersion"]);
            body["spec"]["persistentVolumeReclaimPolicy"] = "Retain".into();
        }
        ("", "Secret") if body["type"] == "kubernetes.io/service-account-token" => {
            remove(&mut body, "/metadata/annotations", &["kubernetes.io/service-account.uid"]);
            remove(&mut body, "", &["data"]);
        }
        ("batch", "Job") if body["spec"]["manualSelector"] != true => {
            remove(&mut body, "/spec", &["selector"]);
            remove(&mut body, "/metadata/labels", &JOB_LABELS);
            remove(&mut body, "/spec/template/metadata/labels", &JOB_LABELS);
        }
        _ => {}
    }
    body
}

/// The former contents in today's object, whose identity, owners, finalizers and status stay, as do the `kept` fields of
/// its spec.
pub(crate) fn as_update(wanted: &Wanted, found: &Value, kept: &[&str]) -> Value {
    let mut body = wanted.object.clone();
    body["metadata"] = found["metadata"].clone();
    let mut copy = |from: &Value, parent: &str, key: &str| {
        remove(&mut body, parent, &[key]);
        let value = from.pointer(parent).and_then(|parent| parent.get(key));
        if let Some((parent, value)) = body.pointer_mut(parent).and_then(Value::as_object_mut).zip(value) {
            parent.insert(key.to_owned(), value.clone());
        }
    };
    copy(&wanted.object, "/metadata", "labels");
    copy(&wanted.object, "/metadata", "annotations");
    copy(found, "", "status");
    for field in kept {
        copy(found, "/spec", field);
    }
    match (group_of(text(found, "/apiVersion")), text(found, "/kind")) {
        ("apps", "Deployment") => copy(found, "/metadata/annotations", REVISION),
        ("", "Service") if wanted.object["spec"]["clusterIP"].is_string() => {
            copy(found, "/spec", "clusterIP");
            copy(found, "/spec", "clusterIPs");
            // It is immutable for as long as the Service needs one.
            if [found, &wanted.object].iter().all(|service| service["spec"]["healthCheckNodePort"].is_number()) {
                copy(found, "/spec", "healthCheckNodePort");
            }
        }
        ("", "Namespace") => match found["metadata"]["annotations"].get(ORIGIN) {
            Some(origin) => body["metadata"]["annotations"][ORIGIN] = origin.clone(),
            None => remove(&mut body, "/metadata/annotations", &[ORIGIN]),
        },
        _ => {}
    }
    body
}

/// The status of `version`, for a new object whose spec is that of `former`. Generations start again at 1, and an operator
/// may ignore every generation up to the one that its status names.
pub(crate) fn status_for_new(former: &Value, version: &Value) -> Value {
    let renumber = |holder: &mut Value| {
        if let Some(observed) = holder.get_mut("observedGeneration").filter(|observed| observed.is_number()) {
            *observed = u64::from(*observed == former["metadata"]["generation"]).into();
        }
    };

    let mut status = version["status"].clone();
    renumber(&mut status);
    status.get_mut("conditions").and_then(Value::as_array_mut).into_iter().flatten().for_each(renumber);
    status
}

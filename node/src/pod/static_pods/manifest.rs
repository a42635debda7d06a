//! Turns a file into a static pod. No API server sees it first, so this sets the defaults and makes the checks that
//! the node relies on.

use std::collections::BTreeSet;

use k8s_openapi::api::core::v1::{Pod, PodSpec, Toleration};
use kube::ResourceExt;
use kube::api::ObjectMeta;
use quorate_api::codec::{FieldValidation, yaml};
use quorate_api::validate::{dns1123_label, dns1123_subdomain};
use quorate_api::{config_file, schema};
use serde_json::json;
use sha2::{Digest, Sha256};

use crate::objects::{copies, followed};
use crate::pod_spec::origin::{FILE_ANNOTATION, HASH_ANNOTATION, SOURCE_ANNOTATION};
use crate::pod_spec::{containers, spec};

const UID_BYTES: usize = 16;
/// The volume sources that need no API.
const LOCAL_VOLUMES: [&str; 5] = ["hostPath", "emptyDir", "downwardAPI", "image", "nfs"];

pub(super) fn parse(file: &str, text: &str, node: &str) -> Result<Pod, String> {
    // Unlike the codec, this refuses a second document.
    let document = config_file::load(text, config_file::document)?;
    if document["apiVersion"] != "v1" || document["kind"] != "Pod" {
        return Err("expected one object with apiVersion v1 and kind Pod".to_owned());
    }
    let decoded = yaml::decode(text.as_bytes(), schema::for_version_kind("v1", "Pod"), FieldValidation::Strict);
    let mut value = decoded.map_err(|error| error.to_string())?.value;

    // Comments and layout do not count, so changing them restarts nothing.
    value.sort_all_objects();
    let uid = hex::encode(&Sha256::digest(json!([node, file, value]).to_string())[..UID_BYTES]);
    let written: Pod = serde_json::from_value(value).map_err(|error| error.to_string())?;

    let mut annotations = written.annotations().clone();
    for (key, value) in [(SOURCE_ANNOTATION, "file"), (HASH_ANNOTATION, &uid), (FILE_ANNOTATION, file)] {
        annotations.insert(key.to_owned(), value.to_owned());
    }
    let metadata = ObjectMeta {
        name: Some(format!("{}-{node}", written.metadata.name.ok_or("metadata.name is required")?)),
        namespace: written.metadata.namespace.or_else(|| Some("default".to_owned())),
        uid: Some(uid),
        labels: written.metadata.labels,
        annotations: Some(annotations),
        ..ObjectMeta::default()
    };
    let pod = Pod { metadata, spec: Some(with_defaults(written.spec.unwrap_or_default(), node)), status: None };

    check_structure(&pod)?;
    match api_dependency(&pod) {
        Some(what) => Err(format!("a static pod cannot use {what}, since it runs without the API")),
        None => Ok(pod),
    }
}

fn with_defaults(mut spec: PodSpec, node: &str) -> PodSpec {
    spec.node_name = Some(node.to_owned());
    spec.tolerations.get_or_insert_default().push(Toleration {
        operator: Some("Exists".to_owned()),
        effect: Some("NoExecute".to_owned()),
        ..Toleration::default()
    });

    for container in spec.containers.iter_mut().chain(spec.init_containers.iter_mut().flatten()) {
        container.termination_message_path.get_or_insert_with(|| "/dev/termination-log".to_owned());
        let resources = container.resources.get_or_insert_default();
        for (name, limit) in resources.limits.iter().flatten() {
            resources.requests.get_or_insert_default().entry(name.clone()).or_insert_with(|| limit.clone());
        }
    }

    spec
}

/// Names become parts of file paths.
fn check_structure(pod: &Pod) -> Result<(), String> {
    let spec = spec(pod);
    let namespace = pod.namespace().unwrap_or_default();
    if !dns1123_subdomain(&pod.name_any()).is_empty() || !dns1123_label(&namespace).is_empty() {
        return Err("metadata.name must be a DNS subdomain, and metadata.namespace a DNS label".to_owned());
    }
    if spec.containers.is_empty() {
        return Err("spec.containers is required".to_owned());
    }
    if !matches!(spec.restart_policy.as_deref(), None | Some("Always" | "OnFailure" | "Never")) {
        return Err("spec.restartPolicy must be Always, OnFailure or Never".to_owned());
    }

    let containers = containers(pod);
    let volumes = unique_names("volume", spec.volumes.iter().flatten().map(|volume| &volume.name))?;
    unique_names("container", containers.iter().map(|(_, container)| &container.name))?;

    for (_, container) in &containers {
        if container.image.as_deref().is_none_or(str::is_empty) {
            return Err(format!("container {:?} has no image", container.name));
        }
        if let Some(mount) = container.volume_mounts.iter().flatten().find(|mount| !volumes.contains(&mount.name)) {
            return Err(format!("container {:?} mounts the unknown volume {:?}", container.name, mount.name));
        }
    }
    Ok(())
}

fn unique_names<'a>(kind: &str, names: impl Iterator<Item = &'a String>) -> Result<BTreeSet<&'a String>, String> {
    let mut unique = BTreeSet::new();

    for name in names {
        if !dns1123_label(name).is_empty() || !unique.insert(name) {
            return Err(format!("the {kind} name {name:?} must be a unique DNS label"));
        }
    }
    Ok(unique)
}

fn api_dependency(pod: &Pod) -> Option<String> {
    if let Some(reference) = copies::references(pod).into_iter().chain(followed::references(pod)).next() {
        return Some(format!("the {:?} {:?}", reference.kind, reference.name));
    }

    let spec = json!(pod.spec);
    let mut volumes = spec["volumes"].as_array().into_iter().flatten();
    if let Some(volume) = volumes.find(|volume| LOCAL_VOLUMES.iter().all(|source| volume[source].is_null())) {
        return Some(format!("the volume {} (only {})", volume["name"], LOCAL_VOLUMES.join(", ")));
    }

    ["serviceAccountName", "serviceAccount", "resourceClaims", "readinessGates", "ephemeralContainers"]
        .into_iter()
        .find(|field| !spec[field].is_null())
        .map(|field| format!("spec.{field}"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::pod_spec::{Qos, is_critical, qos};

    const WEB: &str = "apiVersion: v1\nkind: Pod\nmetadata: {name: web}\nspec:\n  containers:\n  \
                       - {name: c, image: i, resources: {limits: {cpu: 1, memory: 1Gi}}}\n";

    #[test]
    fn a_pod_is_identified_by_its_content_and_its_node() {
        let pod = parse("web.yaml", WEB, "n").unwrap();
        assert_eq!((pod.name_any().as_str(), qos(&pod), is_critical(&pod)), ("web-n", Qos::Guaranteed, true));

        let is_same = |text: &str, node| parse("web.yaml", text, node).unwrap().uid() == pod.uid();
        assert!(is_same(&WEB.replace("name: c, image: i", "image: i,  name: c"), "n"));
        assert!(!is_same(&WEB.replace("image: i", "image: j"), "n"));
        assert!(!is_same(WEB, "m"));
    }

    #[test]
    fn an_error_names_its_cause() {
        for (text, cause) in [
            (String::new(), "kind Pod"),
            (format!("{WEB}---\n{WEB}"), "document"),
            (WEB.replace("image:", "imag:"), "unknown field"),
            (WEB.replace("image: i,", ""), "has no image"),
            (WEB.replace("1Gi", "much"), "quantities"),
            (WEB.replace("web", "../web"), "metadata.name"),
            (WEB.replace("name: c", "name: ../c"), "container name"),
            (format!("{WEB}  imagePullSecrets: [{{name: s}}]"), "the Secret \"s\""),
            (format!("{WEB}  volumes: [{{name: v, persistentVolumeClaim: {{claimName: c}}}}]"), "the volume \"v\""),
            (format!("{WEB}  serviceAccountName: a"), "spec.serviceAccountName"),
        ] {
            let error = parse("web.yaml", &text, "n").unwrap_err();
            assert!(error.contains(cause), "{text}: {error}");
        }
    }
}

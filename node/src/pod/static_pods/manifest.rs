//! Turns a file into a static pod: its name on this node, its uid, and the API's defaults and validation.

use k8s_openapi::api::core::v1::{Pod, Toleration};
use kube::ResourceExt;
use kube::api::ObjectMeta;
use quorate_api::codec::{self, FieldValidation};
use quorate_api::schema;
use serde_json::{Value, json};
use sha2::{Digest, Sha256};

use crate::config::StaticPodConfig;
use crate::objects::{copies, followed};
use crate::pod_spec::origin::{FILE_ANNOTATION, HASH_ANNOTATION, SOURCE_ANNOTATION};

const UID_BYTES: usize = 16;
/// The volume sources that need no API.
const LOCAL_VOLUMES: [&str; 5] = ["hostPath", "emptyDir", "downwardAPI", "image", "nfs"];

pub(super) fn parse(config: &StaticPodConfig, file: &str, content: &[u8], node: &str) -> Result<Pod, String> {
    let mut value = only_pod((config.read)(content)?)?;

    // Comments, layout and defaults do not count, so changing them restarts nothing.
    value.sort_all_objects();
    let uid = hex::encode(&Sha256::digest(json!([node, file, value]).to_string())[..UID_BYTES]);
    let written = serde_json::from_value(value).map_err(|error| error.to_string())?;

    let admitted = (config.admit)(json!(bind(written, file, uid, node)?))?;
    let pod = Pod { status: None, ..serde_json::from_value(admitted).map_err(|error| error.to_string())? };

    match api_dependency(&pod) {
        Some(what) => Err(format!("a static pod cannot use {what}, since it runs without the API")),
        None => Ok(pod),
    }
}

fn only_pod(objects: Vec<Value>) -> Result<Value, String> {
    let object = match <[Value; 1]>::try_from(objects) {
        Ok([object]) if object["apiVersion"] == "v1" && object["kind"] == "Pod" => object,
        _ => return Err("expected one object with apiVersion v1 and kind Pod".to_owned()),
    };

    let checked = codec::json::check(object, schema::for_version_kind("v1", "Pod"), FieldValidation::Strict);
    Ok(checked.map_err(|error| error.to_string())?.value)
}

/// Makes the pod this node's.
fn bind(written: Pod, file: &str, uid: String, node: &str) -> Result<Pod, String> {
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

    let mut spec = written.spec.unwrap_or_default();
    spec.node_name = Some(node.to_owned());
    spec.tolerations.get_or_insert_default().push(Toleration {
        operator: Some("Exists".to_owned()),
        effect: Some("NoExecute".to_owned()),
        ..Toleration::default()
    });

    Ok(Pod { metadata, spec: Some(spec), status: None })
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
    use crate::pod_spec::{is_critical, spec};

    const WEB: &str = "apiVersion: v1\nkind: Pod\nmetadata: {name: web}\nspec:\n  containers:\n  \
                       - {name: c, image: i, resources: {limits: {cpu: 1, memory: 1Gi}}}\n";

    fn read(content: &[u8]) -> Result<Vec<Value>, String> {
        let documents = std::str::from_utf8(content).unwrap().split("---\n");
        let decode = |text: &str| codec::yaml::decode(text.as_bytes(), None, FieldValidation::Warn);
        documents.map(|text| Ok(decode(text).map_err(|error| error.to_string())?.value)).collect()
    }

    fn parsed(text: &str, node: &str, admit: fn(Value) -> Result<Value, String>) -> Result<Pod, String> {
        parse(&StaticPodConfig { directory: "pods".into(), read, admit }, "web.yaml", text.as_bytes(), node)
    }

    #[test]
    fn a_pod_is_identified_by_its_content_and_its_node() {
        let pod = parsed(WEB, "n", Ok).unwrap();
        assert_eq!((pod.name_any().as_str(), is_critical(&pod)), ("web-n", true));

        let is_same = |text: &str, node| parsed(text, node, Ok).unwrap().uid() == pod.uid();
        assert!(is_same(&WEB.replace("name: c, image: i", "image: i,  name: c"), "n"));
        assert!(!is_same(&WEB.replace("image: i", "image: j"), "n"));
        assert!(!is_same(WEB, "m"));
    }

    #[test]
    fn the_api_judges_the_bound_pod_and_its_defaults_keep_the_uid() {
        let refused = parsed(WEB, "n", |pod| Err(format!("{} {}", pod["metadata"]["name"], pod["spec"]["nodeName"])));
        assert_eq!(refused.unwrap_err(), r#""web-n" "n""#);

        let defaulted = parsed(WEB, "n", |mut pod| {
            pod["spec"]["restartPolicy"] = json!("Always");
            Ok(pod)
        });
        let defaulted = defaulted.unwrap();
        assert_eq!(spec(&defaulted).restart_policy.as_deref(), Some("Always"));
        assert_eq!(defaulted.uid(), parsed(WEB, "n", Ok).unwrap().uid());
    }

    #[test]
    fn an_error_names_its_cause() {
        for (text, cause) in [
            (String::new(), "kind Pod"),
            (format!("{WEB}---\n{WEB}"), "one object"),
            (WEB.replace("image:", "imag:"), "unknown field"),
            (WEB.replace("1Gi", "much"), "quantities"),
            (format!("{WEB}  imagePullSecrets: [{{name: s}}]"), "the Secret \"s\""),
            (format!("{WEB}  volumes: [{{name: v, persistentVolumeClaim: {{claimName: c}}}}]"), "the volume \"v\""),
            (format!("{WEB}  serviceAccountName: a"), "spec.serviceAccountName"),
        ] {
            let error = parsed(&text, "n", Ok).unwrap_err();
            assert!(error.contains(cause), "{text}: {error}");
        }
    }
}

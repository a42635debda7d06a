//! Between kube-apiserver's keys and values in etcd and ours. Pure.

use std::sync::Arc;

use anyhow::{Context, bail};
use quorate_api::codec::{FieldValidation, cbor, json, protobuf};
use quorate_api::object::Object;
use quorate_api::{resource, schema};
use quorate_apiserver_registry::{Registry, Row};
use quorate_apiserver_storage::Home;
use quorate_apiserver_storage::stored::{self, HeaderFields};
use serde_json::Value;

pub(super) const PREFIX: &str = "/registry/";
/// kube-apiserver's own state, which is no object and is rebuilt from the objects.
const BOOKKEEPING: [&str; 4] = ["masterleases", "peerserverleases", "ranges", "health"];
/// Resources that kube-apiserver keeps under another name than their plural.
const RENAMED: [(&str, &str); 5] = [
    ("replicationcontrollers", "controllers"),
    ("endpoints", "services/endpoints"),
    ("nodes", "minions"),
    ("services", "services/specs"),
    ("ingresses", "ingress"),
];
/// Built-in groups whose keys name the group, as those of custom resources do.
const NAMED_GROUPS: [&str; 2] = ["apiextensions.k8s.io", "apiregistration.k8s.io"];
const CBOR_MAGIC: &[u8] = &[0xd9, 0xd9, 0xf7];

pub(super) struct Converted {
    /// Absent for a custom resource.
    pub(super) row: Option<Arc<Row>>,
    pub(super) object: Object,
    pub(super) key: Vec<u8>,
    pub(super) record: Vec<u8>,
}

/// `path` is a key without [`PREFIX`].
pub(super) fn is_bookkeeping(path: &str) -> bool {
    path.split('/').next().is_some_and(|first| BOOKKEEPING.contains(&first))
}

/// Our form of the clear `value` at `path`.
pub(super) fn convert(registry: &Registry, path: &str, value: &[u8]) -> anyhow::Result<Converted> {
    let mut value = if value.starts_with(b"k8s\0") {
        protobuf::decode(value, None)?.1
    } else if value.starts_with(CBOR_MAGIC) {
        cbor::decode(value, None, FieldValidation::Ignore)?.value
    } else {
        json::decode(value, None, FieldValidation::Ignore)?.value
    };
    super::definition::to_v1(&mut value);
    graduate(registry, &mut value)?;
    let mut object = Object::from_value(value)?;
    object.uid().context("the object has no UID")?;
    let key_in =
        |home: &Home, object: &Object| home.object(object.namespace().unwrap_or_default(), object.name()).to_vec();
    let Some(row) = registry.by_kind(object.api_version(), object.kind()) else {
        let mut parts = path.split('/');
        let (Some(group), Some(plural)) = (parts.next().filter(|group| group.contains('.')), parts.next()) else {
            bail!("{} {} is not served", object.api_version(), object.kind());
        };
        // Without its definition's stamp it is pruned, defaulted and converted when it is read.
        let record = stored::encode(&object, &HeaderFields::default());
        return Ok(Converted { row: None, key: key_in(&Home::new(group, plural), &object), record, object });
    };
    let storage = &row.resource.storage;
    if let Some(conversion) = row.conversion {
        (conversion.to_storage)(&mut object);
    }
    object.set_gvk(storage);
    let row = registry.by_kind(&storage.api_version(), &storage.kind).unwrap_or(row);
    let schema = schema::for_gvk(storage);
    let mut object = Object::from_value(json::check(object.into_value(), schema, FieldValidation::Ignore)?.value)?;
    (row.strategy.default)(&mut object);
    if let Some(schema) = schema {
        object.canonicalize(schema)?;
    }
    let (key, record) = (key_in(&row.home, &object), row.record(&object).to_vec());
    Ok(Converted { row: Some(Arc::clone(row)), object, key, record })
}

/// kube-apiserver stores a kind at its beta version for a release after it has become `v1`, and until the object is written
/// again. Such an object is relabelled, unless it has a field that `v1` lacks.
fn graduate(registry: &Registry, value: &mut Value) -> anyhow::Result<()> {
    let text = |field: &str| value[field].as_str().unwrap_or_default().to_owned();
    let (version, kind) = (text("apiVersion"), text("kind"));
    let Some((group, _)) = version.split_once("/v1beta").filter(|_| registry.by_kind(&version, &kind).is_none()) else {
        return Ok(());
    };
    if let Some(row) = registry.by_kind(&format!("{group}/v1"), &kind) {
        value["apiVersion"] = format!("{group}/v1").into();
        let checked = json::check(value.clone(), schema::for_gvk(&row.resource.storage), FieldValidation::Strict);
        checked.with_context(|| format!("{version} {kind} is not served, and differs from v1"))?;
    }
    Ok(())
}

/// kube-apiserver's key for one of ours; none for what is no object.
pub(super) fn upstream_key(key: &str) -> Option<String> {
    let (group, rest) = key.strip_prefix("local/")?.split_once('/').filter(|(group, _)| *group != "-")?;
    let (plural, name) = rest.split_once('/')?;
    let is_built_in =
        group == "core" || resource::table().rows().iter().any(|row| row.group == group && row.plural == plural);
    if !is_built_in || NAMED_GROUPS.contains(&group) {
        return Some(format!("{PREFIX}{group}/{rest}"));
    }
    let folder = RENAMED.iter().find(|(own, _)| *own == plural).map_or(plural, |(_, theirs)| theirs);
    Some(format!("{PREFIX}{folder}/{name}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_object_stored_at_a_beta_version_becomes_v1_if_it_has_no_other_fields() {
        let registry = Registry::built_in(resource::table(), true);
        let converted = |spec: Value| {
            let bundle = serde_json::json!({
                "apiVersion": "certificates.k8s.io/v1beta1", "kind": "ClusterTrustBundle", "metadata": {"name": "a", "uid": "u"}, "spec": spec,
            });
            convert(&registry, "clustertrustbundles/a", bundle.to_string().as_bytes())
                .map(|own| own.object.api_version().to_owned())
        };
        assert_eq!(converted(serde_json::json!({"trustBundle": "x"})).unwrap(), "certificates.k8s.io/v1");
        assert!(converted(serde_json::json!({"other": 1})).unwrap_err().to_string().ends_with("differs from v1"));
    }

    #[test]
    fn keys_are_exported_where_kube_apiserver_looks() {
        for (ours, theirs) in [
            ("local/core/nodes/a", Some("/registry/minions/a")),
            ("local/apps/deployments/n/a", Some("/registry/deployments/n/a")),
            ("local/example.com/services/n/a", Some("/registry/example.com/services/n/a")),
            ("local/apiregistration.k8s.io/apiservices/a", Some("/registry/apiregistration.k8s.io/apiservices/a")),
            ("local/-/network/pods", None),
        ] {
            assert_eq!(upstream_key(ours).as_deref(), theirs);
        }
    }
}

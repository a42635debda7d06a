//! The defaults and rules of a new Pod, for a static pod, which a node runs before any API server has seen it.

use quorate_api::object::Object;
use quorate_api::resource::Scope;
use quorate_api::status::Status;
use quorate_api::{schema, validate};
use serde_json::Value;

use super::STRATEGY;
use crate::core::pod_spec::pod_resources;
use crate::defaulting::ensure;
use crate::{declared, gated};

/// The pod with its defaults, or the refusal that a create would get without admission plugins.
pub fn admit(pod: Value) -> Result<Value, String> {
    let mut pod = Object::from_value(pod).map_err(|error| error.to_string())?;
    let kind = pod.gvk().map_err(|error| error.to_string())?;

    (STRATEGY.default)(&mut pod);
    for warning in gated::drop_fields(&kind, &mut pod, None, true) {
        tracing::warn!(pod = pod.name(), "{warning}");
    }
    pod_resources::complete(ensure(pod.as_map_mut(), "spec"));
    if let Some(schema) = schema::for_gvk(&kind) {
        pod.canonicalize(schema).map_err(|error| error.to_string())?;
    }

    // A copy, because the API prepares the mirror pod too, and would merge its label keys a second time.
    let mut prepared = pod.clone();
    (STRATEGY.prepare_create)(&mut prepared);
    let mut errors = validate::metadata_create(&prepared, Scope::Namespaced, STRATEGY.validate_name);
    errors.extend((STRATEGY.validate_create)(&prepared));
    declared::validate(&prepared, None, &mut errors);

    if !errors.is_empty() {
        return Err(Status::invalid(&kind.group_kind(), pod.name(), &errors).message.clone());
    }
    Ok(pod.into_value())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::testing::{stored, with};

    fn pod() -> Value {
        json!({
            "apiVersion": "v1", "kind": "Pod", "metadata": {"name": "web", "namespace": "default"},
            "spec": {
                "containers": [{"name": "c", "image": "i", "resources": {"limits": {"memory": "64Mi"}}}],
                "volumes": [{"name": "v"}],
            },
        })
    }

    #[test]
    fn a_static_pod_gets_the_defaults_of_a_stored_one() {
        let admitted = admit(pod()).unwrap();

        assert_eq!(admitted["spec"], stored(&STRATEGY, pod())["spec"]);
        assert_eq!(admitted["spec"]["containers"][0]["resources"]["requests"]["memory"], "64Mi");
    }

    #[test]
    fn a_refusal_names_the_field() {
        for (pointer, value, field) in [
            ("/spec/containers/0/resources/requests", json!({"memory": "1Gi"}), "resources.requests"),
            ("/spec/containers/0/ports", json!([{"containerPort": 80, "hostPort": 80800}]), "ports[0].hostPort"),
            ("/spec/containers/0/imagePullPolicy", json!("always"), "imagePullPolicy"),
            ("/spec/containers/0/livenessProbe", json!({"httpGet": {"path": "/"}}), "httpGet.port"),
            ("/spec/containers/0/image", json!(""), "containers[0].image"),
            ("/spec/containers/0/name", json!("../c"), "containers[0].name"),
            ("/spec/volumes/0/name", json!("../v"), "volumes[0].name"),
            ("/spec/volumes/0/hostPath", json!({"path": "/a", "type": "directory"}), "hostPath.type"),
            ("/spec/dnsPolicy", json!("None"), "spec.dnsConfig"),
            ("/metadata/labels", json!({"a": "b c"}), "metadata.labels"),
            ("/metadata/name", json!("../web"), "metadata.name"),
            ("/metadata/namespace", json!("../etc"), "metadata.namespace"),
        ] {
            let error = admit(with(&pod(), pointer, value)).unwrap_err();
            assert!(error.contains(field), "{pointer}: {error}");
        }
    }
}

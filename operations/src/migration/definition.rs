//! kube-apiserver still stores CustomResourceDefinitions as `v1beta1`, which it does not serve. This converts them. Pure.

use serde_json::{Map, Value, json};

/// Fields that all versions may share in `v1beta1`, with their names in a version.
const SHARED: [(&str, &str); 4] = [
    ("validation", "schema"),
    ("subresources", "subresources"),
    ("additionalPrinterColumns", "additionalPrinterColumns"),
    ("selectableFields", "selectableFields"),
];

/// Leaves other objects as they are.
pub(super) fn to_v1(object: &mut Value) {
    match object["apiVersion"].as_str() {
        Some("apiregistration.k8s.io/v1beta1") => object["apiVersion"] = json!("apiregistration.k8s.io/v1"),
        Some("apiextensions.k8s.io/v1beta1") => {
            object["apiVersion"] = json!("apiextensions.k8s.io/v1");
            if let Some(spec) = object["spec"].as_object_mut() {
                convert(spec);
            }
        }
        _ => {}
    }
}

fn convert(spec: &mut Map<String, Value>) {
    let only = spec.remove("version").map(|name| json!([{"name": name, "served": true, "storage": true}]));
    let mut versions = spec.remove("versions").or(only).unwrap_or_default();
    let shared = SHARED.map(|(old, new)| (new, spec.remove(old)));
    for version in objects(Some(&mut versions)) {
        version.extend(shared.iter().filter_map(|(name, value)| Some(((*name).to_owned(), value.clone()?))));
        for column in objects(version.get_mut("additionalPrinterColumns")) {
            rename(column, "JSONPath", "jsonPath");
        }
    }
    spec.insert("versions".to_owned(), versions);
    spec.entry("preserveUnknownFields").or_insert(json!(true));
    if let Some(conversion) = spec.get_mut("conversion").and_then(Value::as_object_mut) {
        let moved = [("webhookClientConfig", "clientConfig"), ("conversionReviewVersions", "conversionReviewVersions")];
        let webhook: Map<String, Value> =
            moved.into_iter().filter_map(|(old, new)| Some((new.to_owned(), conversion.remove(old)?))).collect();
        if !webhook.is_empty() {
            conversion.insert("webhook".to_owned(), webhook.into());
        }
    }
}

fn objects(list: Option<&mut Value>) -> impl Iterator<Item = &mut Map<String, Value>> {
    list.and_then(Value::as_array_mut).into_iter().flatten().filter_map(Value::as_object_mut)
}

fn rename(object: &mut Map<String, Value>, old: &str, new: &str) {
    if let Some(value) = object.remove(old) {
        object.insert(new.to_owned(), value);
    }
}

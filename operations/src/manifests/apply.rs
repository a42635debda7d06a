//! Server-side apply of objects of any kind.

use std::collections::BTreeMap;

use quorate_reflector::client::{Client, Error, Request, Resource, escape, items, text};
use serde_json::Value;

/// One manager for all files, so that an object can move between them.
const MANAGER: &str = "quorate-manifests";

/// The resource list of each group-version that has been asked for.
type Discovery = BTreeMap<String, Value>;

/// Applies each object, and leaves only the refused ones in `objects`. Returns why they were refused.
pub(super) async fn all(api: &Client, objects: &mut Vec<Value>) -> Vec<String> {
    let (mut discovery, mut refusals) = (Discovery::new(), Vec::new());
    for object in std::mem::take(objects) {
        if let Err(why) = one(api, &mut discovery, &object).await {
            refusals.push(format!("{} {:?}: {why}", text(&object, "/kind"), text(&object, "/metadata/name")));
            objects.push(object);
        }
    }
    refusals
}

async fn one(api: &Client, discovery: &mut Discovery, object: &Value) -> Result<(), String> {
    let (api_version, kind) = (text(object, "/apiVersion"), text(object, "/kind"));
    let (root, escaped) = match api_version.split_once('/') {
        Some((group, version)) => ("apis", format!("{}/{}", escape(group), escape(version))),
        None => ("api", escape(api_version)),
    };
    if !discovery.contains_key(api_version) {
        let list = api.get(&format!("/{root}/{escaped}")).await.map_err(|error| error.to_string())?;
        discovery.insert(api_version.to_owned(), list.unwrap_or_default());
    }
    let mut served = items(&discovery[api_version], "/resources").iter();
    let Some(resource) = served.find(|own| text(own, "/kind") == kind && !text(own, "/name").contains('/')) else {
        return Err(format!("{api_version} has no such kind; correct it, or add its CustomResourceDefinition"));
    };
    let namespace = match text(object, "/metadata/namespace") {
        _ if resource["namespaced"] != true => "",
        "" => "default",
        named => named,
    };
    let path = Resource::owned(escaped, escape(text(resource, "/name")), kind.to_owned())
        .path(namespace, text(object, "/metadata/name"));
    let request = Request::apply(&path, MANAGER, &without_identity(object)).query("fieldValidation", "Strict");
    api.request(&request).await.map(drop).map_err(|error| refusal(kind, &error))
}

/// Many may read Events and ConfigMaps, and the API's message about a field can quote its value.
fn refusal(kind: &str, error: &Error) -> String {
    match error.code() {
        Some(code @ (400 | 422 | 500)) if kind == "Secret" => {
            format!("refused with status {code}; `kubectl apply --server-side --dry-run=server` on the file shows why")
        }
        _ => error.to_string(),
    }
}

/// The output of `kubectl get` names one object of one cluster, and would be refused anywhere else.
fn without_identity(object: &Value) -> Value {
    let mut object = object.clone();
    if let Some(metadata) = object["metadata"].as_object_mut() {
        metadata.retain(|key, _| !matches!(key.as_str(), "uid" | "resourceVersion" | "managedFields"));
    }
    object
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_refusal_quotes_no_value_of_a_secret() {
        let invalid = Error::status(500, ".stringData.pin: expected string, got 4711");
        assert!(!refusal("Secret", &invalid).contains("4711"));
        assert!(refusal("ConfigMap", &invalid).contains("4711"));
        assert!(refusal("Secret", &Error::status(404, "namespaces \"shop\" not found")).contains("shop"));
    }
}

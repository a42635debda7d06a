//! The quality-of-service class, from what the containers request and may use.

use quorate_api::quantity::Quantity;
use serde_json::Value;

use super::pod_resources::is_supported;
use super::resources::amount;

const COUNTED: [&str; 2] = ["cpu", "memory"];

/// `Guaranteed`, `Burstable` or `BestEffort`.
pub fn class(spec: &Value) -> &'static str {
    let own = &spec["resources"];
    let mut named = ["requests", "limits"].into_iter().filter_map(|list| own[list].as_object()).flatten();
    let owners: Vec<&Value> = if named.any(|(name, _)| is_supported(name)) {
        vec![own]
    } else {
        let lists = ["containers", "initContainers"].into_iter().filter_map(|list| spec[list].as_array());
        lists.flatten().map(|container| &container["resources"]).collect()
    };
    let classes = owners.into_iter().flat_map(|resources| COUNTED.map(|name| class_by(resources, name)));
    classes.reduce(|one, other| if one == other { one } else { "Burstable" }).unwrap_or("BestEffort")
}

fn class_by(resources: &Value, name: &str) -> &'static str {
    match ["requests", "limits"].map(|list| amount(&resources[list][name]).unwrap_or_else(Quantity::zero)) {
        [request, limit] if request != limit => "Burstable",
        [request, _] if request.is_zero() => "BestEffort",
        _ => "Guaranteed",
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn three_classes() {
        let both = json!({"cpu": "1", "memory": "1Gi"});
        let container = |resources: Value| json!({"containers": [{"resources": resources}]});
        assert_eq!(class(&container(json!({}))), "BestEffort");
        assert_eq!(class(&container(json!({"requests": {"cpu": "100m"}}))), "Burstable");
        assert_eq!(class(&container(json!({"requests": both, "limits": both}))), "Guaranteed");
        assert_eq!(class(&container(json!({"requests": {"cpu": "1"}, "limits": both}))), "Burstable");
        let mixed = json!({"containers": [{"resources": {"requests": both, "limits": both}}, {}]});
        assert_eq!(class(&mixed), "Burstable");
        assert_eq!(class(&json!({"resources": {"requests": both, "limits": both}, "containers": [{}]})), "Guaranteed");
    }
}

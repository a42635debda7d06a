//! Which unavailable aggregated servers the deletion of a namespace waits for.
//!
//! Objects that such a server keeps would reappear in the next namespace of that name. So the deletion waits, unless the
//! server is known to store nothing. That knowledge is in the group's name or in the APIService, and so outlasts a leader.

use quorate_api::quorate::aggregation::NO_NAMESPACED_OBJECTS_CONDITION;
use quorate_reflector::client::{items, typed};
use serde_json::Value;

use crate::control_loop::PassError;

const API_SERVICES: &str = "/apis/apiregistration.k8s.io/v1/apiservices";
/// These APIs are read-only by definition, so their servers need never have answered.
const METRICS_GROUPS: [&str; 3] = ["metrics.k8s.io", "custom.metrics.k8s.io", "external.metrics.k8s.io"];

/// Why the namespace may have content that cannot be listed, given the groups and versions that list no resource.
pub(super) async fn obstacle(
    client: &kube::Client,
    empty_versions: &[(String, String)],
) -> Result<Option<String>, PassError> {
    let mut awaited = Vec::new();
    for (group, version) in empty_versions.iter().filter(|(group, _)| !METRICS_GROUPS.contains(&group.as_str())) {
        let name = format!("{version}.{group}");
        if may_store_objects(client, &name).await? {
            awaited.push(name);
        }
    }

    Ok((!awaited.is_empty()).then(|| {
        format!(
            "an unavailable aggregated server may have objects in this namespace; repair it, or delete its APIService: {}",
            awaited.join(", ")
        )
    }))
}

async fn may_store_objects(client: &kube::Client, api_service: &str) -> Result<bool, PassError> {
    let request = http::Request::get(format!("{API_SERVICES}/{api_service}")).body(Vec::new());
    let found: Value = match typed::request(client, request.map_err(PassError::new)?).await {
        Ok(found) => found,
        Err(kube::Error::Api(status)) if status.is_not_found() => return Ok(false),
        Err(error) => return Err(error.into()),
    };

    let is_mark =
        |condition: &Value| condition["type"] == NO_NAMESPACED_OBJECTS_CONDITION && condition["status"] == "True";
    Ok(!items(&found, "/status/conditions").iter().any(is_mark))
}

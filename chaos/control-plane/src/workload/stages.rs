//! A Deployment that is updated in two stages, once to a version whose pods never start.

use quorate_federation::cluster::API_VERSION as FEDERATION;
use serde_json::{Value, json};

use super::manifests::{deployment, namespace, object};
use super::{ROUNDS, Users, path};
use crate::object::text;

/// The name of the namespace and of its objects.
pub(crate) const STAGED: &str = "staged";
pub(crate) const FIRST_STAGE: &str = "east";
const BAD_ROUND: u32 = 1;

/// Whether this is the Deployment, or one of its pods, in the version that never starts.
pub(crate) fn is_bad_version(object: &Value) -> bool {
    let pod = object["spec"].get("template").unwrap_or(object);
    object["metadata"]["namespace"] == STAGED && text(&pod["metadata"]["annotations"]["round"]).parse() == Ok(BAD_ROUND)
}

fn placement() -> Value {
    let rollout = json!({
        "stages": [{"name": "first", "clusters": {"names": [FIRST_STAGE]}, "soak": "1s"}],
        "deadline": "6s", "onFailure": "Rollback",
    });
    let spec = json!({
        "strategy": "Divide", "rollout": rollout, "ownedFields": "Written", "dependents": "Follow", "quota": "Hub",
    });
    object(FEDERATION, "Placement", STAGED, STAGED, spec)
}

fn workload() -> Value {
    let mut workload = deployment(STAGED, STAGED, 2);
    workload["spec"]["template"]["spec"]["initContainers"] =
        json!([{"name": "warm-up", "image": "app:1", "command": ["sleep", "1"]}]);
    workload
}

pub(super) fn initial_objects() -> Vec<Value> {
    vec![namespace(STAGED), workload(), placement()]
}

pub(super) async fn act(users: &Users<'_>, round: u32) -> anyhow::Result<()> {
    let update = |stored: &mut Value| {
        let pods = &mut stored["spec"]["template"];
        pods["metadata"]["annotations"] = json!({"round": round.to_string()});
        pods["spec"]["nodeSelector"] = if round == BAD_ROUND { json!({"node": "none"}) } else { json!({}) };
    };
    users.admin.update(&path(&workload()), &update).await.map(drop)
}

/// A fault may have failed the last round, so another follows with time to recover.
pub(super) async fn release_again(users: &Users<'_>) -> anyhow::Result<()> {
    let extend = |stored: &mut Value| stored["spec"]["rollout"]["deadline"] = json!("10m");
    users.admin.update(&path(&placement()), &extend).await?;
    act(users, ROUNDS).await
}

//! Which ReplicaSet has the deployment's template, and how one is made.

use std::collections::BTreeMap;

use serde_json::{Map, Value, json};

use super::{Observed, Rollout, revision, target};
use crate::builtin::templates::{self, HASH_LABEL};
use crate::builtin::{controller_reference, reference};
use crate::kind::Kind;
use crate::objects::{Deployment, Projected};
use crate::plan::{Action, Create, Event};

/// Of an object's name.
const NAME_MAX: usize = 253;
/// Of what `templates::hash` returns.
const HASH_MAX: usize = 10;

/// As much of a deployment's name as leaves space for the hash.
fn stem(name: &str, hash_length: usize) -> &str {
    &name[..name.floor_char_boundary(NAME_MAX - 1 - hash_length)]
}

/// The names of all its sets begin with this.
pub(super) fn name_prefix(deployment: &str) -> String {
    let stem = stem(deployment, HASH_MAX);
    if stem == deployment { format!("{stem}-") } else { stem.to_owned() }
}

/// The set of the current template, or another try at its name if that is taken by a different one.
pub(super) fn create(observed: &Observed, rollout: &Rollout<'_>) -> Vec<Action> {
    let deployment = rollout.deployment;
    let collisions = deployment.status.collision_count;
    let hash = templates::hash(&deployment.spec.template, collisions);
    let name = format!("{}-{hash}", stem(deployment.name(), hash.len()));
    if observed.names.contains(&name) {
        let next = collisions.unwrap_or(0).saturating_add(1);
        return vec![Action::merge_status(target(deployment), json!({"status": {"collisionCount": next}}))];
    }
    let replicas = new_size(rollout);
    let number = revision::next(rollout);
    let mut actions = vec![Action::Create(Create {
        resource: Kind::ReplicaSet.resource(),
        namespace: Some(deployment.namespace().to_owned()),
        body: body(deployment, &name, &hash, replicas, number),
    })];
    actions.extend(revision::on_deployment(deployment, number));
    if replicas > 0 {
        actions.push(Action::Event(Event {
            about: reference(Kind::Deployment, deployment),
            warning: false,
            reason: "ScalingReplicaSet",
            action: "ScalingReplicaSet",
            text: format!("Scaled up replica set {name} from 0 to {replicas}"),
        }));
    }
    actions
}

fn new_size(rollout: &Rollout<'_>) -> i32 {
    let wanted = rollout.deployment.replicas();
    if rollout.deployment.spec.strategy.kind == "Recreate" {
        return wanted;
    }
    rollout.headroom().min(wanted)
}

fn body(deployment: &Deployment, name: &str, hash: &str, replicas: i32, number: i64) -> Value {
    let mut template = deployment.spec.template.clone();
    template["metadata"]["labels"][HASH_LABEL] = json!(hash);
    let mut selector = deployment.spec.selector.clone();
    selector["matchLabels"][HASH_LABEL] = json!(hash);
    let mut annotations: BTreeMap<String, String> = revision::copied(deployment);
    annotations.insert(revision::REVISION.to_owned(), number.to_string());
    annotations.extend(revision::sizes(deployment));
    let mut spec = Map::new();
    spec.insert("replicas".to_owned(), json!(replicas));
    spec.insert("selector".to_owned(), selector);
    spec.insert("template".to_owned(), template.clone());
    if deployment.spec.min_ready_seconds > 0 {
        spec.insert("minReadySeconds".to_owned(), json!(deployment.spec.min_ready_seconds));
    }
    json!({
        "apiVersion": "apps/v1",
        "kind": "ReplicaSet",
        "metadata": {
            "name": name,
            "namespace": deployment.namespace(),
            "labels": template["metadata"]["labels"],
            "annotations": annotations,
            "ownerReferences": [controller_reference(Kind::Deployment, deployment)],
        },
        "spec": spec,
    })
}

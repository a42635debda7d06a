//! Keeps on the hub the objects from which `kubectl rollout history` and `undo` read a workload's earlier pod templates.

use std::sync::Arc;

use serde_json::{Value, json};

use super::revision::Revision;
use crate::client::{Client, Error, Resource, items, text};
use crate::placement::stable_hash;
use crate::propagate::inputs::kinds::STATEFUL_SET;
use crate::propagate::inputs::template::Template;
use crate::propagate::status::merge::summary_replica_set;
use crate::propagate::{FIELD_MANAGER, LOCAL_LABEL};

const REPLICA_SETS: Resource = Resource::new("apps/v1", "replicasets", "ReplicaSet");
const CONTROLLER_REVISIONS: Resource = Resource::new("apps/v1", "controllerrevisions", "ControllerRevision");
const NUMBER: &str = "deployment.kubernetes.io/revision";
/// Its value is the UID of the workload.
const LABEL: &str = "federation.quorate.io/history";
/// Of each workload, whatever its `revisionHistoryLimit`.
const OBJECTS_MAX: u64 = 100;

/// Records the pod templates that `previous` does not have. A refusal, as by a tenant's quota, must not stop a rollout.
pub(in crate::propagate) async fn record(
    hub: &Client,
    templates: &[Arc<Template>],
    previous: Option<&Revision>,
    number: u32,
) {
    for template in templates {
        let old = previous.and_then(|previous| previous.objects.get(&template.key.to_string()));
        let pods = &template.body["spec"]["template"];
        let is_known = old.is_some_and(|old| old.uid == template.uid && old.body["spec"]["template"] == *pods);
        if let Some((resource, object)) = object_of(template, number).filter(|_| !is_known)
            && let Err(error) = Box::pin(write(hub, template, &resource, &object)).await
        {
            tracing::warn!(%error, object = %template.key, "failed to record a revision for kubectl rollout undo");
        }
    }
}

fn object_of(template: &Template, number: u32) -> Option<(Resource, Value)> {
    let (spec, name) = (&template.body["spec"], &template.key.name);
    let (resource, mut object) = match &*template.kind.id {
        "deployment.apps" => {
            let spec = json!({ "replicas": 0, "selector": spec["selector"], "template": spec["template"] });
            (REPLICA_SETS, json!({ "spec": spec }))
        }
        STATEFUL_SET | "daemonset.apps" => {
            let mut pods = spec["template"].clone();
            pods["$patch"] = json!("replace");
            (CONTROLLER_REVISIONS, json!({ "revision": number, "data": { "spec": { "template": pods } } }))
        }
        _ => return None,
    };
    let hash = stable_hash(&[&template.uid, &spec["template"].to_string()]) >> 24;
    let owner = json!({
        "apiVersion": "apps/v1", "kind": template.kind.resource.kind, "name": name, "uid": template.uid, "controller": true,
    });
    (object["apiVersion"], object["kind"]) = (json!(resource.api_version), json!(resource.kind));
    // kubectl gives a Deployment the annotations of the ReplicaSet that it returns to.
    object["metadata"] = json!({
        "name": format!("{:.230}-revision-{hash:010x}", name), "ownerReferences": [owner],
        "labels": spec["template"]["metadata"]["labels"], "annotations": template.body["metadata"]["annotations"],
    });
    let metadata = &mut object["metadata"];
    (metadata["labels"][LOCAL_LABEL], metadata["labels"][LABEL]) = (json!("true"), json!(template.uid));
    metadata["annotations"][NUMBER] = json!(number.to_string());
    Some((resource, object))
}

async fn write(hub: &Client, template: &Template, resource: &Resource, object: &Value) -> Result<(), Error> {
    let namespace = &*template.key.namespace;
    // Helm reads the oldest ReplicaSet that has the present pod template, which has to be the summary.
    if let Some((summary, _)) = summary_replica_set(template, &Value::Null)
        && let Err(error) = hub.create(&REPLICA_SETS.collection(namespace), &summary).await
        && !error.is_conflict()
    {
        return Err(error);
    }
    hub.apply(&resource.path(namespace, text(object, "/metadata/name")), FIELD_MANAGER, object).await?;
    let mut all = hub.list(resource, namespace, &format!("{LABEL}={}", template.uid)).await?.items;
    all.retain(|it| items(it, "/metadata/ownerReferences").iter().any(|owner| owner["uid"] == template.uid));
    all.sort_by_key(|it| {
        std::cmp::Reverse(it["metadata"]["annotations"][NUMBER].as_str().and_then(|it| it.parse::<u32>().ok()))
    });
    let limit = template.body["spec"]["revisionHistoryLimit"].as_u64().unwrap_or(OBJECTS_MAX).min(OBJECTS_MAX);
    for old in all.iter().skip(usize::try_from(limit).unwrap_or_default() + 1) {
        hub.delete(&resource.path(namespace, text(old, "/metadata/name")), Some(text(old, "/metadata/uid"))).await?;
    }
    Ok(())
}

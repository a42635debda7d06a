//! Reads the scale subresource of a kind that no cache holds. Errors are for users to read.

use std::time::Duration;

use quorate_env::Clock;
use serde_json::Value;

use crate::executor::{escaped, object_path};
use crate::kind::{Kind, ResourceType};
use crate::objects::autoscaling::ObjectRef;
use crate::plan::Target;

const ANSWER_LIMIT: Duration = Duration::from_secs(15);

#[derive(Debug)]
pub(super) struct Scale {
    pub(super) target: Target,
    pub(super) uid: String,
    /// `spec.replicas`
    pub(super) wanted: i64,
    /// `status.replicas`
    pub(super) existing: i64,
    pub(super) selector: String,
}

pub(super) struct Reader {
    client: kube::Client,
    clock: Clock,
}

impl Reader {
    pub(super) fn new(client: kube::Client, clock: Clock) -> Self {
        Self { client, clock }
    }

    /// The same for another cluster.
    pub(super) fn through(&self, client: kube::Client) -> Self {
        Self { client, clock: self.clock.clone() }
    }

    pub(super) async fn get(&self, path: &str) -> Result<Value, String> {
        let request = http::Request::get(path).body(Vec::new()).map_err(|error| error.to_string())?;
        match self.clock.timeout(ANSWER_LIMIT, self.client.request::<Value>(request)).await {
            Ok(Ok(answer)) => Ok(answer),
            Ok(Err(kube::Error::Api(status))) => Err(status.message.trim().to_owned()),
            Ok(Err(error)) => Err(error.to_string()),
            Err(_elapsed) => Err(format!("no answer within {} s", ANSWER_LIMIT.as_secs())),
        }
    }

    pub(super) async fn scale(&self, namespace: &str, of: &ObjectRef) -> Result<Scale, String> {
        let target = Target::namespaced(self.resource(of).await?, namespace, &of.name);
        if !target.resource.namespaced {
            return Err(format!("{} is not a namespaced kind", of.kind));
        }
        let scale = self.get(&object_path(&target, Some("scale"))).await?;
        Ok(Scale {
            target,
            uid: text(&scale["metadata"]["uid"]).to_owned(),
            wanted: scale["spec"]["replicas"].as_i64().unwrap_or(0),
            existing: scale["status"]["replicas"].as_i64().unwrap_or(0),
            selector: text(&scale["status"]["selector"]).to_owned(),
        })
    }

    /// The resource of a kind. The version in the reference does not matter: it may have been removed since.
    pub(super) async fn resource(&self, of: &ObjectRef) -> Result<ResourceType, String> {
        let group = of.api_version.split_once('/').map_or("", |(group, _version)| group);
        // Old manifests name Deployments and ReplicaSets by the group that they had before `apps`.
        let is_it = |own: &ResourceType| {
            own.kind == of.kind && (own.group == group || (group == "extensions" && own.group == "apps"))
        };
        if let Some(known) = Kind::ALL.iter().map(|kind| kind.resource()).find(is_it) {
            return Ok(known);
        }
        let unknown = || format!("no matches for kind {:?} in group {group:?}", of.kind);
        let versions = if group.is_empty() {
            vec!["v1".to_owned()]
        } else {
            self.versions(group).await.map_err(|_absent| unknown())?
        };
        for version in versions {
            let path =
                if group.is_empty() { "/api/v1".to_owned() } else { format!("/apis/{}/{version}", escaped(group)) };
            let list = self.get(&path).await?;
            if let Some(found) =
                items(&list["resources"]).find(|own| own["kind"] == *of.kind && !text(&own["name"]).contains('/'))
            {
                return Ok(ResourceType {
                    group: group.to_owned().into(),
                    version: version.into(),
                    plural: text(&found["name"]).to_owned().into(),
                    kind: of.kind.clone().into(),
                    namespaced: found["namespaced"] == true,
                });
            }
        }
        Err(unknown())
    }

    /// The served versions of a group, the preferred one first.
    pub(super) async fn versions(&self, group: &str) -> Result<Vec<String>, String> {
        let found = self.get(&format!("/apis/{}", escaped(group))).await?;
        Ok(items(&found["versions"]).map(|version| escaped(text(&version["version"]))).collect())
    }
}

pub(super) fn items(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}

pub(super) fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

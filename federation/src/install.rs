//! Installs the CustomResourceDefinitions of `crds/`.

pub(crate) mod gate;

use std::time::Duration;

use quorate_env::{Backoff, Env};
use serde_json::Value;

/// The definitions that a hub serves, as YAML: one document each.
pub const HUB: &[&str] = &[
    include_str!("../crds/cluster.yaml"),
    include_str!("../crds/placement.yaml"),
    include_str!("../crds/clusterplacement.yaml"),
    include_str!("../crds/placementdecision.yaml"),
    crate::services::EXPORT_DEFINITION,
    crate::services::ZONE_DEFINITION,
];

const DEFINITIONS: &str = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions";
const FIELD_MANAGER: &str = "quorate-federation";
const RETRY_INITIAL: Duration = Duration::from_millis(20);
const RETRY_MAX: Duration = Duration::from_secs(2);

#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("invalid CustomResourceDefinition: {0}")]
    Invalid(String),
    #[error("cannot apply CustomResourceDefinition {name}: {source}")]
    Apply { name: String, source: Box<kube::Error> },
    #[error("CustomResourceDefinition {0} is not established")]
    NotEstablished(String),
}

/// Applies every definition. Fails until all are established, so the caller retries.
pub async fn apply(client: &kube::Client, definitions: &[&str]) -> Result<(), Error> {
    let mut pending = None;
    for yaml in definitions {
        let definition: Value = serde_saphyr::from_str(yaml).map_err(|error| Error::Invalid(error.to_string()))?;
        let name = definition["metadata"]["name"].as_str().unwrap_or_default().to_owned();
        let request = http::Request::patch(format!("{DEFINITIONS}/{name}?fieldManager={FIELD_MANAGER}&force=true"))
            .header(http::header::CONTENT_TYPE, "application/apply-patch+yaml")
            .body(definition.to_string().into_bytes())
            .map_err(|error| Error::Invalid(error.to_string()))?;
        match client.request::<Value>(request).await {
            Ok(applied) if is_established(&applied) => {}
            Ok(_) => pending = Some(name),
            Err(source) => return Err(Error::Apply { name, source: Box::new(source) }),
        }
    }
    pending.map_or(Ok(()), |name| Err(Error::NotEstablished(name)))
}

/// [`apply`], retried until every definition is established.
pub async fn until_done(client: &kube::Client, definitions: &[&str], env: &Env) {
    let mut backoff = Backoff::new(RETRY_INITIAL, RETRY_MAX, env.random.clone());
    while let Err(error) = apply(client, definitions).await {
        if !matches!(error, Error::NotEstablished(_)) {
            tracing::warn!(%error, "retrying the installation of the federation API");
        }
        if let Error::Apply { source, .. } = error {
            crate::client::Error::from(*source).wait(env).await;
        }
        env.clock.sleep(backoff.next_delay()).await;
    }
}

/// Whether the cluster serves every definition.
pub async fn is_installed(client: &kube::Client, definitions: &[&str]) -> bool {
    for yaml in definitions {
        let definition: Value = serde_saphyr::from_str(yaml).unwrap_or_default();
        let name = definition["metadata"]["name"].as_str().unwrap_or_default();
        let Ok(request) = http::Request::get(format!("{DEFINITIONS}/{name}")).body(Vec::new()) else { return false };
        if !client.request::<Value>(request).await.is_ok_and(|found| is_established(&found)) {
            return false;
        }
    }
    true
}

fn is_established(definition: &Value) -> bool {
    crate::object::has_condition(definition, "Established").unwrap_or(false)
}

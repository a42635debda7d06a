//! Installs the hub's CustomResourceDefinitions of `crds/`, as the feature level allows them (see [`gate`]).

mod gate;
#[cfg(test)]
mod tests;

use std::time::Duration;

use quorate_env::{Backoff, Env, Scope};
use serde_json::Value;

use crate::client::text;
use crate::config::Config;

/// The definitions that a hub serves, as YAML: one document each.
const HUB: &[&str] = &[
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
const LEVEL_POLL: Duration = Duration::from_millis(100);

#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("invalid CustomResourceDefinition: {0}")]
    Invalid(String),
    #[error("cannot apply CustomResourceDefinition {name}: {source}")]
    Apply { name: String, source: Box<kube::Error> },
    #[error("CustomResourceDefinition {0} is not established")]
    NotEstablished(String),
}

/// Applies the definitions for this feature level. Fails until all are established, so the caller retries.
pub async fn apply(client: &kube::Client, level: u32) -> Result<(), Error> {
    apply_documents(client, HUB, level).await
}

/// Whether the hub serves every definition, with all the fields that need no more than the lowest supported level.
pub async fn is_installed(client: &kube::Client) -> bool {
    for yaml in HUB {
        let Ok(wanted) = gated(yaml, gate::LOWEST_LEVEL) else { return false };
        let path = format!("{DEFINITIONS}/{}", text(&wanted, "/metadata/name"));
        let Ok(request) = http::Request::get(path).body(Vec::new()) else { return false };
        let Ok(stored) = client.request::<Value>(request).await else { return false };

        if !is_established(&stored) || !gate::accepted(&wanted).is_subset(&gate::accepted(&stored)) {
            return false;
        }
    }
    true
}

/// Resolves once the definitions for the present feature level are served, and installs them again whenever the level
/// admits further fields. The leader's controllers must wait for it: the stored definitions may lack what they write.
pub(crate) async fn for_leader(config: &Config, env: &Env, scope: &Scope) {
    follow_level(HUB, config, env, scope).await;
}

async fn follow_level(documents: &'static [&'static str], config: &Config, env: &Env, scope: &Scope) {
    let Config { client, feature_level, .. } = config.clone();
    let mut level = feature_level();
    until_applied(&client, documents, level, env).await;

    let env = env.clone();
    scope.spawn_until_cancelled("feature level", async move {
        while let Some(needed) = next_level(documents, level) {
            while feature_level() < needed {
                env.clock.sleep(LEVEL_POLL).await;
            }

            level = feature_level();
            until_applied(&client, documents, level, &env).await;
        }
    });
}

/// The lowest level that admits a field which `level` refuses.
fn next_level(documents: &[&str], level: u32) -> Option<u32> {
    documents.iter().filter_map(|yaml| gate::refuse_above(level, &mut parse(yaml).ok()?)).min()
}

async fn until_applied(client: &kube::Client, documents: &[&str], level: u32, env: &Env) {
    let mut backoff = Backoff::new(RETRY_INITIAL, RETRY_MAX, env.random.clone());
    while let Err(error) = apply_documents(client, documents, level).await {
        if !matches!(error, Error::NotEstablished(_)) {
            tracing::warn!(%error, "retrying the installation of the federation API");
        }
        if let Error::Apply { source, .. } = error {
            crate::client::Error::from(*source).wait(env).await;
        }
        env.clock.sleep(backoff.next_delay()).await;
    }
}

async fn apply_documents(client: &kube::Client, documents: &[&str], level: u32) -> Result<(), Error> {
    let mut pending = None;
    for yaml in documents {
        let definition = gated(yaml, level)?;
        let name = text(&definition, "/metadata/name").to_owned();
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

fn parse(yaml: &str) -> Result<Value, Error> {
    serde_saphyr::from_str(yaml).map_err(|error| Error::Invalid(error.to_string()))
}

fn gated(yaml: &str, level: u32) -> Result<Value, Error> {
    let mut definition = parse(yaml)?;
    gate::refuse_above(level, &mut definition);
    Ok(definition)
}

fn is_established(definition: &Value) -> bool {
    crate::object::has_condition(definition, "Established").unwrap_or(false)
}

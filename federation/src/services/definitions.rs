//! Installs the API of multi-cluster services in a cluster.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use quorate_env::Backoff;
use serde_json::Value;

use super::{MANAGER, label, name};
use crate::client::{Client, Error, Resource};

pub(crate) const EXPORT_DEFINITION: &str = include_str!("../../crds/serviceexports.yaml");
pub(crate) const ZONE_DEFINITION: &str = include_str!("../../crds/globalzones.yaml");
const IMPORT_DEFINITION: &str = include_str!("../../crds/serviceimports.yaml");
const RECORD_DEFINITION: &str = include_str!("../../crds/clustersetservices.yaml");
/// A list of the ClusterRoles that extend `view`, `edit` and `admin`.
pub(super) const ROLES: &str = include_str!("../../crds/service-roles.yaml");
/// Everything that a member needs.
pub(super) const MEMBER: &[&str] = &[EXPORT_DEFINITION, IMPORT_DEFINITION, RECORD_DEFINITION, ROLES];

pub(super) const DEFINITIONS: Resource =
    Resource::new("apiextensions.k8s.io/v1", "customresourcedefinitions", "CustomResourceDefinition");
const CLUSTER_ROLES: Resource = Resource::new("rbac.authorization.k8s.io/v1", "clusterroles", "ClusterRole");
/// Marks what was installed from here. Definitions that came from elsewhere are used as they are.
pub(super) const API_LABEL: &str = "federation.quorate.io/services-api";
const RETRY_MIN: Duration = Duration::from_millis(100);
const RETRY_MAX: Duration = Duration::from_secs(3);

/// Retries until all documents are applied.
pub(super) async fn install(rest: &Client, documents: &[&'static str]) {
    let mut backoff = Backoff::new(RETRY_MIN, RETRY_MAX, rest.env().random.clone());
    let mut reported = None;
    while let Err(error) = apply(rest, documents).await {
        if matches!(error.code(), Some(400..500)) && reported.replace(error.code()) != Some(error.code()) {
            tracing::warn!(%error, "cannot install the API of multi-cluster services; retrying");
        }
        rest.env().clock.sleep(backoff.next_delay()).await;
    }
}

/// A new leader installs the same documents in every member, and retries for each until it is reachable.
fn parse(yaml: &'static str) -> Result<Arc<Value>, Error> {
    static PARSED: Mutex<BTreeMap<&str, Arc<Value>>> = Mutex::new(BTreeMap::new());

    let mut parsed = PARSED.lock();
    if let Some(document) = parsed.get(yaml) {
        return Ok(Arc::clone(document));
    }
    let document = serde_saphyr::from_str(yaml).map_err(|error| Error::status(400, error.to_string()))?;
    Ok(Arc::clone(parsed.entry(yaml).or_insert(Arc::new(document))))
}

async fn apply(rest: &Client, documents: &[&'static str]) -> Result<(), Error> {
    for yaml in documents {
        let document = parse(yaml)?;
        for object in document.as_array().map_or(std::slice::from_ref(&*document), Vec::as_slice) {
            let resource = if object["kind"] == "ClusterRole" { CLUSTER_ROLES } else { DEFINITIONS };
            let path = resource.path("", name(object));
            if rest.get(&path).await?.is_none_or(|existing| label(&existing, API_LABEL).is_some()) {
                rest.apply(&path, MANAGER, object).await?;
            }
        }
    }
    Ok(())
}

//! Reports a member whose own Multi-Cluster Services definitions are too old to export or import.

use std::time::Duration;

use serde_json::{Value, json};

use super::changes::{Changes, Condition};
use super::definitions::DEFINITIONS;
use crate::client::{Client, Error, Resource, Severity, items, record_event};
use crate::watcher;

const NAMES: [&str; 2] = ["serviceexports.multicluster.x-k8s.io", "serviceimports.multicluster.x-k8s.io"];
const OLD_EXPORTS: Resource = Resource::new("multicluster.x-k8s.io/v1alpha1", "serviceexports", "ServiceExport");
const REASON: &str = "OutdatedDefinitions";
const MESSAGE: &str = "The cluster neither exports nor imports, because its definitions of ServiceExport and ServiceImport \
    do not serve v1beta1. Update them to mcs-api 0.5 or newer.";
const INTERVAL: Duration = Duration::from_secs(5);
/// The Cluster's event is repeated after so many intervals, before it expires.
const EVENT_INTERVALS: u32 = 360;

/// Returns once the member serves the version that the hub uses. `cluster` is its Cluster on the hub.
pub(super) async fn report(member: &Client, hub: &Client, cluster: &Value) {
    let mut reported = 0_u32;
    loop {
        match is_outdated(member).await {
            Ok(false) => return,
            Ok(true) => {
                if reported.is_multiple_of(EVENT_INTERVALS) {
                    record_event(hub, cluster, Severity::Warning, REASON, MESSAGE).await;
                }
                reported = reported.wrapping_add(1);
                if let Err(error) = mark_exports(member).await {
                    tracing::debug!(%error, "retrying to report outdated definitions");
                }
            }
            Err(error) => tracing::debug!(%error, "retrying to read the definitions of multi-cluster services"),
        }
        member.env().clock.sleep(INTERVAL).await;
    }
}

async fn is_outdated(member: &Client) -> Result<bool, Error> {
    for name in NAMES {
        let Some(definition) = member.get(&DEFINITIONS.path("", name)).await? else { continue };
        if !items(&definition, "/spec/versions").iter().any(|it| it["name"] == "v1beta1" && it["served"] == true) {
            return Ok(true);
        }
    }
    Ok(false)
}

async fn mark_exports(member: &Client) -> Result<(), Error> {
    let conditions = [Condition::new("Ready", false, REASON, MESSAGE)];
    for export in member.list(&OLD_EXPORTS, "", "").await?.items {
        // Another implementation may serve it.
        if items(&export, "/status/conditions").is_empty() {
            let mut changes = Changes::new(&watcher::key(&export));
            changes.status(&OLD_EXPORTS, &export, json!({}), &conditions, &member.now());
            changes.run(member).await?;
        }
    }
    Ok(())
}

//! Lets a deleted PodGroup go once none of its pods is active.
//!
//! The API server adds the finalizer, so it also removes it: upstream's controller manager does so only behind a gate.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use quorate_api::status::Status;
use quorate_apiserver_registry::display::text_at;
use quorate_apiserver_registry::scheduling::pod_group::FINALIZER;
use quorate_apiserver_server::loopback::{Client, Place};
use quorate_apiserver_server::server::Server;
use quorate_apiserver_storage::{Home, stored_status, unavailable};
use quorate_raft_store::{Scan, WatchRange};

/// Between two rounds, so that a burst of changes is taken as one.
const PAUSE: Duration = Duration::from_millis(100);
/// How often the pods of a deleted group are looked at.
const RECHECK: Duration = Duration::from_secs(2);

/// Runs until it is dropped.
pub(super) async fn keep(server: &Server, client: &Client) {
    while server.settings().pod_groups {
        let pause = round(server, client).await.unwrap_or_else(|status| {
            tracing::debug!(%status, "deleted PodGroups are checked again");
            RECHECK
        });
        server.env().clock.sleep(pause).await;
    }
}

/// Returns the time until the next round, once there is a reason for one.
async fn round(server: &Server, client: &Client) -> Result<Duration, Status> {
    let home = Home::new("scheduling.k8s.io", "podgroups");
    let (groups, revision) = server.storage().all(&home, "").await?;
    let (mut in_use, mut is_any_held) = (BTreeMap::new(), false);
    for stored in groups.iter().filter(|stored| stored.is_deleting()) {
        let mut group = stored.object().map_err(stored_status)?;
        if !group.remove_finalizer(FINALIZER) {
            continue;
        }
        let namespace = group.namespace().unwrap_or_default().to_owned();
        if !in_use.contains_key(&namespace) {
            in_use.insert(namespace.clone(), with_active_pods(server, &namespace).await?);
        }
        if in_use[&namespace].contains(group.name()) {
            is_any_held = true;
            continue;
        }
        let group = group.into_value();
        if let Err(status) = client.update(&Place::of(&group)?, &group).await {
            tracing::debug!(%status, "a PodGroup keeps its finalizer for now");
            is_any_held = true;
        }
    }
    if is_any_held {
        return Ok(RECHECK);
    }
    let (start, end) = home.range("");
    server.storage().watch(WatchRange { start, end }, revision)?.next().await.map_err(|end| unavailable(&end))?;
    Ok(PAUSE)
}

/// The names of the groups that a pod of the namespace names and that has not ended.
async fn with_active_pods(server: &Server, namespace: &str) -> Result<BTreeSet<String>, Status> {
    let (start, end) = Home::new("", "pods").range(namespace);
    let (mut scan, mut names) = (Scan { start, end, revision: None }, BTreeSet::new());
    loop {
        let (pods, scanned) = server.storage().sweep(scan).await?;
        for pod in pods {
            let pod = pod.map_err(stored_status)?;
            let may_be_member = std::str::from_utf8(pod.body()).is_ok_and(|body| body.contains("\"schedulingGroup\""));
            if may_be_member && !matches!(pod.field("status.phase"), Some("Succeeded" | "Failed")) {
                let pod = pod.object().map_err(stored_status)?;
                names.insert(text_at(&pod, "/spec/schedulingGroup/podGroupName").to_owned());
            }
        }
        match scanned.rest {
            Some(rest) => scan = rest,
            None => return Ok(names),
        }
    }
}

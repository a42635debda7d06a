//! The APIService of each version that the API server serves itself, and the conditions of all.

use std::collections::BTreeSet;
use std::time::Duration;

use quorate_api::condition;
use quorate_api::quorate::aggregation::NO_NAMESPACED_OBJECTS_CONDITION;
use quorate_api::resource::table;
use quorate_api::status::Status;
use quorate_api::time::Time;
use quorate_apiserver_registry::api_service::Availability;
use quorate_apiserver_registry::display::items;
use quorate_apiserver_server::aggregate::{AUTOMANAGED, ApiService};
use quorate_apiserver_server::loopback::{Client, Place};
use quorate_apiserver_server::server::Server;
use serde_json::{Value, json};

/// Of the group and of the version.
const CUSTOM_PRIORITIES: (u32, u32) = (1000, 100);
/// Between two rounds, so that a burst of changes is taken as one.
const PAUSE: Duration = Duration::from_millis(50);
const RETRY: Duration = Duration::from_secs(1);

/// Upstream's priorities, by which the APIServices of extensions place themselves among the built-in groups.
const GROUP_PRIORITIES: &[(&str, u32)] = &[
    ("", 18_000),
    ("apps", 17_800),
    ("events.k8s.io", 17_750),
    ("authentication.k8s.io", 17_700),
    ("authorization.k8s.io", 17_600),
    ("autoscaling", 17_500),
    ("batch", 17_400),
    ("certificates.k8s.io", 17_300),
    ("networking.k8s.io", 17_200),
    ("policy", 17_100),
    ("rbac.authorization.k8s.io", 17_000),
    ("storage.k8s.io", 16_800),
    ("admissionregistration.k8s.io", 16_700),
    ("apiextensions.k8s.io", 16_700),
    ("scheduling.k8s.io", 16_600),
    ("coordination.k8s.io", 16_500),
    ("node.k8s.io", 16_300),
    ("discovery.k8s.io", 16_200),
    ("resource.k8s.io", 16_200),
    ("flowcontrol.apiserver.k8s.io", 16_100),
    ("storagemigration.k8s.io", 15_800),
];

fn version_priority(group: &str, version: &str) -> u32 {
    match (group, version) {
        ("", _) => 1,
        (_, "v2") => 30,
        (_, "v1beta1") => 12,
        ("flowcontrol.apiserver.k8s.io" | "resource.k8s.io", _) => 21,
        _ => 15,
    }
}

pub(super) fn all(server: &Server) -> Vec<Value> {
    let mut all = Vec::new();
    for (group, priority) in GROUP_PRIORITIES {
        let rows =
            table().rows().iter().filter(|row| !row.legacy && row.group == *group && server.settings().serves(row));
        for version in rows.flat_map(|row| &row.versions).map(|version| &version.name).collect::<BTreeSet<_>>() {
            all.push(local(group, version, "onstart", (*priority, version_priority(group, version))));
        }
    }
    all
}

fn named(group: &str, version: &str) -> Value {
    json!({"apiVersion": "apiregistration.k8s.io/v1", "kind": "APIService", "metadata": {"name": format!("{version}.{group}")}})
}

fn local(group: &str, version: &str, managed: &str, (of_group, of_version): (u32, u32)) -> Value {
    let mut api = named(group, version);
    api["metadata"]["labels"] = json!({AUTOMANAGED: managed});
    api["spec"] =
        json!({"group": group, "version": version, "groupPriorityMinimum": of_group, "versionPriority": of_version});
    api
}

/// Runs until it is dropped.
pub(super) async fn keep(server: &Server, client: &Client) {
    server.aggregator().wait_loaded().await;
    server.definitions().wait_loaded().await;
    let mut definitions = server.definitions().changes();
    loop {
        if let Err(status) = round(server, client).await {
            tracing::debug!(%status, "the APIServices are not all up to date");
            server.env().clock.sleep(RETRY).await;
            continue;
        }
        tokio::select! {
            () = server.aggregator().changed() => {}
            Ok(()) = definitions.changed() => {}
        }
        server.env().clock.sleep(PAUSE).await;
    }
}

/// One that fails does not keep the others waiting.
async fn round(server: &Server, client: &Client) -> Result<(), Status> {
    let mut lacking: BTreeSet<(String, String)> =
        server.registry().custom_rows().map(|row| (row.resource.group.clone(), row.version.clone())).collect();
    let mut outcome = Ok(());
    for api in server.aggregator().all() {
        let is_served = lacking.remove(&(api.group.clone(), api.version.clone()));
        let is_mark_outdated = api.is_stateless() != api.is_marked_stateless;
        if api.is_automatic && !is_served {
            outcome = outcome.and(client.delete(&Place::of(&named(&api.group, &api.version))?).await);
        } else if let Some(found) = api.found().filter(|found| *found != api.told || is_mark_outdated) {
            outcome = outcome.and(tell(server, client, &api, found).await);
        }
    }
    for (group, version) in lacking {
        let api = local(&group, &version, "true", CUSTOM_PRIORITIES);
        outcome = outcome.and(client.create(&Place::of(&api)?, &api).await);
    }
    outcome
}

async fn tell(server: &Server, client: &Client, api: &ApiService, found: Availability) -> Result<(), Status> {
    let place = Place::of(&named(&api.group, &api.version))?;
    let Some(mut object) = client.get(&place).await? else { return Ok(()) };
    let (before, mut conditions): (Vec<Value>, Vec<Value>) =
        items(object["status"].get("conditions")).iter().cloned().partition(|own| own["type"] == "Available");
    let Availability { status, reason, message } = found;
    let now = Time::from_timestamp(server.env().clock.wall());
    conditions.insert(0, condition::next(&before, condition::new("Available", &status, &reason, &message, now)));

    if api.is_stateless() {
        let message = "the server stores nothing in namespaces, so their deletion does not wait for it";
        let stateless = condition::new(NO_NAMESPACED_OBJECTS_CONDITION, "True", "Discovered", message, now);
        condition::set(&mut conditions, stateless);
    } else {
        conditions.retain(|own| own["type"] != NO_NAMESPACED_OBJECTS_CONDITION);
    }

    object["status"]["conditions"] = conditions.into();
    client.update_part(&place, "status", &object).await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_group_of_api_services_has_none() {
        let groups = table().rows().iter().filter(|row| !row.legacy).map(|row| row.group.as_str());
        let without: Vec<&str> = groups.filter(|group| GROUP_PRIORITIES.iter().all(|row| row.0 != *group)).collect();
        assert_eq!(without, ["apiregistration.k8s.io"]);
    }
}

//! `quorate federation leave`: deletes a Cluster, and with it the hub's credential and account in the member.

use std::collections::BTreeSet;
use std::time::Duration;

use anyhow::{Context, ensure};
use clap::Args;
use quorate_env::clock::Instant;
use quorate_federation::client::{Client, Resource, escape, items, text};
use quorate_federation::cluster::{CLUSTERS, COPIES_FINALIZER, Cluster};
use quorate_federation::credentials::{REVOKED_REASON, account_binding};
use quorate_federation::placement::DECISIONS;
use quorate_federation::propagate::LOCAL_LABEL;
use serde_json::{Value, json};

use super::join::{Hub, POLL, warn};
use crate::{command, flags};

const REVOCATION_TIMEOUT: Duration = Duration::from_secs(20);
const RUN_ONCE: [Resource; 3] = [
    Resource::new("batch/v1", "cronjobs", "CronJob"),
    Resource::new("batch/v1", "jobs", "Job"),
    Resource::new("v1", "pods", "Pod"),
];

#[derive(Debug, Args)]
pub(crate) struct Leave {
    /// The member cluster's name.
    name: String,
    /// First delete the copies that the hub made in the member cluster. Without this flag they stay, and only the Jobs,
    /// CronJobs and Pods that start in another cluster are stopped.
    #[arg(long)]
    delete_copies: bool,
    /// How long to wait until the Cluster is gone.
    #[arg(long, value_name = "DURATION", default_value = "2m", value_parser = flags::duration)]
    timeout: Duration,
    #[command(flatten)]
    hub: Hub,
}

pub(super) fn run(flags: &Leave) -> anyhow::Result<()> {
    command::block_on(Box::pin(leave(flags)))
}

async fn leave(flags: &Leave) -> anyhow::Result<()> {
    let (hub, name) = (flags.hub.connect().await?, &flags.name);
    let path = CLUSTERS.path("", name);
    let found = hub.get(&path).await?;
    let found =
        found.with_context(|| format!("there is no cluster {name:?}; `kubectl get clusters` lists the members"))?;
    let account = text(&found, "/status/credential/serviceAccount").to_owned();
    let cluster: Cluster = serde_json::from_value(found)?;
    let mut running = Vec::new();
    for namespace in placed_namespaces(&hub, name).await? {
        running.extend(unfinished(&hub, &namespace).await?);
    }

    let mut finalizers = cluster.metadata.finalizers.clone();
    finalizers.retain(|finalizer| finalizer != COPIES_FINALIZER);
    finalizers.extend(flags.delete_copies.then(|| COPIES_FINALIZER.to_owned()));
    // One write sets both, so the deletion cannot overtake the hub's adding of the finalizer.
    let policy = if flags.delete_copies { "Delete" } else { "Orphan" };
    let metadata = json!({"uid": cluster.metadata.uid, "finalizers": finalizers});
    hub.patch(&path, &json!({"metadata": metadata, "spec": {"deletionPolicy": policy}})).await?;
    hub.delete(&path, Some(&cluster.metadata.uid)).await?;
    let deadline = hub.env().clock.now() + flags.timeout;
    while let Some(left) = hub.get(&path).await?.filter(|left| left["metadata"]["uid"] == cluster.metadata.uid) {
        let next = if flags.delete_copies {
            format!("run `quorate federation leave {name}` to keep its copies")
        } else {
            format!("delete the Jobs, CronJobs and Pods in {name} that do not stop")
        };
        ensure!(
            hub.env().clock.now() < deadline,
            "cluster {name} is still leaving (finalizers: {}); see `quorate federation status`, or {next}",
            left["metadata"]["finalizers"]
        );
        hub.env().clock.sleep(POLL).await;
    }
    command::print(&format!("cluster {name} left\n"))?;

    if !flags.delete_copies {
        report_running(&hub, &cluster, &running).await?;
    }
    if !account.is_empty() && !is_revoked(&hub, &cluster, deadline).await {
        warn(&format!(
            "the hub has not revoked its account in {name}, which is still a cluster-admin there, and keeps \
             trying. To revoke it now, run this in that cluster:\n  \
             kubectl delete clusterrolebinding {} --ignore-not-found",
            account_binding(&account)
        ));
    }
    Ok(())
}

async fn placed_namespaces(hub: &Client, cluster: &str) -> anyhow::Result<BTreeSet<String>> {
    let decisions = hub.list(&DECISIONS, "", "").await?.items;
    let here = decisions.iter().filter(|it| items(it, "/spec/clusters").iter().any(|it| it["name"] == cluster));
    Ok(here.map(|it| text(it, "/spec/namespace")).filter(|it| !it.is_empty()).map(str::to_owned).collect())
}

/// The templates that run once, and may still run.
async fn unfinished(hub: &Client, namespace: &str) -> anyhow::Result<Vec<(Resource, Value)>> {
    let may_run = |template: &Value| {
        let has_ended = |it: &Value| matches!(text(it, "/type"), "Complete" | "Failed") && it["status"] == "True";
        template["spec"]["suspend"] != true
            && !items(template, "/status/conditions").iter().any(has_ended)
            && !matches!(text(template, "/status/phase"), "Succeeded" | "Failed")
    };

    let mut found = Vec::new();
    for resource in RUN_ONCE {
        let templates = hub.list(&resource, namespace, &format!("{LOCAL_LABEL}!=true")).await?.items;
        found.extend(templates.into_iter().filter(may_run).map(|template| (resource.clone(), template)));
    }
    Ok(found)
}

fn describe(resource: &Resource, template: &Value) -> String {
    let kind = resource.kind.to_lowercase();
    format!("{kind} {}/{}", text(template, "/metadata/namespace"), text(template, "/metadata/name"))
}

/// Names those of the templates whose copies the hub has left running, or could not stop.
async fn report_running(hub: &Client, cluster: &Cluster, templates: &[(Resource, Value)]) -> anyhow::Result<()> {
    let name = &cluster.metadata.name;
    for (resource, template) in templates {
        let path = resource.path(text(template, "/metadata/namespace"), text(template, "/metadata/name"));
        let Some(now) = hub.get(&path).await? else { continue };
        let object = describe(resource, template);

        let is_local = now["metadata"]["labels"][LOCAL_LABEL] == "true";
        if is_local || now["spec"]["suspend"] == true {
            let state = if is_local { "labelled local" } else { "suspended" };
            command::print(&format!(
                "{object} goes on in {name}, so its template is {state}; stop it there before you resume the template\n"
            ))?;
        } else if !is_ready(cluster) {
            warn(&format!("{name} was not Ready, so {object} may still run there; stop it in that cluster"));
        }
    }
    Ok(())
}

fn is_ready(cluster: &Cluster) -> bool {
    cluster.condition("Ready").is_some_and(|ready| ready.status == "True")
}

/// Waits for the hub's Event, unless the hub does not reach the member.
async fn is_revoked(hub: &Client, cluster: &Cluster, deadline: Instant) -> bool {
    let selector = escape(&format!("involvedObject.uid={},reason={REVOKED_REASON}", cluster.metadata.uid));
    let path = format!("/api/v1/namespaces/default/events?fieldSelector={selector}");
    let deadline = deadline.min(hub.env().clock.now() + REVOCATION_TIMEOUT);
    while is_ready(cluster) && hub.env().clock.now() < deadline {
        match hub.get(&path).await {
            Ok(Some(events)) if items(&events, "/items").is_empty() => hub.env().clock.sleep(POLL).await,
            found => return matches!(found, Ok(Some(_))),
        }
    }
    false
}

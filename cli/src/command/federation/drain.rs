//! `quorate federation drain`: taints a Cluster so that everything moves away from it, and waits until it has.

use std::time::Duration;

use anyhow::{bail, ensure};
use clap::Args;
use quorate_api::quorate::federation::DRAIN_TAINT;
use quorate_federation::client::{Client, items};
use quorate_federation::cluster::CLUSTERS;
use quorate_federation::placement::decide::listed;
use quorate_federation::propagate::explain::Stored;
use quorate_federation::propagate::preview::Preview;
use quorate_federation::propagate::status::report::State;
use serde_json::json;

use super::dry_run;
use super::join::{Hub, POLL, ensure_stays};
use super::place::cluster;
use crate::{command, flags};

/// How often a write is repeated when the hub updates the Cluster at the same time.
const CONFLICT_RETRIES: usize = 10;

#[derive(Debug, Args)]
pub(crate) struct Drain {
    /// The member cluster's name.
    name: String,
    /// Let the cluster be used again. Hashed homes return at the next rebalance.
    #[arg(long)]
    undo: bool,
    /// How long to wait until the cluster is empty. The drain goes on afterwards.
    #[arg(long, value_name = "DURATION", default_value = "5m", value_parser = flags::duration)]
    timeout: Duration,
    /// Print what would start, stop and be kept, and change nothing.
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    hub: Hub,
}

pub(super) fn run(flags: &Drain) -> anyhow::Result<()> {
    command::block_on(Box::pin(drain(flags)))
}

async fn set_taint(hub: &Client, name: &str, drained: bool) -> anyhow::Result<()> {
    for _ in 0..CONFLICT_RETRIES {
        let object = cluster(hub, name).await?;
        let mut taints = items(&object, "/spec/taints").to_vec();
        taints.retain(|taint| taint["key"] != DRAIN_TAINT);
        taints.extend(drained.then(|| json!({ "key": DRAIN_TAINT, "effect": "NoExecute" })));
        let version = &object["metadata"]["resourceVersion"];
        let patch = json!({ "metadata": { "resourceVersion": version }, "spec": { "taints": taints } });
        match hub.patch(&CLUSTERS.path("", name), &patch).await {
            Err(error) if error.is_conflict() => {}
            result => return Ok(result.map(drop)?),
        }
    }
    bail!("cluster {name} keeps changing; try again")
}

/// What keeps a decision's copies in the cluster.
fn awaited(Stored { spec, status, .. }: &Stored, name: &str) -> Vec<String> {
    let own = status.clusters.iter().filter(|row| row.cluster == name && !row.message.is_empty());
    let refused = status.copies.iter().filter(|row| row.cluster != name && row.state >= State::Foreign);
    let notes = status.notes.iter().filter(|note| note.reason != "RolledOut");
    let lines = own.map(|row| &row.message).chain(notes.map(|note| &note.message));
    let lines = lines.map(|line| format!("namespace {}: {line}", spec.namespace));
    lines.chain(refused.map(|row| format!("{} in {}: {}", row.object, row.cluster, row.message))).collect()
}

async fn drain(flags: &Drain) -> anyhow::Result<()> {
    let (hub, name) = (flags.hub.connect().await?, flags.name.as_str());
    let found = cluster(&hub, name).await?;
    if flags.undo {
        ensure_stays(&found, name)?;
    }

    if flags.dry_run {
        return dry_run::print(&hub, Preview::drain(&hub, name, !flags.undo).await?).await;
    }
    set_taint(&hub, name, !flags.undo).await?;
    if flags.undo {
        return Ok(command::print(&format!("cluster {name} can be used again\n"))?);
    }
    let deadline = hub.env().clock.now() + flags.timeout;
    loop {
        let object = cluster(&hub, name).await?;
        let is_ready =
            items(&object, "/status/conditions").iter().any(|it| it["type"] == "Ready" && it["status"] == "True");
        let (mut waiting, mut stuck, mut causes, mut warnings) = (Vec::new(), Vec::new(), Vec::new(), Vec::new());
        for decision in Stored::list(&hub).await? {
            let Stored { spec, status, .. } = &decision;
            let obstacle = status
                .notes
                .iter()
                .find(|note| matches!(&*note.reason, "NoCluster" | "ClaimsPinned" | "OutdatedClaim"));
            let is_clean = decision.is_reported()
                && status.clusters.iter().all(|row| row.cluster != name || row.state <= State::Applied);
            let still_runs = |message: &str| message.split([' ', ',']).any(|word| word == name);
            let running = status.notes.iter().filter(|note| matches!(&*note.reason, "BothRun" | "Unfenced"));
            let running = running.filter(|note| still_runs(&note.message));
            warnings.extend(running.map(|note| format!("warning: namespace {}: {}\n", spec.namespace, note.message)));
            match (spec.involved().contains(name), obstacle) {
                (true, Some(note)) if decision.is_reported() => {
                    stuck.push(format!("namespace {}: {}", spec.namespace, note.message));
                }
                (false, _) if !spec.former.contains(name) || is_clean || !is_ready => {}
                _ => {
                    causes.extend(awaited(&decision, name));
                    waiting.push(decision.metadata.name.clone());
                }
            }
        }
        if waiting.is_empty() {
            ensure!(stuck.is_empty(), "cluster {name} is tainted, but not empty:\n{}", listed(stuck, "\n"));
            let pending = if is_ready { "" } else { "; it is unreachable, so its copies are deleted when it returns" };
            return Ok(command::print(&format!("cluster {name} drained{pending}\n{}", warnings.concat()))?);
        }
        let names = listed(waiting, ", ");
        causes.extend(stuck);
        let causes = if causes.is_empty() { String::new() } else { format!("\n{}", listed(causes, "\n")) };
        ensure!(
            hub.env().clock.now() < deadline,
            "cluster {name} is still draining; see `kubectl describe placementdecision` of {names}{causes}"
        );
        hub.env().clock.sleep(POLL).await;
    }
}

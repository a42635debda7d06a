//! `quorate federation rebalance`: asks placements to decide afresh, which also fails back.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::ensure;
use clap::Args;
use quorate_federation::placement::policy::Policy;
use quorate_federation::placement::{CLUSTER_PLACEMENTS, PLACEMENTS, REBALANCE_ANNOTATION};
use quorate_federation::propagate::explain::Stored;
use quorate_federation::propagate::preview::Preview;
use serde_json::json;

use super::dry_run;
use super::join::{Hub, POLL};
use crate::{command, flags};

#[derive(Debug, Args)]
pub(crate) struct Rebalance {
    /// Only the Placements in this namespace [default: all Placements and ClusterPlacements].
    namespace: Option<String>,
    /// Only this ClusterPlacement.
    #[arg(long, value_name = "NAME", conflicts_with = "namespace")]
    cluster_placement: Option<String>,
    /// How long to wait for the new decisions.
    #[arg(long, value_name = "DURATION", default_value = "5m", value_parser = flags::duration)]
    timeout: Duration,
    /// Print what would start, stop and be kept, and change nothing.
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    hub: Hub,
}

pub(super) fn run(flags: &Rebalance) -> anyhow::Result<()> {
    command::block_on(Box::pin(rebalance(flags)))
}

async fn rebalance(flags: &Rebalance) -> anyhow::Result<()> {
    let hub = flags.hub.connect().await?;
    let mut objects = Vec::new();
    if flags.cluster_placement.is_none() {
        objects.extend(hub.list(&PLACEMENTS, flags.namespace.as_deref().unwrap_or_default(), "").await?.items);
    }
    if flags.namespace.is_none() {
        objects.extend(hub.list(&CLUSTER_PLACEMENTS, "", "").await?.items);
    }
    let policies =
        objects.iter().map(Policy::parse).filter(|policy| policy.invalid.is_none()).map(|policy| policy.name);
    let policies: Vec<_> =
        policies.filter(|policy| flags.cluster_placement.as_ref().is_none_or(|name| *name == policy.name)).collect();
    ensure!(!policies.is_empty(), "no placement matches; `kubectl get placements,clusterplacements -A` lists them");
    if flags.dry_run {
        return dry_run::print(&hub, Preview::rebalance(&hub, &policies).await?).await;
    }
    let concerned = |stored: &Stored| !stored.spec.retired && policies.contains(&stored.spec.placement);
    let before = Stored::list(&hub).await?.into_iter().filter(concerned);
    let before: BTreeMap<_, _> = before.map(|stored| (stored.metadata.name, stored.spec.clusters)).collect();
    let request = hub.env().clock.wall().to_string();
    for policy in &policies {
        let patch = json!({ "metadata": { "annotations": { REBALANCE_ANNOTATION: request } } });
        hub.patch(&policy.resource().path(&policy.namespace, &policy.name), &patch).await?;
    }
    let deadline = hub.env().clock.now() + flags.timeout;
    loop {
        let after: Vec<_> = Stored::list(&hub).await?.into_iter().filter(concerned).collect();
        if after.iter().all(|stored| stored.spec.rebalance == request) {
            let moved =
                |stored: &&Stored| before.get(&stored.metadata.name).is_some_and(|old| *old != stored.spec.clusters);
            let moved = after.iter().filter(moved).count();
            return Ok(command::print(&format!("rebalanced: {moved} of {} namespaces moved\n", after.len()))?);
        }
        ensure!(
            hub.env().clock.now() < deadline,
            "the rebalance is not finished; see `kubectl get placementdecisions`"
        );
        hub.env().clock.sleep(POLL).await;
    }
}

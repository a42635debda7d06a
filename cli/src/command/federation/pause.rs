//! `quorate federation pause`: sets a Cluster's `spec.paused`, and waits until the hub has stopped writing to it.

use std::time::Duration;

use anyhow::ensure;
use clap::Args;
use quorate_federation::client::Request;
use quorate_federation::cluster::CLUSTERS;
use quorate_federation::propagate::explain::Stored;
use serde_json::json;

use super::join::{Hub, POLL, strict};
use super::place::cluster;
use crate::command;

const TIMEOUT: Duration = Duration::from_secs(60);

#[derive(Debug, Args)]
pub(crate) struct Pause {
    /// The member cluster's name.
    name: String,
    /// Resume: send the changes that have waited, and undo the drift.
    #[arg(long)]
    undo: bool,
    #[command(flatten)]
    hub: Hub,
}

pub(super) fn run(flags: &Pause) -> anyhow::Result<()> {
    command::block_on(Box::pin(pause(flags)))
}

async fn pause(flags: &Pause) -> anyhow::Result<()> {
    let hub = flags.hub.connect().await?;
    let name = &flags.name;
    cluster(&hub, name).await?;

    let patch = json!({"spec": {"paused": (!flags.undo).then_some(true)}});
    hub.request(&strict(Request::merge_patch(&CLUSTERS.path("", name), &patch))).await?;
    if flags.undo {
        return Ok(command::print(&format!("cluster {name} resumed\n"))?);
    }

    let deadline = hub.env().clock.now() + TIMEOUT;
    while Stored::list(&hub).await?.iter().any(|decision| decision.status.may_write_to(name)) {
        ensure!(hub.env().clock.now() < deadline, "the pause is stored, but the hub has not confirmed it; see its log");
        hub.env().clock.sleep(POLL).await;
    }
    Ok(command::print(&format!("cluster {name} paused\n"))?)
}

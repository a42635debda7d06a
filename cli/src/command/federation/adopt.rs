//! `quorate federation adopt`: imports a member's namespace as templates, places it where it runs, and waits until the
//! hub has taken it over.

use std::time::Duration;

use anyhow::{Context, ensure};
use clap::Args;
use quorate_federation::client::{Client, Request};
use quorate_federation::placement::{PLACEMENTS, is_system_namespace};
use quorate_federation::propagate::adopt::Import;
use serde_json::json;

use super::join::{Hub, POLL, ensure_stays};
use super::place;
use crate::command;

const PROGRESS_TIMEOUT: Duration = Duration::from_secs(60);

#[derive(Debug, Args)]
pub(crate) struct Adopt {
    /// The namespace, which is read with your own rights in that member cluster.
    #[arg(value_name = "CLUSTER/NAMESPACE")]
    source: String,
    /// Print what would be adopted, and change nothing.
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    hub: Hub,
}

pub(super) fn run(flags: &Adopt) -> anyhow::Result<()> {
    command::block_on(Box::pin(adopt(flags)))
}

async fn adopt(flags: &Adopt) -> anyhow::Result<()> {
    let source = flags
        .source
        .split_once('/')
        .filter(|(_, namespace)| quorate_api::validate::dns1123_label(namespace).is_empty());
    let (cluster, namespace) = source.context("expected CLUSTER/NAMESPACE (example: eu/shop)")?;
    ensure!(!is_system_namespace(namespace), "{namespace} is a system namespace, which is never copied");

    let hub = flags.hub.connect().await?;
    ensure_stays(&place::cluster(&hub, cluster).await?, cluster)?;
    let mut import =
        Import::plan(&hub, cluster, namespace).await.with_context(|| format!("cannot adopt {}", flags.source))?;

    let mut table = String::new();
    command::table(&mut table, ["OBJECT", "ACTION", "DETAILS"], import.rows.clone());
    command::print(&table)?;
    if flags.dry_run {
        return Ok(());
    }

    import.perform(&hub).await?;
    let path = PLACEMENTS.path(namespace, namespace);
    let write = if hub.get(&path).await?.is_some() {
        Request::merge_patch(&path, &json!({"spec": {"adopt": true}}))
    } else {
        place::creation(namespace, &json!({"clusters": {"names": [cluster]}, "adopt": true}))
    };
    let placed = place::store(&hub, namespace, &write).await?;

    await_takeover(&hub, &mut import, cluster, namespace).await?;
    // It would also take over the namesakes of later templates.
    hub.patch(&path, &json!({"spec": {"adopt": null}})).await?;
    Ok(command::print(&placed)?)
}

async fn await_takeover(hub: &Client, import: &mut Import, cluster: &str, namespace: &str) -> anyhow::Result<()> {
    let clock = &hub.env().clock;
    let mut fewest = usize::MAX;
    let mut deadline = clock.now();
    loop {
        match import.pending(hub, cluster).await? {
            0 => return Ok(()),
            pending if pending < fewest => (fewest, deadline) = (pending, clock.now() + PROGRESS_TIMEOUT),
            _ => ensure!(
                clock.now() < deadline,
                "the hub has not taken over every object; see `kubectl -n {namespace} describe placement {namespace}`, \
                 correct the cause, and repeat the command"
            ),
        }
        clock.sleep(POLL).await;
    }
}

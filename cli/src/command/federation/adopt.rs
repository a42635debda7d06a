//! `quorate federation adopt`: imports a member's namespace as templates, and places it where it runs.

use anyhow::{Context, ensure};
use clap::Args;
use quorate_federation::placement::is_system_namespace;
use quorate_federation::propagate::adopt::Import;
use serde_json::json;

use super::join::Hub;
use super::place;
use crate::command;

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
    place::cluster(&hub, cluster).await?;
    let import =
        Import::plan(&hub, cluster, namespace).await.with_context(|| format!("cannot adopt {}", flags.source))?;

    let mut table = String::new();
    command::table(&mut table, ["OBJECT", "ACTION", "DETAILS"], import.rows.clone());
    command::print(&table)?;
    if flags.dry_run {
        return Ok(());
    }

    import.perform(&hub).await?;
    let spec = json!({"strategy": "Duplicate", "clusters": {"names": [cluster]}, "adopt": true});
    place::store(&hub, namespace, &place::placement(namespace, spec, None)).await
}

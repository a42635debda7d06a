//! `quorate federation status`: the clusters, Placements and exports of a hub, and what needs attention.

use std::fmt::Write;

use anyhow::Context;
use clap::Args;
use quorate_federation::overview::{Overview, Warning};

use super::join::Hub;
use crate::command;
use crate::flags::commands::Output;

#[derive(Debug, Args)]
pub(crate) struct Status {
    #[arg(long, short, value_enum, default_value_t = Output::Text)]
    output: Output,
    #[command(flatten)]
    hub: Hub,
}

pub(super) fn run(flags: &Status) -> anyhow::Result<()> {
    let overview = command::block_on(Box::pin(async {
        Overview::read(&flags.hub.connect().await?).await.context("cannot read the federation's objects")
    }))?;

    Ok(command::print(&match flags.output {
        Output::Text => render(overview)?,
        Output::Json => format!("{}\n", serde_json::to_string_pretty(&overview)?),
    })?)
}

fn render(overview: Overview) -> anyhow::Result<String> {
    let mut text = String::new();
    if overview.clusters.is_empty() {
        text.push_str("no cluster has joined; see quorate federation join\n\n");
    }

    let clusters = overview.clusters.into_iter().map(|row| {
        let nodes = format!("{}/{}", row.ready_nodes, row.nodes);
        [row.name, row.state.join(","), row.region, row.version, nodes, row.namespaces.to_string()]
    });
    section(&mut text, ["CLUSTER", "STATE", "REGION", "VERSION", "NODES", "NAMESPACES"], clusters);

    let placements =
        overview.placements.into_iter().map(|row| [row.name, row.clusters, row.applied, row.ready, row.rollout]);
    section(&mut text, ["PLACEMENT", "CLUSTERS", "COPIES", "READY", "ROLLOUT"], placements);

    let exports = overview.exports.into_iter().map(|row| [row.name, row.state, row.service, row.host]);
    section(&mut text, ["EXPORT", "STATE", "IMPORTED-AS", "HOST"], exports);

    for Warning { object, reason, message } in &overview.warnings {
        writeln!(text, "warning: {object}: {reason}: {}", message.replace('\n', " "))?;
    }
    Ok(format!("{}\n", text.trim_end()))
}

fn section<const N: usize>(text: &mut String, head: [&str; N], rows: impl Iterator<Item = [String; N]>) {
    let rows: Vec<_> = rows.map(|row| row.map(|cell| if cell.is_empty() { "-".to_owned() } else { cell })).collect();
    if !rows.is_empty() {
        command::table(text, head, rows);
        text.push('\n');
    }
}

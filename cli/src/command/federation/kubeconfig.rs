//! `quorate federation kubeconfig`: contexts that reach each member, and all at once, through the hub.

use std::path::PathBuf;

use anyhow::{Context, ensure};
use clap::Args;
use quorate_api::kubeconfig::{Kubeconfig as File, Section};
use quorate_federation::client::text;
use quorate_federation::cluster::{ALL, CLUSTERS};
use serde_json::json;

use super::join::Hub;
use crate::command;

/// Starts the name of every cluster entry, which shows that a file is one of these.
const PREFIX: &str = "federation/";
const HUB: &str = "hub";

#[derive(Debug, Args)]
pub(crate) struct Kubeconfig {
    /// Write to this file, readable only by its owner [default: standard output].
    #[arg(long, value_name = "FILE")]
    out: Option<PathBuf>,
    #[command(flatten)]
    hub: Hub,
}

pub(super) fn run(flags: &Kubeconfig) -> anyhow::Result<()> {
    let clusters = command::block_on(Box::pin(async {
        flags.hub.connect().await?.list(&CLUSTERS, "", "").await.context("cannot list the members")
    }))?;
    let names: Vec<&str> = clusters.items.iter().map(|cluster| text(cluster, "/metadata/name")).collect();
    let own = &crate::flags::kubeconfig::select(flags.hub.kubeconfig.as_deref())?.kubeconfig;
    let yaml = contexts(own, &names).to_yaml();
    let Some(out) = &flags.out else { return Ok(command::print(&yaml)?) };
    ensure!(
        std::fs::read_to_string(out).map_or(true, |old| is_replaceable(&old)),
        "--out {}: this command did not write that file, and its content would be lost; name another",
        out.display()
    );
    command::kubeconfig::save(&yaml, out)
}

fn is_replaceable(old: &str) -> bool {
    let file = File::parse(old.as_bytes()).unwrap_or_default();
    let mut clusters = file.entries(Section::Cluster).peekable();
    old.trim().is_empty() || (clusters.peek().is_some() && clusters.all(|(name, _)| name.starts_with(PREFIX)))
}

/// Every context has the user of the hub's current context. The hub gets one too, unless a member has its name.
fn contexts(own: &File, members: &[&str]) -> File {
    let [hub, context, credentials] = [Section::Cluster, Section::Context, Section::User]
        .map(|section| Some(own.current(section)).filter(|fields| !fields.is_null()).map_or(json!({}), Clone::clone));
    let user = format!("{PREFIX}{}", text(&context, "/user"));
    let proxied = [ALL].into_iter().chain(members.iter().copied());
    let proxied = proxied.map(|name| (name, format!("{}/proxy", CLUSTERS.path("", name))));
    let mut file = File::default();
    for (name, path) in proxied.chain((!members.contains(&HUB)).then(|| (HUB, String::new()))) {
        let (mut cluster, mut context, cluster_name) = (hub.clone(), context.clone(), format!("{PREFIX}{name}"));
        cluster["server"] = json!(format!("{}{path}", text(&hub, "/server").trim_end_matches('/')));
        (context["cluster"], context["user"]) = (json!(cluster_name), json!(user));
        file.add(Section::Cluster, &cluster_name, cluster);
        file.add(Section::Context, name, context);
    }
    file.add(Section::User, &user, credentials);
    file.use_context(ALL);
    file
}

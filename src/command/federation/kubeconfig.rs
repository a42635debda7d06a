//! `quorate federation kubeconfig`: contexts that reach each member, and all at once, through the hub.

use std::path::PathBuf;

use anyhow::{Context, ensure};
use clap::Args;
use quorate_env::Env;
use quorate_federation::cluster::{ALL, CLUSTERS};
use quorate_federation::rest::{items, text};
use serde_json::{Value, json};

use super::join::Hub;
use crate::command;
use crate::flags::default_paths;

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
    // From an absolute path, the files that it names become absolute too.
    let path = std::path::absolute(default_paths::kubeconfig(flags.hub.kubeconfig.as_deref())?)?;
    let own = serde_json::to_value(kube::config::Kubeconfig::read_from(path)?)?;
    let yaml = serde_saphyr::to_string(&contexts(&own, &names))?;
    let Some(out) = &flags.out else { return Ok(command::print(&yaml)?) };
    ensure!(
        std::fs::read_to_string(out).map_or(true, |old| is_replaceable(&old)),
        "--out {}: this command did not write that file, and its content would be lost; name another",
        out.display()
    );
    let written = quorate_apiserver::pki::write_private(out, yaml.as_bytes(), &Env::real());
    written.with_context(|| format!("--out {}", out.display()))
}

fn is_replaceable(old: &str) -> bool {
    let file: Value = serde_saphyr::from_str(old).unwrap_or_default();
    let clusters = items(&file, "/clusters");
    old.trim().is_empty()
        || (!clusters.is_empty() && clusters.iter().all(|entry| text(entry, "/name").starts_with(PREFIX)))
}

/// Every context has the user of the hub's current context. The hub gets one too, unless a member has its name.
fn contexts(own: &Value, members: &[&str]) -> Value {
    let entry = |list: &str, field: &str, name: &str| {
        items(own, list).iter().find(|entry| entry["name"] == name).map_or(json!({}), |entry| entry[field].clone())
    };
    let context = entry("/contexts", "context", text(own, "/current-context"));
    let hub = entry("/clusters", "cluster", text(&context, "/cluster"));
    let user = format!("{PREFIX}{}", text(&context, "/user"));
    let proxied = [ALL].into_iter().chain(members.iter().copied());
    let proxied = proxied.map(|name| (name, format!("{}/proxy", CLUSTERS.path("", name))));
    let (mut clusters, mut contexts) = (Vec::new(), Vec::new());
    for (name, path) in proxied.chain((!members.contains(&HUB)).then(|| (HUB, String::new()))) {
        let (mut cluster, mut context) = (hub.clone(), context.clone());
        cluster["server"] = json!(format!("{}{path}", text(&hub, "/server").trim_end_matches('/')));
        (context["cluster"], context["user"]) = (json!(format!("{PREFIX}{name}")), json!(user));
        clusters.push(json!({"name": context["cluster"], "cluster": cluster}));
        contexts.push(json!({"name": name, "context": context}));
    }
    let users = json!([{"name": user, "user": entry("/users", "user", text(&context, "/user"))}]);
    json!({"apiVersion": "v1", "kind": "Config", "current-context": ALL, "clusters": clusters, "contexts": contexts, "users": users})
}

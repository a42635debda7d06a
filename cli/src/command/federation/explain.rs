//! `quorate federation explain`: where an object or a namespace is, why, and what is waiting or has failed.

use anyhow::{Context, ensure};
use clap::Args;
use quorate_federation::propagate::explain::{kind_named, sections};

use super::join::Hub;
use crate::command;

#[derive(Debug, Args)]
pub(crate) struct Explain {
    /// An object on the hub, such as deployment/web [default: the whole namespace].
    #[arg(value_name = "KIND/NAME")]
    object: Option<String>,
    /// The namespace on the hub [default: that of the kubeconfig's context].
    #[arg(long, short)]
    namespace: Option<String>,
    #[command(flatten)]
    hub: Hub,
}

pub(super) fn run(flags: &Explain) -> anyhow::Result<()> {
    command::block_on(Box::pin(show(flags)))
}

async fn show(flags: &Explain) -> anyhow::Result<()> {
    let hub = flags.hub.connect().await?;
    let mut namespace = flags.namespace.as_deref().unwrap_or(hub.kube().default_namespace());
    let mut object = None;
    if let Some(given) = &flags.object {
        let parts = given.split_once('/').filter(|(_, name)| !name.is_empty());
        let (kind, name) = parts.with_context(|| format!("invalid object {given:?} (example: deployment/web)"))?;
        let found = kind_named(&hub, kind).await?;
        let kind =
            found.with_context(|| format!("{kind:?} is not a kind that the hub copies; see kubectl api-resources"))?;
        if kind.resource.kind == "Namespace" {
            namespace = name;
        } else {
            object = Some((kind, name));
        }
    }
    let sections = sections(&hub, namespace, object).await?;
    ensure!(!sections.is_empty(), "namespace {namespace} is not placed; see quorate federation place");
    let mut text = String::new();
    for section in sections {
        text += &section.heading;
        text.push('\n');
        if !section.rows.is_empty() {
            command::table(&mut text, ["CLUSTER", "STATE", "READY", "DETAILS"], section.rows);
        }
        text.extend(section.notes.into_iter().map(|note| note + "\n"));
    }
    Ok(command::print(&text)?)
}

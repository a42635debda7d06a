//! `quorate federation export`: writes or deletes a ServiceExport.

use anyhow::{Context, bail, ensure};
use clap::Args;
use quorate_api::validate::dns1123_label;
use quorate_env::Env;
use quorate_federation::client::{Client, api_client, text};
use quorate_federation::services::{EXPORTS, PROBE_ANNOTATION, SERVICES, SPILL_OVER_ANNOTATION, SpillOver};
use serde_json::{Value, json};

use crate::command;
use crate::flags::commands::{self, Output};

#[derive(Debug, Args)]
pub(crate) struct Export {
    /// The Service, which becomes NAME.NAMESPACE.svc.clusterset.local in every cluster that has the namespace.
    #[arg(value_name = "NAMESPACE/NAME", value_parser = service)]
    service: (String, String),
    /// Also use the next tier of clusters when fewer endpoints are ready: a share or a number [default: 70%].
    #[arg(long, value_name = "PERCENT%|COUNT", value_parser = threshold)]
    spill_over_below: Option<String>,
    /// Keep other clusters from connecting to the endpoints to check them. A cluster that dies then stays in rotation.
    #[arg(long)]
    no_probes: bool,
    /// Stop exporting the Service.
    #[arg(long, conflicts_with_all = ["spill_over_below", "no_probes"])]
    undo: bool,
    #[command(flatten)]
    client: commands::Client,
}

fn service(text: &str) -> Result<(String, String), String> {
    let parts = text
        .split_once('/')
        .filter(|(namespace, name)| dns1123_label(namespace).is_empty() && dns1123_label(name).is_empty());
    let (namespace, name) = parts.ok_or("expected the namespace and the name of a Service, such as shop/web")?;
    Ok((namespace.to_owned(), name.to_owned()))
}

fn threshold(text: &str) -> Result<String, String> {
    text.parse::<SpillOver>().map(|_| text.to_owned())
}

pub(crate) fn run(flags: &Export) -> anyhow::Result<()> {
    command::block_on(async {
        let rest = api_client(command::token::connect(&flags.client).await?.0, Env::real());
        let (namespace, name) = &flags.service;
        let (object, outcome) = if flags.undo {
            let path = EXPORTS.path(namespace, name);
            let object = rest.get(&path).await?.with_context(|| format!("{namespace}/{name} is not exported here"))?;
            rest.delete(&path, Some(text(&object, "/metadata/uid"))).await?;
            (object, "is no longer exported".to_owned())
        } else {
            (export(&rest, flags).await?, format!("exported as {name}.{namespace}.svc.clusterset.local"))
        };
        command::print(&match flags.client.output {
            Output::Text => format!("service {namespace}/{name} {outcome}\n"),
            Output::Json => format!("{}\n", serde_json::to_string_pretty(&object)?),
        })?;
        Ok(())
    })
}

async fn export(rest: &Client, flags: &Export) -> anyhow::Result<Value> {
    let (namespace, name) = &flags.service;
    let Some(service) = rest.get(&SERVICES.path(namespace, name)).await? else {
        bail!("there is no Service {namespace}/{name}; create it first, for example with `kubectl expose`");
    };
    ensure!(
        service["spec"]["type"] != "ExternalName",
        "{namespace}/{name} is an ExternalName Service, which cannot be exported; create it in each cluster instead"
    );
    let mut export = json!({
        "apiVersion": EXPORTS.api_version, "kind": EXPORTS.kind, "metadata": { "namespace": namespace, "name": name },
    });
    if let Some(threshold) = &flags.spill_over_below {
        export["metadata"]["annotations"] = json!({ SPILL_OVER_ANNOTATION: threshold });
    }
    if flags.no_probes {
        export["metadata"]["annotations"][PROBE_ANNOTATION] = json!("false");
    }
    match rest.apply(&EXPORTS.path(namespace, name), "quorate-federation-export", &export).await {
        Err(error) if error.is_not_found() => {
            bail!(
                "this cluster serves no ServiceExports; use the kubeconfig of a hub, or of a cluster that has joined one"
            )
        }
        result => Ok(result?),
    }
}

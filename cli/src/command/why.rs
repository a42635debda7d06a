//! `quorate why`: why a pod is pending, or was placed where it is.

use std::path::PathBuf;

use anyhow::bail;
use clap::Args;
use quorate_env::Env;
use quorate_scheduler::WhyError;

use crate::flags::commands::{Client, Output};
use crate::{command, flags};

#[derive(Debug, Args)]
pub(crate) struct Why {
    /// The pod, as pod/NAME or NAME.
    #[arg(value_name = "pod/NAME")]
    pod: String,
    /// The pod's namespace [default: that of the kubeconfig's context].
    #[arg(long, short)]
    namespace: Option<String>,
    /// Print only the names of the nodes that it fits on.
    #[arg(long)]
    nodes: bool,
    /// The cluster to ask [default: $KUBECONFIG, else DATA-DIR/kubeconfig, else ~/.kube/config].
    #[arg(long, value_name = "FILE")]
    kubeconfig: Option<PathBuf>,
}

pub(crate) fn run(why: &Why) -> anyhow::Result<()> {
    let name = match why.pod.split_once('/') {
        Some(("pod" | "pods" | "po", name)) => name,
        Some((kind, _)) => bail!("cannot explain a {kind}: name one of its pods, as in pod/NAME"),
        None => &why.pod,
    };
    // Both become part of a URL.
    flags::refuse("pod", name, &quorate_api::validate::dns1123_subdomain(name))?;
    if let Some(namespace) = &why.namespace {
        flags::refuse("--namespace", namespace, &quorate_api::validate::dns1123_subdomain(namespace))?;
    }
    command::block_on(async {
        let cluster = Client { kubeconfig: why.kubeconfig.clone(), output: Output::Text };
        let client = command::token::connect(&cluster).await?;
        let namespace = why.namespace.clone().unwrap_or_else(|| client.default_namespace().to_owned());
        let (key, env) = ((namespace, name.to_owned()), Env::real());
        let text = if why.nodes {
            let nodes = quorate_scheduler::feasible_nodes(client, key, env).await;
            nodes.map(|nodes| nodes.into_iter().map(|node| node + "\n").collect())
        } else {
            quorate_scheduler::why(client, key, env).await
        };
        match text {
            Ok(text) => Ok(command::print(&text)?),
            Err(WhyError::Api(error)) => Err(command::said(*error)),
            Err(error) => Err(error.into()),
        }
    })
}

//! `quorate federation firewall`: serves the node ports of exports, to the fleet alone, on a node that runs kube-proxy.

use std::path::PathBuf;

use anyhow::Context;
use clap::Args;
use quorate_env::{Env, Scope};
use quorate_federation::services::SERVICE_LABEL;
use quorate_node_network::network::firewall;

use crate::command;
use crate::flags::commands::LogFormat;
use crate::process::{logging, shutdown};

#[derive(Debug, Args)]
pub(crate) struct Firewall {
    /// The name of this machine's Node [default: the host name].
    #[arg(long, value_name = "NAME", env = "NODE_NAME")]
    node_name: Option<String>,
    /// A kubeconfig of the member cluster with the rights of the firewall's manifest [default: $KUBECONFIG, else the pod's
    /// service account, else DATA-DIR/kubeconfig].
    #[arg(long, value_name = "FILE")]
    kubeconfig: Option<PathBuf>,
    /// A level (error, warn, info, debug, trace), or a filter by module.
    #[arg(long, value_name = "FILTER", default_value = "info")]
    log_level: String,
}

pub(super) fn run(flags: &Firewall) -> anyhow::Result<()> {
    let member = super::agent::member(flags.kubeconfig.as_deref())?;
    let node = match &flags.node_name {
        Some(name) => name.clone(),
        None => nix::unistd::gethostname()?.to_string_lossy().to_lowercase(),
    };
    let levels = logging::start(&flags.log_level, LogFormat::Text)?;
    command::block_on(async move {
        logging::follow_signals(levels, &flags.log_level)?;
        let client = member.client()?;
        let scope = Scope::root("firewall");

        tracing::info!("serving the node ports of exported services");
        tokio::select! {
            signal = shutdown::requested() => signal,
            outcome = firewall::run(&client, &node, SERVICE_LABEL, &Env::real(), &scope) => {
                outcome.context("the firewall needs nftables, the node's network and CAP_NET_ADMIN")
            }
        }
    })
}

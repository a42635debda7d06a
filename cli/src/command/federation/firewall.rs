//! `quorate federation firewall`: restricts the node ports of exports on a node that runs kube-proxy.

use std::path::PathBuf;

use anyhow::anyhow;
use clap::Args;
use quorate_env::Env;
use quorate_federation::services::SERVICE_LABEL;
use quorate_node_network::proxy::firewall;

use crate::command;
use crate::flags::commands::LogFormat;
use crate::process::{logging, shutdown};

#[derive(Debug, Args)]
pub(crate) struct Firewall {
    /// A kubeconfig of the member cluster that may list and watch Services [default: $KUBECONFIG, else the pod's service
    /// account, else DATA-DIR/kubeconfig].
    #[arg(long, value_name = "FILE")]
    kubeconfig: Option<PathBuf>,
    /// A level (error, warn, info, debug, trace), or a filter by module.
    #[arg(long, value_name = "FILTER", default_value = "info")]
    log_level: String,
}

pub(super) fn run(flags: &Firewall) -> anyhow::Result<()> {
    let member = super::agent::member(flags.kubeconfig.as_deref())?;
    let levels = logging::start(&flags.log_level, LogFormat::Text)?;
    command::block_on(async move {
        logging::follow_signals(levels, &flags.log_level)?;
        let client = member.client()?;
        tracing::info!("restricting the node ports of exported services");
        tokio::select! {
            signal = shutdown::requested() => signal,
            error = firewall::run(client, SERVICE_LABEL, Env::real()) => {
                Err(anyhow!(error).context("the firewall needs nftables, the node's network and CAP_NET_ADMIN"))
            }
        }
    })
}

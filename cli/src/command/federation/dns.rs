//! `quorate federation dns`: the authoritative name server of the global zones, beside one member.

use std::net::SocketAddr;
use std::path::PathBuf;

use anyhow::anyhow;
use clap::Args;
use quorate_env::{Env, Scope};
use quorate_federation::client::api_client;
use quorate_federation::services;

use crate::command;
use crate::flags::commands::LogFormat;
use crate::process::{logging, shutdown};
use crate::run::control_plane::report_unfinished;

#[derive(Debug, Args)]
pub(crate) struct Dns {
    /// Where to answer, over UDP and TCP. Resolvers ask on port 53 of a name server's address.
    #[arg(long, value_name = "ADDR:PORT")]
    listen: SocketAddr,
    /// A kubeconfig of the member cluster that may list and watch GlobalNames [default: $KUBECONFIG, else the pod's service
    /// account, else DATA-DIR/kubeconfig].
    #[arg(long, value_name = "FILE")]
    kubeconfig: Option<PathBuf>,
    /// A level (error, warn, info, debug, trace), or a filter by module.
    #[arg(long, value_name = "FILTER", default_value = "info")]
    log_level: String,
}

pub(super) fn run(flags: &Dns) -> anyhow::Result<()> {
    let member = super::agent::member(flags.kubeconfig.as_deref())?;
    let levels = logging::start(&flags.log_level, LogFormat::Text)?;
    command::block_on(async move {
        logging::follow_signals(levels, &flags.log_level)?;
        let scope = Scope::root("dns");
        let member = api_client(member.client()?, Env::real());
        let outcome = tokio::select! {
            signal = shutdown::requested() => signal,
            Err(error) = services::serve_names(member, flags.listen, scope.clone()) => Err(anyhow!(
                "cannot listen on {}: {error}; give an address of this machine on which no other DNS server listens \
                 (port 53 needs CAP_NET_BIND_SERVICE)",
                flags.listen
            )),
            failure = scope.failed() => Err(anyhow!("the name server has failed: {failure}")),
        };
        report_unfinished(scope.close(shutdown::CLOSE).await);
        outcome
    })
}

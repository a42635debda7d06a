//! `quorate balancer`: one loopback address for all members, where no node runs that has one.

use std::time::Duration;

use quorate_env::{Env, Scope};
use quorate_node::connection::balancer::{self, Probe};

use crate::client::{self, failover};
use crate::flags::commands::{Balancer, LogFormat};
use crate::process::{logging, shutdown};
use crate::run::control_plane::report_unfinished;
use crate::{command, flags};

pub(crate) fn run(flags: &Balancer) -> anyhow::Result<()> {
    let members = flags::addresses("--members", &flags.members)?;
    if flags.exec_plugin {
        return Ok(command::print(&command::block_on(failover::exec_plugin(flags.listen, &members))?)?);
    }
    let levels = logging::start(&flags.log_level, LogFormat::Text)?;
    command::block_on(async move {
        logging::follow_signals(levels, &flags.log_level)?;
        let (env, scope) = (Env::real(), Scope::root("balancer"));
        let probe = Probe::ready(quorate_apiserver_pki::tls::unverified_client()?);
        let config =
            balancer::Config { listen: flags.listen, members: members.clone(), probe, probes_on_demand: false };
        let credentials = match &flags.kubeconfig {
            Some(path) => Some(command::token::configure(Some(path))?),
            None => failover::inherited_credentials().await?,
        };
        let handle = balancer::start(config, &env, &scope).await?;
        if let Some(credentials) = credentials {
            client::members::follow(&handle, &members, credentials, &env, &scope);
        }
        tracing::info!(listen = %handle.address(), ?members, "balancing");
        let outcome = tokio::select! {
            signal = shutdown::requested() => signal,
            () = idle(&handle, flags.idle_exit, &env) => Ok(()),
            failure = scope.failed() => Err(anyhow::anyhow!("the balancer has failed: {failure}")),
        };
        shutdown::begin();
        report_unfinished(scope.close(shutdown::CLOSE).await);
        outcome
    })
}

/// Resolves when no connection was open for `limit`, and for at most twice as long.
async fn idle(handle: &balancer::Handle, limit: Option<Duration>, env: &Env) {
    let Some(limit) = limit else { return std::future::pending().await };
    let look = || (handle.connections_made(), handle.members().iter().any(|member| member.connections > 0));
    loop {
        let before = look();
        env.clock.sleep(limit).await;
        if !before.1 && look() == before {
            return;
        }
    }
}

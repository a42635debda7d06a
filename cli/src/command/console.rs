//! `quorate console`: serves the web page of a cluster or hub until it is interrupted.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::process::Stdio;

use clap::Args;
use futures::FutureExt;
use futures::future::BoxFuture;
use quorate_env::{Env, Scope};
use quorate_scheduler::WhyError;

use crate::command;
use crate::flags;
use crate::flags::commands::LogFormat;
use crate::process::{logging, shutdown};
use crate::run::control_plane::report_unfinished;

#[derive(Debug, Args)]
pub(crate) struct Console {
    /// The cluster or hub to show [default: $KUBECONFIG, else DATA-DIR/kubeconfig, else ~/.kube/config].
    #[arg(long, value_name = "FILE")]
    kubeconfig: Option<PathBuf>,
    /// Show only this namespace, for a user without rights to the others.
    #[arg(long, short)]
    namespace: Option<String>,
    /// A loopback address; port 0 takes a free one.
    #[arg(long, value_name = "ADDR:PORT", default_value = "127.0.0.1:0")]
    listen: SocketAddr,
    /// Open the page with xdg-open. Other users of the machine can then read the token in the process list.
    #[arg(long)]
    open: bool,
    /// A log level, or `target=level` pairs.
    #[arg(long, value_name = "FILTER", default_value = "info,kube_client=off,quorate_reflector=error")]
    log_level: String,
}

pub(crate) fn run(flags: &Console) -> anyhow::Result<()> {
    if let Some(namespace) = &flags.namespace {
        flags::refuse("--namespace", namespace, &quorate_api::validate::dns1123_label(namespace))?;
    }
    logging::start(&flags.log_level, LogFormat::Text)?;
    command::block_on_all(async {
        let path = flags.kubeconfig.as_deref();
        let config = quorate_console::Config {
            cluster: command::token::configure(path)?,
            listen: flags.listen,
            explain,
            title: Some(flags::kubeconfig::select(path)?.kubeconfig.current_context().to_owned()),
            namespace: flags.namespace.clone(),
        };
        let (env, scope) = (Env::real(), Scope::root("console"));
        let url = quorate_console::start(config, &env, &scope).await?;
        command::print(&format!("{url}\n"))?;
        tracing::info!(
            "open that URL in a browser; it reads with your rights, so keep it private. Ctrl-C stops the console"
        );
        if flags.open {
            scope.spawn_until_cancelled("browser", open(url));
        }
        let outcome = tokio::select! {
            signal = shutdown::requested() => signal,
            failure = scope.failed() => Err(anyhow::anyhow!("the console has failed: {failure}")),
        };
        shutdown::begin();
        report_unfinished(scope.close(shutdown::CLOSE).await);
        outcome
    })
}

fn explain(client: kube::Client, pod: (String, String), env: Env) -> BoxFuture<'static, Result<String, String>> {
    let message = |error| match error {
        WhyError::Api(error) => command::said(*error).to_string(),
        other => other.to_string(),
    };
    quorate_scheduler::why(client, pod, env).map(move |text| text.map_err(message)).boxed()
}

async fn open(url: String) {
    let mut opener = tokio::process::Command::new("xdg-open");
    // In a process group of its own, a browser that this starts outlives Ctrl-C.
    opener.arg(url).stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null()).process_group(0);
    match opener.status().await {
        Ok(status) if status.success() => {}
        Ok(status) => tracing::warn!(%status, "xdg-open failed; open the URL yourself"),
        Err(error) => tracing::warn!(%error, "cannot run xdg-open; open the URL yourself"),
    }
}

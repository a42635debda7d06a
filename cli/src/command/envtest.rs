//! `quorate envtest`, and the two programs in the directory that it writes.

use std::any::TypeId;
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use anyhow::{Context, anyhow, ensure};
use clap::{Args, FromArgMatches};
use quorate_apiserver_pki::identity::Identity;
use quorate_controllers::Selection;
use quorate_env::Env;
use quorate_operations::envtest::arguments::{self, Takes, Translation};
use quorate_operations::envtest::{self, etcd};
use quorate_reflector::client::Client;
use tokio::net::TcpListener;

use crate::command;
use crate::flags::commands::{ApiFlags, LogFormat};
use crate::flags::default_paths;
use crate::process::{logging, open_files, shutdown};
use crate::run::control_plane::{ControlPlane, Membership};

/// A member's flags that the stand-in sets itself, or would not act on.
const NOT_SHARED: [&str; 3] = ["listen", "manifests", "virtual-ip"];
/// Suites count on `kubernetes` being the only Service.
const DNS_SERVICE: &str = "/api/v1/namespaces/kube-system/services/kube-dns";
const DNS_ENDPOINTS: &str = "/api/v1/namespaces/kube-system/endpoints/kube-dns";

#[derive(Debug, Args)]
pub(crate) struct Envtest {
    /// The directory to create or update.
    #[arg(value_name = "DIR")]
    directory: PathBuf,
    /// The controllers to run, such as garbage-collector,namespace [default: none, as under envtest].
    #[arg(long, value_name = "NAMES")]
    controllers: Option<String>,
}

pub(crate) fn run(flags: &Envtest) -> anyhow::Result<()> {
    let controllers = flags.controllers.as_deref();
    controllers.map(Selection::parse).transpose().map_err(|why| anyhow!("--controllers: {why}"))?;

    let directory = std::path::absolute(&flags.directory)?;
    envtest::install(&directory, &std::env::current_exe()?, controllers)?;

    Ok(command::print(&format!("{}\n", directory.display()))?)
}

/// What the scripts run.
pub(crate) fn stand_in() -> anyhow::Result<()> {
    let words: Vec<String> = std::env::args_os().skip(2).map(|word| word.to_string_lossy().into_owned()).collect();
    let (script, words) = words.split_first().context("run `quorate envtest DIR` instead")?;
    let script = Path::new(script);

    // envtest looks for optional flags in the help, and passes none that it does not find.
    if words.iter().any(|word| word == "--help") {
        return Ok(command::print("Quorate's stand-in for a program of envtest; see `quorate envtest --help`.\n")?);
    }

    let env = Env::real();
    let outcome = if script.ends_with(envtest::ETCD) {
        command::block_on(until_stopped(&env, etcd::serve(words, &env.clock)))
    } else {
        command::block_on_all(Box::pin(api_server(words, &env)))
    };

    outcome.inspect_err(|error| {
        // Dated, not removed by a later start: suites that run side by side share the file.
        let line = format!("{:.0} {error:#}\n", env.clock.wall());
        let _read_only = std::fs::write(script.with_file_name(envtest::ERROR_FILE), line);
    })
}

async fn until_stopped(env: &Env, work: impl Future<Output = anyhow::Result<()>>) -> anyhow::Result<()> {
    tokio::select! {
        signal = shutdown::requested() => signal,
        () = envtest::parent_exit(env.clock.clone()) => Ok(()),
        outcome = work => outcome,
    }
}

fn parse(words: &[String]) -> anyhow::Result<(Translation, ApiFlags)> {
    let parser = clap::Command::new(envtest::API_SERVER).no_binary_name(true).args_override_self(true);
    let parser = ApiFlags::augment_args(parser);

    let shared = |name: &str| {
        let flag = parser.get_arguments().find(|arg| arg.get_long() == Some(name) && !NOT_SHARED.contains(&name))?;
        let is_boolean = flag.get_value_parser().type_id() == TypeId::of::<bool>();
        Some(if is_boolean { Takes::Boolean } else { Takes::Text })
    };
    let translation = arguments::translate(words, shared)?;

    let flags = ApiFlags::from_arg_matches(&parser.try_get_matches_from(&translation.member_flags)?)?;
    Ok((translation, flags))
}

async fn api_server(words: &[String], env: &Env) -> anyhow::Result<()> {
    let (translation, flags) = parse(words)?;
    logging::start(if translation.is_verbose { "debug" } else { "info" }, LogFormat::Text)?;
    open_files::raise()?;

    // Bound now and served once ready: envtest's health check waits in the backlog, not for its next turn.
    let listener =
        TcpListener::bind(flags.listen).await.with_context(|| format!("cannot listen on {}", flags.listen))?;
    let certificate = envtest::serving_certificate(&translation.certificate, &translation.key)?;
    let data_dir = etcd::data_dir(&translation.etcd_url, &env.clock).await;

    let local = default_paths::from_here(listener.local_addr()?);
    let membership = Membership {
        name: "envtest".to_owned(),
        zone: quorate_raft_store::NO_ZONE.to_owned(),
        data_dir: data_dir.with_context(|| format!("--etcd-servers={}", translation.etcd_url))?,
        listen_peer: None,
        initial_members: BTreeMap::new(),
        joins: false,
        witness: false,
        replace_dead_after: None,
        timers: quorate_raft_store::Timers::default(),
        advertise: SocketAddr::new(translation.advertise.unwrap_or(local.ip()), local.port()),
        listen: Vec::new(),
    };
    let member = ControlPlane::start(&flags, membership, None, prometheus::default_registry(), env).await?;

    let serve = async {
        let mut tls = member.pki.server_config(&[], local.ip())?;
        tls.cert_resolver = certificate;

        member.ready().await?;
        prepare_api(&member, &translation.apis, env).await?;
        member.server.serve(listener, tls).await;
        Ok(())
    };
    let outcome = tokio::select! {
        outcome = until_stopped(env, serve) => outcome,
        failure = member.failed() => Err(failure),
    };

    shutdown::begin();
    member.stop(env).await;
    outcome
}

async fn prepare_api(member: &ControlPlane, apis: &[(String, bool)], env: &Env) -> anyhow::Result<()> {
    let service = member.server.in_process(Identity::api_server(), None);
    let client = Client::new(kube::Client::new(service, "default"), env.clone());
    client.delete(DNS_SERVICE, None).await?;
    client.delete(DNS_ENDPOINTS, None).await?;

    for (name, is_wanted) in apis {
        let is_served = client.get(&format!("/apis/{name}")).await?.is_some();
        let when = if is_served { "always" } else { "never" };
        ensure!(is_served == *is_wanted, "--runtime-config: Quorate {when} serves {name}; remove it from the suite");
    }

    Ok(())
}

//! `quorate node --simulated-nodes N`: many simulated nodes in this process, on the rights of one kubeconfig.

use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, bail, ensure};
use quorate_env::{Env, Scope};
use quorate_node::config::{Config, RuntimeChoice, SHUTDOWN_GRACE, ServerConfig};
use quorate_node::connection::join::ClusterNetwork;
use quorate_node::fleet::{self, Access};
use quorate_reflector::client::{Client, Request, items};

use crate::command;
use crate::flags::commands::{Node, NodeFlags, RuntimeKind, SimulatedAccess};
use crate::flags::{self, default_paths};
use crate::process::{logging, memory, shutdown};
use crate::run::node_config::Site;

/// For a member that starts at the same time.
const START_LIMIT: Duration = Duration::from_secs(60);
const START_POLL: Duration = Duration::from_millis(200);

pub(crate) fn run(flags: &Node) -> anyhow::Result<()> {
    check_unused(flags)?;
    let configs = match &flags.simulated_nodes_from {
        Some(file) => stand_ins(flags, file).with_context(|| format!("--simulated-nodes-from {}", file.display()))?,
        None => configs(flags, flags.simulated_nodes.unwrap_or(1))?,
    };
    let levels = logging::start(&flags.common.log_level, flags.common.log_format)?;
    command::block_on_all(async move {
        logging::follow_signals(levels, &flags.common.log_level)?;
        let cluster = command::token::configure(flags.kubeconfig.as_deref())?;
        let access = access(flags.simulated_access, &cluster).await?;
        let client = crate::client::multiplexed::client(cluster)?;
        let scope = Scope::root("simulated-nodes");
        memory::keep_returning(&scope, Env::real().clock);
        let mut nodes = fleet::run_agents(configs, access, Env::real(), scope.clone(), client);
        shutdown::notify_service_manager("READY=1");
        tokio::select! {
            signal = shutdown::requested() => signal?,
            ended = &mut nodes => return ended.context("the simulated nodes exited"),
        }
        shutdown::begin();
        scope.cancel();
        Ok(nodes.await?)
    })
}

async fn access(asked: Option<SimulatedAccess>, cluster: &kube::Config) -> anyhow::Result<Access> {
    let url = &cluster.cluster_url;
    Ok(match (asked, url.host().zip(cluster.root_cert.clone())) {
        (None | Some(SimulatedAccess::Shared), _) => Access::Shared,
        (Some(SimulatedAccess::Impersonated), _) => Access::Impersonated,
        (Some(SimulatedAccess::Connected), Some((host, roots))) if cluster.proxy_url.is_none() => {
            let members = member_addresses(cluster).await?;
            let own = vec![format!("{host}:{}", url.port_u16().unwrap_or(443))];
            Access::Connected { servers: if members.len() > 1 { members } else { own }, roots }
        }
        (Some(SimulatedAccess::Connected), _) => {
            bail!("--simulated-access connected: use a kubeconfig that has the server's CA and no proxy")
        }
    })
}

/// None if the server is not Quorate.
async fn member_addresses(cluster: &kube::Config) -> anyhow::Result<Vec<String>> {
    let client = Client::new(kube::Client::try_from(cluster.clone())?, Env::real());
    let (clock, ready) = (&client.env().clock, Request::get("/readyz").accepting_anything());
    let deadline = clock.now() + START_LIMIT;
    while let Err(error) = client.exchange(&ready).await {
        ensure!(error.is_transient() && clock.now() < deadline, "{} is not ready: {error}", cluster.cluster_url);
        clock.sleep(START_POLL).await;
    }
    let members = quorate_operations::status::ask_member(client.kube(), clock).await.map(|status| status.members);
    Ok(members.unwrap_or_default().into_iter().map(|own| own.api_address).filter(|own| !own.is_empty()).collect())
}

fn stand_ins(flags: &Node, file: &Path) -> anyhow::Result<Vec<Config>> {
    let is_sized = flags.agent.fleet.sizes_the_node();
    ensure!(
        !is_sized,
        "the file gives the nodes' resources; leave out --simulated-devices, --max-pods and reservations"
    );
    let list: serde_json::Value = serde_json::from_slice(&std::fs::read(file)?)?;
    let (nodes, template) = (items(&list, "/items"), configs(flags, 1)?.remove(0));
    ensure!(!nodes.is_empty(), "it lists no node; write it with `kubectl get nodes -o json`");
    let stand_in = |(position, node)| {
        let mut config = template.clone();
        fleet::stand_in_for(node, &mut config)
            .map(|()| config)
            .map_err(|why| anyhow::anyhow!("items[{position}]: {why}"))
    };
    nodes.iter().enumerate().map(stand_in).collect()
}

fn check_unused(flags: &Node) -> anyhow::Result<()> {
    let agent: &NodeFlags = &flags.agent;
    let given = [
        ("--runtime", agent.runtime.is_some_and(|runtime| runtime != RuntimeKind::Simulated)),
        ("--containerd-address", agent.containerd_address.is_some()),
        ("--image-archives", !agent.image_archives.is_empty()),
        ("--runtime-handlers", !agent.pods.runtime_handlers.is_empty()),
        (
            "--image-pull-credentials-verification-policy",
            agent.pods.image_pull_credentials_verification_policy.is_some(),
        ),
        ("--preloaded-images-verification-allowlist", !agent.pods.preloaded_images_verification_allowlist.is_empty()),
        ("--cgroup-root", agent.cgroup_root.is_some()),
        ("--node-address", agent.node_address.is_some()),
        ("--node-port", agent.node_port.is_some()),
        ("--shutdown-grace-period", agent.shutdown_grace_period != SHUTDOWN_GRACE),
        ("--data-dir", flags.common.data_dir.is_some()),
        ("--allow-upgrades", flags.common.allow_upgrades),
        ("--without", !flags.without.is_empty()),
    ];
    match flags::first_given(given.into_iter().chain(agent.fleet.of_one_machine()).chain(agent.lifecycle.given())) {
        Some(flag) => bail!("{flag}: --simulated-nodes have no containers, files, address or server; leave {flag} out"),
        None => Ok(()),
    }
}

/// NAME-0 to NAME-(count - 1), which take the zones in turn.
fn configs(flags: &Node, count: u32) -> anyhow::Result<Vec<Config>> {
    let prefix = default_paths::name(flags.name.as_deref())?;
    flags::name("--name, with a node's number,", &format!("{prefix}-{}", count - 1))?;
    let zones: Vec<&str> = flags.zone.split(',').collect();
    zones.iter().try_for_each(|zone| flags::zone(zone))?;

    let site = |(number, zone)| Site {
        name: format!("{prefix}-{number}"),
        zone,
        without: &[],
        addresses: Vec::new(),
        // Simulated pods have no files, and none can be created below this.
        root_dir: "/dev/null".into(),
        binary: PathBuf::new(),
        runtime: RuntimeChoice::Simulated,
        cluster: ClusterNetwork::default(),
        server: ServerConfig::default(),
        certificate_expiry: None,
    };
    (0..count).zip(zones.into_iter().cycle()).map(site).map(|site| site.config(&flags.agent)).collect()
}

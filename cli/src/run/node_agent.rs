//! A node, put together: membership → balancer → client → agent.

use std::ffi::OsStr;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, bail};
use quorate_env::{Env, Scope};
use quorate_node::config::{Config, RuntimeChoice, SHUTDOWN_GRACE, ServerConfig};
use quorate_node::connection::join::{self, JoinError, Joining, Membership};
use quorate_node::host::thresholds::Thresholds;
use quorate_node_network::SERVER_PORT;

use crate::flags::commands::{NodeFlags, Part, RuntimeKind, is_without};
use crate::flags::{self, default_paths};
use crate::process::runtime::block_on;
use crate::run::client_metrics::ClientMetrics;
use crate::run::node_config::Site;

/// A node that is gone is shown as NotReady well within this time after the start of the controllers.
const NAME_LIMIT: Duration = Duration::from_secs(120);
const NAME_POLL: Duration = Duration::from_secs(1);
const MIN_KEY_LIFETIME: Duration = Duration::from_secs(10);

/// Where the command puts the node.
#[derive(Debug)]
pub(crate) struct Place<'a> {
    pub name: &'a str,
    pub zone: &'a str,
    pub data_dir: &'a Path,
    pub without: &'a [Part],
}

/// `--runtime`, else real containers as root.
pub(crate) fn runtime_kind(flags: &NodeFlags) -> RuntimeKind {
    let default = if nix::unistd::geteuid().is_root() { RuntimeKind::Containerd } else { RuntimeKind::Simulated };
    flags.runtime.unwrap_or(default)
}

/// Whether the flags make pods outlive a restart of the agent.
pub(crate) fn keeps_pods(flags: &NodeFlags) -> bool {
    flags.containerd_address.is_some()
        || (flags.lifecycle.keeps_pods() && runtime_kind(flags) == RuntimeKind::Containerd)
}

/// A machine that was made anew may still be shown by the API as it was before; nobody may take its name until that is over.
pub(crate) async fn join(joining: &Joining, env: &Env) -> Result<Membership, JoinError> {
    let (deadline, mut is_told) = (env.clock.now() + NAME_LIMIT, false);
    loop {
        match join::join(joining, env).await {
            Err(error @ JoinError::Taken(_)) if env.clock.now() < deadline => {
                if !is_told {
                    tracing::warn!(%error, "the node waits for its name to be free");
                }
                is_told = true;
                env.clock.sleep(NAME_POLL).await;
            }
            outcome => return outcome,
        }
    }
}

/// `--node-address`, else the address that the default route would use, else loopback.
pub(crate) fn address(flags: &NodeFlags) -> IpAddr {
    flags.node_address.or_else(default_paths::routed_address).unwrap_or(IpAddr::V4(Ipv4Addr::LOCALHOST))
}

/// Refuses what does not fit the IP family of a pod range of the cluster.
pub(crate) fn check_family(flags: &NodeFlags, pods: ipnet::IpNet) -> anyhow::Result<()> {
    let address = address(flags);
    match (pods.addr().is_ipv6(), address.is_ipv6()) {
        (true, false) => bail!(
            "the cluster is IPv6-only, but the node's address is {address}; set --node-address to an IPv6 address"
        ),
        (false, true) => bail!(
            "the cluster's pods have IPv4, but the node's address is {address}; set --node-address to an IPv4 address, or \
             create the cluster with IPv6 ranges alone in --cluster-cidr and --service-cidr"
        ),
        (true, true) if flags.encrypt_pod_traffic || flags.wireguard_key_lifetime.is_some() => {
            bail!(
                "--encrypt-pod-traffic: the tunnels need IPv4, and the cluster is IPv6-only; leave the WireGuard flags out"
            )
        }
        _ => Ok(()),
    }
}

/// What can be told of the flags before anything is touched.
pub(crate) fn check(flags: &NodeFlags, without: &[Part]) -> anyhow::Result<()> {
    flags::labels(&flags.labels)?;
    flags.pods.eviction(&flags.eviction_hard)?;
    flags.pods.image_verification()?;
    if let Some(address) = flags.node_address {
        flags::told_address("--node-address", address)?;
    }
    check_runtime(flags, nix::unistd::geteuid().is_root())?;
    let is_simulated = runtime_kind(flags) != RuntimeKind::Containerd;
    flags.lifecycle.check(is_simulated)?;
    flags.paths.check(is_simulated)?;
    flags.fleet.check(is_simulated)?;
    flags.network.check(is_simulated, address(flags))?;
    check_without(flags, without)?;
    if is_simulated {
        return Ok(());
    }
    if let Some(archive) = flags.image_archives.iter().find(|archive| !archive.is_file()) {
        bail!("--image-archives {}: there is no such file", archive.display());
    }
    let path = std::env::var_os("PATH").unwrap_or_default();
    check_programs(flags.containerd_address.is_none(), &path)?;
    if flags.node_address.is_none() && default_paths::routed_address().is_none() {
        bail!("this machine has no default route, so pods would have no address to reach it by: set --node-address");
    }
    let findings = block_on(async { Ok(quorate_node::host::doctor::fatal(&Env::real()).await) })?;
    match findings.into_iter().find(|finding| finding.cure.is_some()) {
        Some(found) => bail!("{}: {}; {}", found.subject, found.seen, found.cure.unwrap_or_default()),
        None => Ok(()),
    }
}

/// Refuses flags of the pod network that the node does not use.
fn check_without(flags: &NodeFlags, without: &[Part]) -> anyhow::Result<()> {
    let has_own_network = !is_without(without, Part::PodNetwork);
    flags.network.check_without(has_own_network, !is_without(without, Part::Proxy))?;
    match flags::first_given(flags.fleet.of_cni()) {
        Some(flag) if has_own_network => bail!("{flag} is for another CNI plugin; add --without pod-network"),
        Some(flag) if flags.containerd_address.is_some() => {
            bail!(
                "{flag} configures only the node's own containerd; set the directory in the external one's configuration"
            )
        }
        _ => {}
    }
    let encryption = [
        ("--encrypt-pod-traffic", flags.encrypt_pod_traffic),
        ("--wireguard-key-lifetime", flags.wireguard_key_lifetime.is_some()),
    ];
    match flags::first_given(encryption) {
        Some(flag) if !has_own_network => bail!(
            "{flag} applies to the node's own pod network, which --without pod-network leaves out; leave {flag} out, and \
             configure the CNI plugin instead"
        ),
        _ => Ok(()),
    }
}

/// Where `up` has no node, nothing would come of what a node is told.
pub(crate) fn check_unused(flags: &NodeFlags) -> anyhow::Result<()> {
    let NodeFlags {
        runtime: _,
        containerd_address,
        image_archives,
        node_address,
        node_port,
        shutdown_grace_period,
        eviction_hard,
        pods,
        lifecycle,
        paths,
        fleet,
        network,
        encrypt_pod_traffic,
        wireguard_key_lifetime,
        cgroup_root,
        labels,
    } = flags;
    let given = [
        ("--containerd-address", containerd_address.is_some()),
        ("--image-archives", !image_archives.is_empty()),
        ("--node-address", node_address.is_some()),
        ("--node-port", node_port.is_some()),
        ("--shutdown-grace-period", *shutdown_grace_period != SHUTDOWN_GRACE),
        ("--eviction-hard", *eviction_hard != Thresholds::default()),
        ("--cgroup-root", cgroup_root.is_some()),
        ("--encrypt-pod-traffic", *encrypt_pod_traffic),
        ("--wireguard-key-lifetime", wireguard_key_lifetime.is_some()),
        ("--labels", !labels.is_empty()),
    ];
    let groups = [lifecycle.given(), paths.given(), fleet.given(), network.given()].concat();
    match flags::first_given(given.into_iter().chain(pods.given()).chain(groups)) {
        Some(flag) => bail!(
            "{flag}: --hub, --runtime none and --without node start no node that would use it; leave out either {flag} or those"
        ),
        None => Ok(()),
    }
}

fn check_runtime(flags: &NodeFlags, is_root: bool) -> anyhow::Result<()> {
    let kind = runtime_kind(flags);
    if kind == RuntimeKind::Containerd && !is_root {
        bail!("--runtime containerd needs root: start quorate as root, or use --runtime simulated");
    }
    let has_own_containerd = kind == RuntimeKind::Containerd && flags.containerd_address.is_none();
    if !flags.pods.runtime_handlers.is_empty() && !has_own_containerd {
        bail!(
            "--runtime-handlers configures only the node's own containerd; an external one has its handlers in its own \
             configuration, and the simulated runtime accepts any"
        );
    }
    if flags.wireguard_key_lifetime.is_some_and(|lifetime| lifetime < MIN_KEY_LIFETIME) {
        bail!("--wireguard-key-lifetime: a new key needs time to reach all peers; give at least {MIN_KEY_LIFETIME:?}");
    }
    let for_network = [
        ("--encrypt-pod-traffic", flags.encrypt_pod_traffic),
        ("--wireguard-key-lifetime", flags.wireguard_key_lifetime.is_some()),
    ];
    if let Some(flag) = flags::first_given(for_network).filter(|_| kind == RuntimeKind::Simulated) {
        bail!(
            "{flag}: simulated pods have no network; start quorate as root with --runtime containerd, or leave {flag} out"
        );
    }
    let for_containers = [
        ("--containerd-address", flags.containerd_address.is_some()),
        ("--image-archives", !flags.image_archives.is_empty()),
        ("--cgroup-root", flags.cgroup_root.is_some()),
    ];
    match flags::first_given(for_containers) {
        Some(flag) if kind == RuntimeKind::Simulated => bail!(
            "{flag}: the simulated runtime uses no containerd, images or cgroups; start quorate as root with --runtime \
             containerd, or leave {flag} out"
        ),
        _ => Ok(()),
    }
}

/// What the node runs, and the packages that have it.
const PROGRAMS: [(&str, &str); 4] =
    [("nft", "nftables"), ("containerd", "containerd"), ("ctr", "containerd"), ("runc", "runc")];

pub(crate) fn check_programs(with_containerd: bool, path: &OsStr) -> anyhow::Result<()> {
    let is_there = |program: &str| std::env::split_paths(path).any(|directory| directory.join(program).is_file());
    let needed = PROGRAMS.iter().filter(|(_, package)| with_containerd || *package == "nftables");
    match needed.into_iter().find(|(program, _)| !is_there(program)) {
        None => Ok(()),
        Some((program, package)) if *package == "containerd" => bail!(
            "--runtime containerd: there is no program {program} on the PATH; install the package {package}, name a \
             containerd that runs with --containerd-address, or use --runtime simulated"
        ),
        Some((program, package)) => bail!(
            "--runtime containerd: there is no program {program} on the PATH; install the package {package}, or use \
             --runtime simulated"
        ),
    }
}

/// The configuration of a node that has joined its cluster.
pub(crate) fn config(flags: &NodeFlags, place: &Place<'_>, membership: &Membership) -> anyhow::Result<Config> {
    let runtime = match (runtime_kind(flags), &flags.containerd_address) {
        (RuntimeKind::Simulated | RuntimeKind::None, _) => RuntimeChoice::Simulated,
        (RuntimeKind::Containerd, Some(address)) => RuntimeChoice::External { address: address.clone() },
        (RuntimeKind::Containerd, None) => RuntimeChoice::Private,
    };
    let simulated = runtime == RuntimeChoice::Simulated;
    let cluster = membership.network();
    if let Some(pods) = cluster.pod_cidr.filter(|_| !simulated) {
        check_family(flags, pods)?;
    }

    let node_address = address(flags);
    let site = Site {
        name: place.name.to_owned(),
        zone: place.zone,
        without: place.without,
        addresses: [node_address].into_iter().chain(flags.network.node_ipv6.map(IpAddr::V6)).collect(),
        root_dir: place.data_dir.join("node"),
        binary: own_binary()?,
        runtime,
        cluster,
        server: ServerConfig {
            listen: Some(SocketAddr::new(node_address, flags.node_port.unwrap_or(SERVER_PORT))),
            or_any_port: simulated && flags.node_port.is_none(),
            tls: Some(membership.server_tls()),
            ..ServerConfig::default()
        },
        certificate_expiry: Some(membership.certificate_expiry()),
    };
    Ok(Config { store_dir: Some(place.data_dir.join("store")), ..site.config(flags)? })
}

fn own_binary() -> anyhow::Result<PathBuf> {
    std::env::current_exe().context("the path of this binary, which containerd calls as its CNI plug-in")
}

/// Runs the agent in `scope`. What is returned resolves when the agent, or what else runs in `scope`, has failed: the
/// whole process then ends, since it would look alive.
pub(crate) fn start(
    config: Config,
    client: kube::Client,
    env: &Env,
    scope: &Scope,
) -> impl Future<Output = anyhow::Error> + use<> {
    crate::process::stderr::register_metrics(&config.server.metrics);
    let _registered_already = config.server.metrics.register(Box::new(quorate_reflector::failure_counter()));
    let client = match ClientMetrics::register(&config.server.metrics, env.clock.clone()) {
        Ok(metrics) => metrics.around("kubelet", client),
        Err(error) => {
            tracing::warn!(%error, "the node's requests are not counted");
            client
        }
    };
    let (failed, failure) = tokio::sync::oneshot::channel();
    let (env, part, agent_scope) = (env.clone(), scope.clone(), scope.child("parts"));
    scope.spawn("agent", async move {
        if let Err(error) = quorate_node::run_agent(config, env, agent_scope, client).await
            && failed.send(anyhow::Error::new(error).context("the node agent exited")).is_err()
        {
            tracing::error!("the node agent exited during shutdown");
        }
    });
    async move {
        tokio::select! {
            Ok(error) = failure => error,
            failure = part.failed() => anyhow::anyhow!("a part of the node has failed: {failure}"),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use clap::Parser;
    use quorate_node::config::SHUTDOWN_GRACE;

    use super::*;
    use crate::cli::{Cli, Command};

    fn parsed(more: &[&str]) -> Result<NodeFlags, clap::Error> {
        let words = ["quorate", "node", "--join", "10.0.0.1:6443"].into_iter().chain(more.iter().copied());
        Cli::try_parse_from(words).map(|cli| match cli.command {
            Command::Node(flags) => flags.agent,
            other => panic!("{other:?}"),
        })
    }

    #[test]
    fn pods_have_as_long_as_the_units_reckon_with() {
        let grace = |more: &[&str]| parsed(more).unwrap().shutdown_grace_period;
        assert_eq!(grace(&[]), SHUTDOWN_GRACE);
        assert_eq!(grace(&["--shutdown-grace-period", "0"]), Duration::ZERO);
    }

    #[test]
    fn a_node_is_under_pressure_when_upstreams_is_unless_told_otherwise() {
        let told = |more: &[&str]| parsed(more).map(|flags| flags.eviction_hard);
        assert_eq!(told(&[]).unwrap(), Thresholds::default());
        assert_eq!(told(&["--eviction-hard", ""]).unwrap(), "".parse().unwrap());
        let refusal = told(&["--eviction-hard", "nodefs.available<110%"]).unwrap_err().to_string();
        assert!(refusal.contains("nodefs.available: invalid percentage \"110%\""), "{refusal}");
    }

    #[test]
    fn eviction_flags_must_agree_with_each_other() {
        let eviction = |more: &[&str]| {
            parsed(more).unwrap().pods.eviction(&Thresholds::default()).map_err(|error| error.to_string())
        };
        assert_eq!(eviction(&[]), Ok(quorate_node::host::thresholds::EvictionOptions::default()));
        let (soft, grace) =
            ("--eviction-soft=memory.available<1Gi", "--eviction-soft-grace-period=memory.available=1m");
        let all =
            eviction(&[soft, grace, "--eviction-minimum-reclaim=memory.available=0Mi,nodefs.available=1Gi"]).unwrap();
        assert_eq!(all.minimum_reclaim, "memory.available<0%,nodefs.available<1Gi".parse().unwrap());
        assert_eq!(
            [soft, grace, "--image-gc-low-threshold=85"].map(|flag| eviction(&[flag]).unwrap_err()),
            [
                "--eviction-soft: memory.available needs a grace period; add --eviction-soft-grace-period memory.available=1m",
                "--eviction-soft-grace-period: memory.available has no threshold in --eviction-soft",
                "--image-gc-low-threshold (85) must be less than --image-gc-high-threshold (85)",
            ]
        );
    }

    #[test]
    fn containerd_needs_root_and_the_simulated_runtime_no_containerd() {
        let told = |runtime, more: &[&str], is_root| {
            let flags = parsed(&[&["--runtime", runtime], more].concat()).unwrap();
            check_runtime(&flags, is_root).map_err(|error| error.to_string())
        };
        told("containerd", &["--containerd-address", "/c.sock", "--image-archives", "a.tar"], true).unwrap();
        told("simulated", &[], false).unwrap();
        assert_eq!(
            told("containerd", &[], false).unwrap_err(),
            "--runtime containerd needs root: start quorate as root, or use --runtime simulated"
        );
        for flag in ["--containerd-address", "--image-archives", "--cgroup-root"] {
            assert_eq!(
                told("simulated", &[flag, "x"], true).unwrap_err(),
                format!(
                    "{flag}: the simulated runtime uses no containerd, images or cgroups; start quorate as root with \
                     --runtime containerd, or leave {flag} out"
                )
            );
        }
    }

    #[test]
    fn encryption_needs_real_pods_and_time_to_distribute_a_key() {
        let refusal = |more: &[&str]| check_runtime(&parsed(more).unwrap(), true).unwrap_err().to_string();
        assert!(refusal(&["--runtime=simulated", "--encrypt-pod-traffic"]).contains("simulated pods have no network"));
        assert!(refusal(&["--wireguard-key-lifetime=9s"]).ends_with("give at least 10s"));
    }

    #[test]
    fn flags_of_one_pod_network_are_refused_with_the_other() {
        let refusal = |more: &[&str], without: &[Part]| {
            check_without(&parsed(more).unwrap(), without).map_err(|error| error.to_string()).err().unwrap_or_default()
        };
        let (cni, encrypt) = ("--cni-bin-dir=/usr/lib/cni", "--encrypt-pod-traffic");
        assert_eq!(refusal(&[cni], &[Part::PodNetwork]), "");
        assert_eq!(refusal(&[encrypt], &[Part::Proxy, Part::NetworkPolicy]), "");
        assert!(refusal(&["--pod-mtu=1400"], &[Part::PodNetwork]).starts_with("--pod-mtu: the node runs without"));
        assert!(refusal(&[cni], &[]).ends_with("add --without pod-network"));
        assert!(
            refusal(&[cni, "--containerd-address=/c"], &[Part::PodNetwork]).contains("only the node's own containerd")
        );
        assert!(
            refusal(&[encrypt], &[Part::PodNetwork]).starts_with("--encrypt-pod-traffic applies to the node's own")
        );
    }

    #[test]
    fn without_a_node_nothing_can_be_told_to_it() {
        let told = |more: &[&str]| check_unused(&parsed(more).unwrap()).map_err(|error| error.to_string());
        told(&["--runtime", "none"]).unwrap();
        for flag in [
            "--containerd-address=/c.sock",
            "--image-archives=a.tar",
            "--node-address=10.0.0.1",
            "--node-port=1",
            "--shutdown-grace-period=1s",
            "--eviction-hard=",
            "--cgroup-root=x",
            "--labels=a=b",
            "--max-pods=1",
            "--provider-id=a",
            "--encrypt-pod-traffic",
            "--wireguard-key-lifetime=1h",
        ] {
            let refused = told(&[flag]).unwrap_err();
            assert!(flag.starts_with(refused.split(':').next().unwrap()), "{flag}: {refused}");
        }
    }

    #[test]
    fn programs_that_are_missing_are_named_with_their_package() {
        let bin = tempfile::tempdir().unwrap();
        let told = |with_containerd| check_programs(with_containerd, bin.path().as_os_str()).map_err(|e| e.to_string());
        assert_eq!(
            told(false).unwrap_err(),
            "--runtime containerd: there is no program nft on the PATH; install the package nftables, or use --runtime \
             simulated"
        );
        std::fs::write(bin.path().join("nft"), "").unwrap();
        told(false).unwrap();
        assert_eq!(
            told(true).unwrap_err(),
            "--runtime containerd: there is no program containerd on the PATH; install the package containerd, name a \
             containerd that runs with --containerd-address, or use --runtime simulated"
        );
        for program in ["containerd", "ctr"] {
            std::fs::write(bin.path().join(program), "").unwrap();
        }
        assert!(told(true).unwrap_err().contains("install the package runc"));
        std::fs::write(bin.path().join("runc"), "").unwrap();
        told(true).unwrap();
    }
}

//! `quorate-cluster`: a command beside a cluster that lives as long as the command runs.

use std::process::{Command, ExitCode};

use anyhow::{Context, Result, bail, ensure};
use clap::Parser;
use quorate_demo::cluster::{Cluster, Runtime};
use quorate_demo::tools::Tools;
use quorate_env::answer;
use quorate_lab::interrupt;
use quorate_lab::lab::Lab;

const DUAL_STACK: [&str; 2] =
    ["--cluster-cidr=10.244.0.0/16,fd00:10:244::/56", "--service-cidr=10.96.0.0/16,fd00:10:96::/112"];

/// Start members and real nodes in network namespaces, run a command where the members are, and end all of it.
///
/// The command finds the cluster by KUBECONFIG; logs and data directories lie beside that file.
#[derive(Debug, Parser)]
struct Options {
    #[arg(long, default_value_t = 3)]
    members: usize,
    #[arg(long, default_value_t = 2)]
    nodes: usize,
    /// Spread members and nodes over three routed subnets with this round trip; `ip link set zone0 down` silences the first.
    #[arg(long, value_name = "MILLISECONDS")]
    zones_apart: Option<u64>,
    /// Give nodes, pods and Services IPv6 too.
    #[arg(long, conflicts_with = "zones_apart")]
    dual_stack: bool,
    /// Further flags for every member, with spaces between them.
    #[arg(long, value_name = "FLAGS", default_value = "", allow_hyphen_values = true)]
    member_flags: String,
    /// The same for every node.
    #[arg(long, value_name = "FLAGS", default_value = "", allow_hyphen_values = true)]
    node_flags: String,
    #[arg(required = true, last = true)]
    command: Vec<String>,
}

fn main() -> ExitCode {
    match run(Options::parse()) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => answer::failure(error.as_ref(), &format!("quorate-cluster: {error:#}")),
    }
}

fn run(flags: Options) -> Result<()> {
    let (program, words) = flags.command.split_first().context("no command")?;
    let tools = Tools::prepare()?;
    if let Err(reason) = &tools.images {
        bail!("no real nodes can be had: {reason}");
    }
    let mut lab = Lab::enter(std::env::var_os("QUORATE_KEEP").is_some())?;
    interrupt::watch()?;
    if let Some(round_trip) = flags.zones_apart {
        lab.spread_over_zones(flags.members, std::time::Duration::from_millis(round_trip))?;
    }
    let mut member_flags: Vec<&'static str> = flags.member_flags.leak().split_whitespace().collect();
    if flags.dual_stack {
        lab.add_ipv6()?;
        member_flags.extend(DUAL_STACK);
    }
    let mut cluster = Cluster::start_with(tools, lab, Runtime::Containerd, flags.members, member_flags.leak())?;
    cluster.node_flags = flags.node_flags.split_whitespace().map(str::to_owned).collect();
    cluster.add_nodes(flags.nodes)?;
    let status = Command::new(program).args(words).env("KUBECONFIG", &cluster.kubectl.kubeconfig).status();
    cluster.stop()?;
    let status = status.with_context(|| format!("{program} cannot be run"))?;
    ensure!(status.success(), "{program} ended with {status}");
    Ok(())
}

//! `quorate upgrade`: a snapshot, then the followers, the leader and the nodes, one at a time.
//!
//! The command keeps no state of its own. Every machine reports the digest of its binary, so a second run goes on where the
//! first one stopped.

mod binary;
mod drain;
mod members;
mod nodes;
mod plan;

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context, anyhow, bail, ensure};
use clap::Args;
use quorate_env::Env;

use self::binary::Binary;
use self::members::Members;
use self::plan::Plan;
use crate::command;
use crate::flags::default_paths;
use crate::process::shutdown;
use crate::run::upgrade::Order;

/// Machines in one line of the output.
const NAMED_MAX: usize = 10;

#[derive(Debug, Args)]
#[command(group = clap::ArgGroup::new("task").required(true))]
pub(crate) struct Upgrade {
    /// The new binary: a file, or an http or https URL that this machine can reach.
    #[arg(long, value_name = "FILE|URL", group = "task", requires = "sha256")]
    to: Option<String>,
    /// Its SHA-256 digest, as `sha256sum` prints it.
    #[arg(long, value_name = "SUM", requires = "to", conflicts_with_all = ["hold", "finish"])]
    sha256: Option<String>,
    /// Only hold the feature level, for an upgrade by hand.
    #[arg(long, group = "task")]
    hold: bool,
    /// End the upgrade and let the feature level rise. After it, an older binary may refuse the cluster's data.
    #[arg(long, group = "task")]
    finish: bool,
    /// Upgrade only the members and nodes of these names.
    #[arg(long, value_name = "NAME", value_delimiter = ',', conflicts_with_all = ["hold", "finish"])]
    machines: Vec<String>,
    /// Where the snapshot is saved [default: quorate-upgrade-TIME.snapshot].
    #[arg(long, value_name = "FILE", conflicts_with_all = ["hold", "finish"])]
    snapshot: Option<PathBuf>,
    /// How long a machine may take to become healthy, and a node to be drained.
    #[arg(long, value_name = "DURATION", default_value = "5m", value_parser = crate::flags::duration)]
    timeout: Duration,
    /// Also evict pods that have an emptyDir volume, whose data is lost then. Without it they restart on their node.
    #[arg(long, conflicts_with_all = ["hold", "finish"])]
    delete_emptydir_data: bool,
    /// Do not wait for the pods of Jobs and those with restartPolicy Never, which lose their work then.
    #[arg(long, conflicts_with_all = ["hold", "finish"])]
    interrupt_jobs: bool,
    /// The cluster, and an administrator's credentials [default: $KUBECONFIG, else DATA-DIR/kubeconfig].
    #[arg(long, value_name = "FILE")]
    kubeconfig: Option<PathBuf>,
}

pub(crate) fn run(flags: &Upgrade) -> anyhow::Result<()> {
    ensure!(flags.timeout >= Duration::from_secs(1), "--timeout must be at least 1s");
    command::block_on(async {
        let env = Env::real();
        let config = command::token::configure(&default_paths::kubeconfig(flags.kubeconfig.as_deref())?).await?;
        let members = Members::connect(config, &env).await?;
        match flags.to.as_deref().zip(flags.sha256.as_deref()) {
            Some((to, sha256)) => {
                Box::pin(upgrade(flags, &members, &Binary::open(to, sha256, &env).await?, &env)).await
            }
            None if flags.hold => {
                members.write("hold", &[]).await?;
                let level = command::status::ask_member(members.any().kube(), &env.clock).await?.feature_level;
                say(&format!("the feature level is held at {level}; after the upgrade, run `quorate upgrade --finish`"))
            }
            None => finish(&members).await,
        }
    })
}

/// A closed pipe must not end an upgrade between two of its steps.
#[expect(clippy::unnecessary_wraps, reason = "it ends its callers")]
fn say(line: &str) -> anyhow::Result<()> {
    drop(command::print(&format!("{line}\n")));
    Ok(())
}

impl Upgrade {
    fn concerns(&self, name: &str) -> bool {
        self.machines.is_empty() || self.machines.iter().any(|own| own == name)
    }
}

async fn upgrade(flags: &Upgrade, members: &Members, binary: &Binary, env: &Env) -> anyhow::Result<()> {
    let status = members.await_healthy(Duration::ZERO).await.context("nothing was changed")?;
    let plan = Plan::of(flags, members, &status, &binary.sha256).await?;
    let order = Order {
        sha256: binary.sha256.clone(),
        attempt: env.random.suffix(8),
        limit_seconds: u32::try_from(flags.timeout.as_secs()).unwrap_or(u32::MAX),
        feature_level: status.feature_level,
        only_checks: false,
    };
    if !plan.members.is_empty() || !plan.nodes.is_empty() {
        members.distribute(binary).await?;
        for (name, _) in &plan.members {
            members.check(name, &order).await.map_err(|error| anyhow!("{error:#}; nothing was changed"))?;
        }
        save_snapshot(flags, members, plan.is_held, env).await?;
        members.write("hold", &[]).await?;
    }
    let outcome = tokio::select! {
        outcome = Box::pin(replace_all(flags, members, &plan, &order)) => outcome,
        signal = shutdown::requested() => {
            signal?;
            let left = nodes::release_all(members.any()).await?;
            let cordons: Vec<String> = left.iter().map(|name| format!(", and {name} stays cordoned")).collect();
            Err(anyhow!("interrupted{}", cordons.concat()))
        }
    };
    let next = "the upgrade has stopped: run the same command to go on, or give it the old binary to go back";
    outcome.map_err(|error| anyhow!("{error:#}; {next}"))?;
    if !plan.manual.is_empty() {
        let (count, some) = (plan.manual.len(), plan.manual[..plan.manual.len().min(NAMED_MAX)].join(", "));
        say(&format!("machines without --allow-upgrades, to be upgraded by hand: {count} ({some})"))?;
    }
    say("done; when you will not go back, run `quorate upgrade --finish`")
}

async fn save_snapshot(flags: &Upgrade, members: &Members, is_held: bool, env: &Env) -> anyhow::Result<()> {
    let default = || format!("quorate-upgrade-{}.snapshot", env.clock.wall().strftime("%Y%m%dT%H%M%SZ")).into();
    let file: PathBuf = flags.snapshot.clone().unwrap_or_else(default);
    if file.exists() {
        ensure!(is_held, "--snapshot: {} exists, and no upgrade is under way; name another file", file.display());
        return say(&format!("an upgrade is under way, so the snapshot {} is kept", file.display()));
    }
    command::snapshot::save_to(&file, members.any().kube()).await?;
    say(&format!("snapshot saved to {}", file.display()))
}

async fn replace_all(flags: &Upgrade, members: &Members, plan: &Plan, order: &Order) -> anyhow::Result<()> {
    nodes::resume(members.any(), flags).await?;
    let mut open = plan.members.clone();
    while !open.is_empty() {
        let status = members.await_healthy(flags.timeout).await?;
        let next = open.iter().position(|(name, _)| Some(name) != status.leader.as_ref()).unwrap_or(0);
        let (name, own_node) = open.remove(next);
        let pause = if status.members.len() < 3 { "; with fewer than three members, the API pauses" } else { "" };
        say(&format!("upgrading member {name}{pause}"))?;
        let restart = Box::pin(members.replace(&name, order, flags.timeout));
        let outcome = match own_node {
            Some(node) => nodes::while_drained(members.any(), &node, flags, restart).await,
            None => restart.await,
        };
        outcome.with_context(|| format!("member {name}"))?;
        say(&format!("member {name} is upgraded"))?;
    }
    for name in &plan.nodes {
        members.await_healthy(flags.timeout).await?;
        say(&format!("upgrading node {name}"))?;
        Box::pin(nodes::replace(name, members, order, flags)).await.with_context(|| format!("node {name}"))?;
        say(&format!("node {name} is upgraded"))?;
    }
    Ok(())
}

async fn finish(members: &Members) -> anyhow::Result<()> {
    let status = members.await_healthy(Duration::ZERO).await.context("nothing was changed")?;
    let level = |member: &command::status::Member| member.feature_level;
    if let Some(behind) = status.members.iter().find(|own| status.members.iter().any(|other| level(other) > level(own)))
    {
        bail!("member {} still has a binary of feature level {}; upgrade it first", behind.name, level(behind));
    }
    let known = nodes::list(members.any()).await?;
    if let Some((name, _)) = known.iter().find(|(_, node)| node.is_marked()) {
        bail!("the upgrade of node {name} was interrupted; run `quorate upgrade --to` again first");
    }
    let mut binaries = BTreeMap::<String, Vec<&str>>::new();
    for member in status.members.iter().filter(|member| !member.witness) {
        binaries.entry(members.state(&member.name).await?.sha256.unwrap_or_default()).or_default().push(&member.name);
    }
    for (name, sha256) in known.iter().filter_map(|(name, node)| Some((name, node.state.sha256.clone()?))) {
        binaries.entry(sha256).or_default().push(name);
    }
    // Machines of several architectures have different binaries for good.
    for (sha256, names) in binaries.iter().filter(|_| binaries.len() > 1) {
        say(&format!(
            "note: the binaries differ; {sha256:.12} runs on {}",
            names[..names.len().min(NAMED_MAX)].join(", ")
        ))?;
    }
    nodes::forget_workloads(members.any(), &known).await?;
    members.write("release", &[]).await?;
    members.forget_binaries().await?;
    say(&format!("the upgrade is finished; the feature level is {}", members.await_level().await?))
}

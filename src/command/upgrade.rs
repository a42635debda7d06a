//! `quorate upgrade`: a snapshot, then the followers, the leader and the nodes, one at a time.
//!
//! The command keeps no state of its own. Every machine reports the digest of its binary, so a second run goes on where the
//! first one stopped.

mod binary;
mod drain;
mod members;
mod nodes;

use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context, bail, ensure};
use clap::Args;
use quorate_env::Env;

use self::binary::Binary;
use self::members::Members;
use crate::command;
use crate::flags::default_paths;
use crate::run::upgrade::Order;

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
    /// Where the snapshot is saved [default: quorate-before-upgrade-TIME.snapshot].
    #[arg(long, value_name = "FILE", conflicts_with_all = ["hold", "finish"])]
    snapshot: Option<PathBuf>,
    /// How long a machine may take to become healthy, and a node to be drained.
    #[arg(long, value_name = "DURATION", default_value = "5m", value_parser = crate::flags::duration)]
    timeout: Duration,
    /// Also evict pods that have an emptyDir volume, whose data is lost then. Without it they restart on their node.
    #[arg(long, conflicts_with_all = ["hold", "finish"])]
    delete_emptydir_data: bool,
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
                say("the feature level is held; after the upgrade, run `quorate upgrade --finish`")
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
    let known = nodes::list(members.any()).await?;
    let is_known = |name: &&String| status.members.iter().any(|own| own.name == **name) || known.contains_key(*name);
    if let Some(name) = flags.machines.iter().find(|name| !is_known(name)) {
        bail!("--machines: no member or node is called {name:?}; see `quorate status`");
    }
    let mut open_members = Vec::new();
    for member in status.members.iter().filter(|member| flags.concerns(&member.name) && !member.witness) {
        let state = members.state(&member.name).await?;
        if state.sha256.as_ref() != Some(&binary.sha256) {
            ensure!(
                state.is_allowed,
                "member {} was not started with --allow-upgrades; add the flag, upgrade it by hand, or leave it out with --machines",
                member.name
            );
            open_members.push(member.name.clone());
        }
    }
    let open_nodes: Vec<&String> = known
        .iter()
        .filter(|(name, node)| flags.concerns(name) && node.is_open(&binary.sha256))
        .map(|(name, _)| name)
        .collect();
    if !open_members.is_empty() || !open_nodes.is_empty() {
        let file = flags.snapshot.clone().unwrap_or_else(|| {
            format!("quorate-before-upgrade-{}.snapshot", env.clock.wall().strftime("%Y%m%dT%H%M%SZ")).into()
        });
        ensure!(
            !file.exists(),
            "{} exists, and may be from before this upgrade; name another file with --snapshot",
            file.display()
        );
        command::snapshot::save_to(&file, members.any().kube()).await?;
        say(&format!("snapshot saved to {}", file.display()))?;
        members.write("hold", &[]).await?;
        members.distribute(binary).await?;
    }
    let limit_seconds = u32::try_from(flags.timeout.as_secs()).unwrap_or(u32::MAX);
    let order = Order {
        sha256: binary.sha256.clone(),
        attempt: env.random.suffix(8),
        limit_seconds,
        feature_level: status.feature_level,
    };
    let stopped = "the upgrade has stopped; run the same command to go on, or give it the old binary to go back";
    while !open_members.is_empty() {
        let leader = members.await_healthy(flags.timeout).await.context(stopped)?.leader;
        let next = open_members.iter().position(|name| Some(name) != leader.as_ref()).unwrap_or(0);
        let name = open_members.remove(next);
        members.replace(&name, &order, flags.timeout).await.with_context(|| format!("{stopped}: member {name}"))?;
        say(&format!("member {name} is upgraded"))?;
    }
    for name in open_nodes {
        members.await_healthy(flags.timeout).await.context(stopped)?;
        Box::pin(nodes::replace(name, members, &order, flags))
            .await
            .with_context(|| format!("{stopped}: node {name}"))?;
        say(&format!("node {name} is upgraded"))?;
    }
    let witnesses = status.members.iter().filter(|member| member.witness).map(|member| &member.name);
    let is_of_member =
        |name: &String| status.members.iter().any(|member| member.name == *name) && status.members.len() == 1;
    let manual =
        known.iter().filter(|(name, node)| !node.state.is_allowed && !is_of_member(name)).map(|(name, _)| name);
    let manual: Vec<&str> = witnesses.chain(manual).filter(|name| flags.concerns(name)).map(String::as_str).collect();
    if !manual.is_empty() {
        let (count, some) = (manual.len(), manual[..manual.len().min(10)].join(", "));
        say(&format!(
            "not upgraded: {count} witnesses or nodes without --allow-upgrades ({some}); upgrade them by hand"
        ))?;
    }
    say("done; when you will not go back, run `quorate upgrade --finish`")
}

async fn finish(members: &Members) -> anyhow::Result<()> {
    let status = members.await_healthy(Duration::ZERO).await.context("nothing was changed")?;
    let level = |member: &command::status::Member| member.feature_level;
    if let Some(behind) = status.members.iter().find(|own| status.members.iter().any(|other| level(other) > level(own)))
    {
        bail!("member {} still has a binary of feature level {}; upgrade it first", behind.name, level(behind));
    }
    members.write("release", &[]).await?;
    members.forget_binaries().await?;
    say(&format!("the upgrade is finished; the feature level is {}", members.await_level().await?))
}

//! `quorate upgrade`: a snapshot, then the followers, the leader and the nodes, one at a time.
//!
//! The command keeps no state of its own. Every machine reports the digest of its binary, so a second run goes on where the
//! first one stopped.

mod binary;
mod drain;
mod members;
mod nodes;
mod older;
mod plan;

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{Context, anyhow, bail};
use futures::future::BoxFuture;
use quorate_env::Env;

use self::binary::Binary;
use self::members::Members;
use self::plan::Plan;
use super::protocol::{Action, Order};
use crate::status;

/// Machines in one line of the output.
const NAMED_MAX: usize = 10;

#[derive(Debug)]
pub enum Task {
    /// Install the binary from this file or URL.
    Upgrade { to: String, sha256: String },
    /// Only hold the feature level.
    Hold,
    /// End the upgrade, and let the feature level rise.
    Finish,
}

#[derive(Debug)]
pub struct Options {
    /// The members and nodes to upgrade; all if empty.
    pub machines: Vec<String>,
    /// How long a machine may take to become healthy, and a node to be drained.
    pub timeout: Duration,
    pub delete_emptydir_data: bool,
    pub interrupt_jobs: bool,
    pub frontend: Box<dyn Frontend>,
}

/// What a rollout needs from the program that runs it.
pub trait Frontend: std::fmt::Debug + Send + Sync {
    /// Shows one line of progress.
    fn say(&self, line: &str);

    /// Called before the first machine changes. With `is_resumed`, an earlier run may have saved the snapshot already.
    fn save_snapshot<'a>(&'a self, client: &'a kube::Client, is_resumed: bool) -> BoxFuture<'a, anyhow::Result<()>>;

    /// Resolves when the user asks to stop.
    fn interrupted(&self) -> BoxFuture<'_, anyhow::Result<()>>;
}

/// `config` must have an administrator's credentials.
pub fn run(task: Task, options: Options, config: kube::Config, env: Env) -> BoxFuture<'static, anyhow::Result<()>> {
    Box::pin(async move {
        let members = Members::connect(config, &env).await?;
        match task {
            Task::Upgrade { to, sha256 } => {
                let binary = Binary::open(&to, &sha256, &env).await?;
                Box::pin(upgrade(&options, &members, &binary, &env)).await
            }
            Task::Hold => hold(&options, &members, &env).await,
            Task::Finish => finish(&options, &members).await,
        }
    })
}

async fn hold(options: &Options, members: &Members, env: &Env) -> anyhow::Result<()> {
    members.write(&Action::Hold).await?;

    let level = status::ask_member(members.any().kube(), &env.clock).await?.feature_level;
    options
        .frontend
        .say(&format!("the feature level is held at {level}; after the upgrade, run `quorate upgrade --finish`"));
    Ok(())
}

impl Options {
    fn concerns(&self, name: &str) -> bool {
        self.machines.is_empty() || self.machines.iter().any(|own| own == name)
    }
}

async fn upgrade(options: &Options, members: &Members, binary: &Binary, env: &Env) -> anyhow::Result<()> {
    let status = members.await_healthy(Duration::ZERO).await.context("nothing was changed")?;
    older::expect_none(&status, &nodes::list(members.any()).await?).context("nothing was changed")?;
    let plan = Plan::of(options, members, &status, &binary.sha256).await?;
    let order = Order {
        sha256: binary.sha256.clone(),
        attempt: env.random.suffix(8),
        limit_seconds: u32::try_from(options.timeout.as_secs()).unwrap_or(u32::MAX),
        feature_level: status.feature_level,
        only_checks: false,
    };
    if !plan.members.is_empty() || !plan.nodes.is_empty() {
        members.distribute(binary).await?;
        for member in &plan.members {
            members.check(&member.name, &order).await.map_err(|error| anyhow!("{error:#}; nothing was changed"))?;
        }
        options.frontend.save_snapshot(members.any().kube(), plan.is_held).await?;
        members.write(&Action::Hold).await?;
    }
    let outcome = tokio::select! {
        outcome = Box::pin(replace_all(options, members, &plan, &order)) => outcome,
        signal = options.frontend.interrupted() => {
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
        options.frontend.say(&format!("machines without --allow-upgrades, to be upgraded by hand: {count} ({some})"));
    }
    options.frontend.say("done; when you will not go back, run `quorate upgrade --finish`");
    Ok(())
}

async fn replace_all(options: &Options, members: &Members, plan: &Plan, order: &Order) -> anyhow::Result<()> {
    nodes::resume(members.any(), options).await?;
    let mut open = plan.members.clone();
    while !open.is_empty() {
        let status = members.await_healthy(options.timeout).await?;
        let next = open.iter().position(|member| Some(&member.name) != status.leader.as_ref()).unwrap_or(0);
        let plan::Member { name, node_to_drain } = open.remove(next);
        let pause = if status.members.len() < 3 { "; with fewer than three members, the API pauses" } else { "" };
        options.frontend.say(&format!("upgrading member {name}{pause}"));
        let restart = Box::pin(members.replace(&name, order, options.timeout));
        let outcome = match node_to_drain {
            Some(node) => nodes::while_drained(members.any(), &node, options, restart).await,
            None => restart.await,
        };
        outcome.with_context(|| format!("member {name}"))?;
        options.frontend.say(&format!("member {name} is upgraded"));
    }
    for name in &plan.nodes {
        members.await_healthy(options.timeout).await?;
        options.frontend.say(&format!("upgrading node {name}"));
        Box::pin(nodes::replace(name, members, order, options)).await.with_context(|| format!("node {name}"))?;
        options.frontend.say(&format!("node {name} is upgraded"));
    }
    Ok(())
}

async fn finish(options: &Options, members: &Members) -> anyhow::Result<()> {
    let status = members.await_healthy(Duration::ZERO).await.context("nothing was changed")?;
    let level = |member: &status::Member| member.feature_level;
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
    for (name, sha256) in known.iter().filter_map(|(name, node)| Some((name, node.annotations.state.sha256.clone()?))) {
        binaries.entry(sha256).or_default().push(name);
    }
    // Machines of several architectures have different binaries for good.
    for (sha256, names) in binaries.iter().filter(|_| binaries.len() > 1) {
        options.frontend.say(&format!(
            "note: the binaries differ; {sha256:.12} runs on {}",
            names[..names.len().min(NAMED_MAX)].join(", ")
        ));
    }
    nodes::forget_workloads(members.any(), &known).await?;
    members.write(&Action::Release).await?;
    members.forget_binaries().await?;
    options.frontend.say(&format!("the upgrade is finished; the feature level is {}", members.await_level().await?));
    Ok(())
}

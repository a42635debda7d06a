//! `quorate restore`: a namespace or one object, back as it was, in the running cluster.

use std::io::IsTerminal;
use std::path::PathBuf;

use anyhow::{Context, bail, ensure};
use clap::Args;
use jiff::Timestamp;
use quorate_env::Env;
use quorate_operations::undo::kinds::Kinds;
use quorate_operations::undo::past::Subject;
use quorate_operations::undo::{apply, facts, plan};
use quorate_reflector::client::Client;
use quorate_terminal::answer::diagnostic;
use quorate_terminal::escape;

use super::history::stash;
use crate::flags::commands::{self, Output};
use crate::{command, flags};

#[derive(Debug, Args)]
pub(crate) struct Restore {
    /// One object, such as deployment/web [default: the namespace and all that was in it].
    #[arg(value_name = "KIND/NAME")]
    object: Option<String>,
    /// The namespace [default for one object: that of the kubeconfig's context].
    #[arg(long, short, required_unless_present = "object")]
    namespace: Option<String>,
    /// The moment to go back to: 2026-01-02T15:04:05Z, or a duration before now such as 10m.
    #[arg(long, value_name = "TIME")]
    to_time: String,
    /// Create what was deleted, and change nothing that exists.
    #[arg(long)]
    only_deleted: bool,
    /// Restore claims and their workloads even if their data cannot come back.
    #[arg(long)]
    allow_empty_volumes: bool,
    /// Restore workloads even if a NetworkPolicy, LimitRange or quota for their pods cannot come back.
    #[arg(long)]
    allow_missing_policies: bool,
    /// Bring volumes from the trash into a namespace that was created again under the same name.
    #[arg(long)]
    allow_newer_namespace: bool,
    /// Create custom resources without their status; their operators may repeat work.
    #[arg(long)]
    without_status: bool,
    /// Do not ask for confirmation.
    #[arg(long)]
    yes: bool,
    /// Only show the plan.
    #[arg(long, conflicts_with = "yes")]
    dry_run: bool,
    /// The cluster [default: $KUBECONFIG, else DATA-DIR/kubeconfig, else ~/.kube/config;
    /// a command that writes uses kubectl's cluster, or refuses].
    #[arg(long, value_name = "FILE")]
    kubeconfig: Option<PathBuf>,
}

fn moment(text: &str, now: Timestamp) -> anyhow::Result<Timestamp> {
    let ago = || now.checked_sub(flags::duration(text).ok()?).ok();
    let found = text.parse().ok().or_else(ago);
    found.with_context(|| {
        format!("--to-time {text:?}: expected a time with its zone, such as 2026-01-02T15:04:05Z, or 10m")
    })
}

pub(crate) fn run(flags: &Restore) -> anyhow::Result<()> {
    let env = Env::real();
    let time = moment(&flags.to_time, env.clock.wall())?;
    command::block_on(async {
        let connection = commands::Client { kubeconfig: flags.kubeconfig.clone(), output: Output::Text };
        let kube = command::token::connect(&connection).await?;
        let namespace = flags.namespace.clone().unwrap_or_else(|| kube.default_namespace().to_owned());
        let client = Client::new(kube, env).repeating();
        let kinds = Kinds::discover(&client).await?;

        let subject = Subject::parse(flags.object.as_deref(), &namespace, &kinds)?;
        let options = plan::Options {
            only_deleted: flags.only_deleted,
            allow_empty_volumes: flags.allow_empty_volumes,
            allow_missing_policies: flags.allow_missing_policies,
            allow_newer_namespace: flags.allow_newer_namespace,
            without_status: flags.without_status,
        };
        let facts = facts::read(&client, &client, &kinds, &subject, time, stash(client.env())).await?;
        let plan = plan::plan(&facts, options, client.env().clock.wall())?;
        drop(facts);

        let what = flags.object.clone().unwrap_or_else(|| format!("namespace {namespace}"));
        command::print(&format!("{what} as of {time}\n\n{plan}"))?;

        let held = plan.held();
        if flags.dry_run || !plan.has_changes() {
            command::print("nothing was changed\n")?;
        } else {
            if !flags.yes {
                confirm()?;
            }
            report(&apply::run(&client, plan, &|line| diagnostic(&escape::line(line))).await, time)?;
        }
        ensure!(
            held == 0 || flags.dry_run,
            "objects held back: {held}; the plan says why. To go on, use --to-time {time}"
        );
        Ok(())
    })
}

pub(super) fn confirm() -> anyhow::Result<()> {
    ensure!(std::io::stdin().is_terminal(), "nothing was changed: there is no terminal to ask at; pass --yes");
    command::print("Continue? [y/N] ")?;
    let mut answer = String::new();
    std::io::stdin().read_line(&mut answer)?;
    ensure!(matches!(answer.trim().to_lowercase().as_str(), "y" | "yes"), "nothing was changed");
    Ok(())
}

fn report(outcome: &apply::Outcome, time: Timestamp) -> anyhow::Result<()> {
    for line in outcome.notes.iter().chain(&outcome.failures) {
        command::print(&format!("{}\n", escape::line(line)))?;
    }
    command::print(&format!("objects restored: {}\n", outcome.restored))?;
    if !outcome.failures.is_empty() {
        bail!(
            "steps that failed: {}; remove the causes above, and restore again with --to-time {time}",
            outcome.failures.len()
        );
    }
    Ok(())
}

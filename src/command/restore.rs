//! `quorate restore`: a namespace or one object, back as it was, in the running cluster.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::io::IsTerminal;
use std::path::PathBuf;

use anyhow::{Context, bail, ensure};
use clap::Args;
use jiff::Timestamp;
use quorate_env::Env;
use quorate_operations::undo::kinds::Kinds;
use quorate_operations::undo::plan::{self, Action, Plan};
use quorate_operations::undo::{apply, live, past};
use quorate_reflector::client::Client;
use quorate_terminal::escape;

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
    /// Do not ask for confirmation.
    #[arg(long)]
    yes: bool,
    /// Only show the plan.
    #[arg(long, conflicts_with = "yes")]
    dry_run: bool,
    /// The cluster [default: $KUBECONFIG, else DATA-DIR/kubeconfig].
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
        let (kube, _ca_hash) = command::token::connect(&connection).await?;
        let namespace = flags.namespace.clone().unwrap_or_else(|| kube.default_namespace().to_owned());
        let client = Client::new(kube, env).repeating();
        let kinds = Kinds::discover(&client).await?;
        let past = past::ask(&client, past::about(flags.object.as_deref(), &namespace, &kinds)?, "at", time).await?;
        let what = flags.object.clone().unwrap_or_else(|| format!("namespace {namespace}"));
        let rights = if past.complete { "" } else { ", or you may read none of it" };
        ensure!(!past.items.is_empty(), "{what} did not exist at {time}{rights}; `quorate history` shows when it did");
        let (wanted, live) = live::read(&client, &kinds, past.items).await?;
        let plan = plan::plan(&wanted, &live)?;
        let hint = if past.complete { "" } else { "kinds that you may not list are left out\n" };
        command::print(&format!("{what} as of {time}\n{hint}\n{}", render(&plan)?))?;
        if flags.dry_run || !plan.has_changes() {
            return Ok(command::print("nothing was changed\n")?);
        }
        if !flags.yes {
            confirm()?;
        }
        report(&apply::run(&client, plan).await)
    })
}

fn render(plan: &Plan) -> anyhow::Result<String> {
    let (mut text, mut notes, mut left) = (String::new(), String::new(), BTreeMap::<_, BTreeMap<_, usize>>::new());
    for step in &plan.steps {
        match &step.action {
            Action::Create => writeln!(text, "create {}", step.wanted)?,
            Action::Update(lines) => writeln!(text, "update {}\n    {}", step.wanted, lines.join("\n    "))?,
            Action::Keep => *left.entry("they exist").or_default().entry(&step.wanted.resource.kind).or_default() += 1,
            Action::Skip(why) => *left.entry(*why).or_default().entry(&step.wanted.resource.kind).or_default() += 1,
        }
        for note in &step.notes {
            writeln!(notes, "{}: {}", step.wanted, escape::line(note))?;
        }
    }
    for (why, kinds) in left {
        let kinds: Vec<String> = kinds.iter().map(|(kind, count)| format!("{count} {kind}")).collect();
        writeln!(text, "left out, since {why}: {}", kinds.join(", "))?;
    }
    Ok(format!("{text}\n{notes}Backups hold objects, never the data in volumes. Newer objects are not deleted.\n"))
}

pub(super) fn confirm() -> anyhow::Result<()> {
    ensure!(std::io::stdin().is_terminal(), "nothing was changed: there is no terminal to ask at; pass --yes");
    command::print("Continue? [y/N] ")?;
    let mut answer = String::new();
    std::io::stdin().read_line(&mut answer)?;
    ensure!(matches!(answer.trim().to_lowercase().as_str(), "y" | "yes"), "nothing was changed");
    Ok(())
}

fn report(outcome: &apply::Outcome) -> anyhow::Result<()> {
    for line in outcome.notes.iter().chain(&outcome.failures) {
        command::print(&format!("{}\n", escape::line(line)))?;
    }
    command::print(&format!("objects restored: {}\n", outcome.restored))?;
    if !outcome.failures.is_empty() {
        bail!(
            "steps that failed: {}; remove the causes above, and restore to the same time again",
            outcome.failures.len()
        );
    }
    Ok(())
}

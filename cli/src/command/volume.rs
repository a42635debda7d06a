//! `quorate volume`: the built-in class's volumes, their trash, and giving them to another node.

use std::path::PathBuf;
use std::time::Duration;

use anyhow::ensure;
use clap::{Args, Subcommand};
use quorate_env::Env;
use quorate_operations::volumes::inventory;
use quorate_operations::volumes::plan::{self, Mode, Options, Origin};
use quorate_operations::volumes::relocate::{self, Relocation};
use quorate_reflector::client::Client;
use quorate_terminal::answer::say;
use quorate_terminal::escape;

use crate::command::restore::confirm;
use crate::flags::commands::{self, Output};
use crate::{command, flags};

#[derive(Debug, Subcommand)]
pub(crate) enum Volume {
    /// List the volumes of the built-in class, and what is in the nodes' trash.
    List(List),
    /// Delete volumes from the trash for good.
    Purge(Purge),
    /// Restore the claims of a lost node from their last backup, on another node; or, after a restore of the store, use their newest directory.
    Recover(Recover),
    /// Move claims to another node without loss; their pods stop for the last backup and the restore.
    Move(Move),
}

#[derive(Debug, Args)]
struct Filter {
    /// Only the claims of this namespace.
    #[arg(long, short)]
    namespace: Option<String>,
    /// Only the volumes on this node.
    #[arg(long)]
    node: Option<String>,
}

#[derive(Debug, Args)]
struct Change {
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

#[derive(Debug, Args)]
pub(crate) struct List {
    #[command(flatten)]
    filter: Filter,
    #[command(flatten)]
    client: commands::Client,
}

#[derive(Debug, Args)]
pub(crate) struct Purge {
    /// The volumes, as `quorate volume list` names them.
    #[arg(value_name = "VOLUME", required_unless_present = "all")]
    volumes: Vec<String>,
    /// Everything in the trash, including the outdated copies that recover and move have left.
    #[arg(long, conflicts_with = "volumes")]
    all: bool,
    #[command(flatten)]
    filter: Filter,
    #[command(flatten)]
    change: Change,
}

#[derive(Debug, Args)]
struct Destination {
    /// The namespace [default for named claims: that of the kubeconfig's context].
    #[arg(long, short)]
    namespace: Option<String>,
    /// The new node [default: a ready one where the pods can run].
    #[arg(long, value_name = "NODE")]
    to: Option<String>,
    /// Take the node of --to although the pods do not seem to fit there, and do not check its restic and disk space first.
    #[arg(long)]
    skip_checks: bool,
    /// How long to wait for a claim's backups, and for its restore.
    #[arg(long, value_name = "DURATION", default_value = "30m", value_parser = flags::duration)]
    timeout: Duration,
    #[command(flatten)]
    change: Change,
}

#[derive(Debug, Args)]
pub(crate) struct Recover {
    /// The claims. They must be superseded, or their Node deleted or tainted node.kubernetes.io/out-of-service.
    #[arg(value_name = "CLAIM", required_unless_present = "all")]
    claims: Vec<String>,
    /// Every such claim.
    #[arg(long, conflicts_with = "claims")]
    all: bool,
    /// Restore a superseded claim from its last backup, although a node may have newer data.
    #[arg(long)]
    from_backup: bool,
    /// Use this node's directory or outdated copy for a superseded claim, although another node may have newer data.
    #[arg(long, value_name = "NODE", conflicts_with_all = ["from_backup", "all", "to"])]
    from_node: Option<String>,
    #[command(flatten)]
    destination: Destination,
}

#[derive(Debug, Args)]
pub(crate) struct Move {
    /// The claims. The other claims of their pods move with them.
    #[arg(value_name = "CLAIM", required = true)]
    claims: Vec<String>,
    /// Also stop pods that have no controller, or that a disruption budget protects.
    #[arg(long)]
    force: bool,
    #[command(flatten)]
    destination: Destination,
}

pub(crate) fn run(command: &Volume) -> anyhow::Result<()> {
    match command {
        Volume::List(flags) => command::block_on(list(flags)),
        Volume::Purge(flags) => command::block_on(purge(flags)),
        Volume::Recover(flags) => {
            let origin = flags.from_node.clone().map(Origin::Node).or(flags.from_backup.then_some(Origin::Backup));
            command::block_on(relocate(Mode::Recover, origin, &flags.claims, &flags.destination))
        }
        Volume::Move(flags) => {
            command::block_on(relocate(Mode::Move { force: flags.force }, None, &flags.claims, &flags.destination))
        }
    }
}

/// Also returns the namespace of the kubeconfig's context.
async fn connect(kubeconfig: Option<PathBuf>) -> anyhow::Result<(Client, String)> {
    let kube = command::token::connect(&commands::Client { kubeconfig, output: Output::Text }).await?;
    let namespace = kube.default_namespace().to_owned();
    Ok((Client::new(kube, Env::real()).repeating(), namespace))
}

impl Change {
    fn is_confirmed(&self, has_changes: bool) -> anyhow::Result<bool> {
        if self.dry_run || !has_changes {
            say("nothing was changed")?;
            return Ok(false);
        }
        if self.yes { Ok(true) } else { confirm().map(|()| true) }
    }
}

async fn list(flags: &List) -> anyhow::Result<()> {
    let (client, _) = connect(flags.client.kubeconfig.clone()).await?;
    let rows = inventory::list(&client, flags.filter.namespace.as_deref(), flags.filter.node.as_deref()).await?;

    match flags.client.output {
        Output::Text => Ok(command::print(&inventory::render(&rows))?),
        Output::Json => Ok(say(serde_json::to_string_pretty(&rows)?)?),
    }
}

async fn purge(flags: &Purge) -> anyhow::Result<()> {
    let (client, _) = connect(flags.change.kubeconfig.clone()).await?;
    let rows = inventory::list(&client, flags.filter.namespace.as_deref(), flags.filter.node.as_deref()).await?;
    let rows = inventory::select_trash(&client, rows, &flags.volumes).await?;

    command::print(&inventory::render(&rows))?;
    if flags.change.is_confirmed(!rows.is_empty())? {
        inventory::purge(&client, &rows).await?;
        say(format!("volumes purged: {}", rows.len()))?;
    }
    Ok(())
}

async fn relocate(mode: Mode, origin: Option<Origin>, claims: &[String], flags: &Destination) -> anyhow::Result<()> {
    let (client, default_namespace) = connect(flags.change.kubeconfig.clone()).await?;
    let namespace = flags.namespace.as_deref().unwrap_or(if claims.is_empty() { "" } else { &default_namespace });
    let claims = claims.iter().map(|claim| format!("{namespace}/{claim}")).collect();
    let cluster = relocate::read(&client, namespace).await?;
    let skips_checks = flags.skip_checks;
    let plan = plan::plan(&cluster, &Options { mode, claims, target: flags.to.clone(), origin, skips_checks })?;

    let now = client.env().clock.wall();
    for line in plan.transfers.iter().flat_map(|transfer| transfer.describe(mode, now)).chain(plan.refusals.clone()) {
        say(escape::line(&line))?;
    }
    for claim in &plan.in_place {
        say(escape::line(&format!("{claim} is on that node already")))?;
    }
    if plan.transfers.is_empty() && plan.refusals.is_empty() && plan.in_place.is_empty() {
        say("no claim is superseded, or on a node that is deleted or tainted node.kubernetes.io/out-of-service")?;
    }

    if flags.change.is_confirmed(!plan.transfers.is_empty())? {
        // A closed output must not end a move half way.
        let progress = |line: &str| drop(say(escape::line(line)));
        Box::pin(
            Relocation { client: &client, mode, timeout: flags.timeout, skips_checks, progress }.run(&plan.transfers),
        )
        .await?;
        say("A former node keeps its outdated copy until you delete it with `quorate volume purge`.")?;
    }
    ensure!(plan.refusals.is_empty(), "claims that cannot be recovered: {}; see above", plan.refusals.len());
    Ok(())
}

//! `quorate reset`: removes what a node has left on this machine.

use std::io::IsTerminal;
use std::path::PathBuf;

use anyhow::{Context, bail, ensure};
use clap::Args;
use quorate_env::Env;
use quorate_node::reset;

use crate::command;
use crate::flags::default_paths;

#[derive(Debug, Args)]
pub(crate) struct Reset {
    /// The data directory of the stopped node [default: /var/lib/quorate as root, else $XDG_DATA_HOME/quorate].
    #[arg(long, value_name = "DIR")]
    data_dir: Option<PathBuf>,
    /// Also delete the data of the node's local persistent volumes.
    #[arg(long)]
    volumes: bool,
    /// Do not ask.
    #[arg(long, short, conflicts_with = "dry_run")]
    yes: bool,
    /// Only say what would be removed.
    #[arg(long)]
    dry_run: bool,
}

pub(crate) fn run(flags: &Reset) -> anyhow::Result<()> {
    let data_dir = default_paths::data_dir(flags.data_dir.as_deref())?;
    let root = data_dir.join("node");
    ensure!(
        root.is_dir(),
        "{} holds no node; name the node's directory with --data-dir. If it was deleted while pods ran, start the \
         node once and stop it, then reset it",
        data_dir.display()
    );
    // `quorate node` keeps its certificates in the first place, `quorate up` in the second.
    let memberships = [&data_dir, &root].map(|folder| folder.join("membership.json"));
    let memberships: Vec<PathBuf> = memberships.into_iter().filter(|path| path.exists()).collect();
    command::block_on(async {
        let reset = reset::Reset::prepare(&root, flags.volumes).await?;
        let mut lines = reset.describe();
        lines.extend(memberships.iter().map(|path| format!("{} (the node's certificates)", path.display())));
        if lines.is_empty() {
            return Ok(command::print("Nothing is left to remove.\n")?);
        }
        command::print(&format!("This removes:\n  {}\n", lines.join("\n  ")))?;
        if let Some(volumes) = reset.kept_volumes() {
            command::print(&format!("The volumes in {} stay; --volumes deletes them.\n", volumes.display()))?;
        }
        if flags.dry_run {
            return Ok(());
        }
        if !flags.yes {
            confirm()?;
        }
        reset.run(&Env::real()).await?;
        for path in &memberships {
            std::fs::remove_file(path).with_context(|| path.display().to_string())?;
        }
        Ok(command::print("Removed. The Node object stays until you delete it with kubectl.\n")?)
    })
}

fn confirm() -> anyhow::Result<()> {
    if !std::io::stdin().is_terminal() {
        bail!("nothing was removed: there is no terminal to ask at; pass --yes");
    }
    command::print("Continue? [y/N] ")?;
    let mut answer = String::new();
    std::io::stdin().read_line(&mut answer)?;
    ensure!(matches!(answer.trim().to_lowercase().as_str(), "y" | "yes"), "nothing was removed");
    Ok(())
}

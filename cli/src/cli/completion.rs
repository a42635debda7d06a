//! `quorate completion SHELL`.

use clap::CommandFactory;
use clap_complete::Shell;

use crate::cli::Cli;

pub(crate) fn run(shell: Shell) -> anyhow::Result<()> {
    let mut script = Vec::new();
    clap_complete::generate(shell, &mut crate::flags::complete(Cli::command()), "quorate", &mut script);
    Ok(crate::command::print(&String::from_utf8(script)?)?)
}

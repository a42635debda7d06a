//! Reads the command line, and keeps a member's flags as text, too, for `/flagz`.

use std::collections::BTreeMap;
use std::ffi::{OsStr, OsString};

use clap::{ArgMatches, FromArgMatches};

use crate::cli::{Cli, Command};

pub(crate) fn parse(arguments: Vec<OsString>) -> Cli {
    let mut command = crate::flags::tilde::in_paths(super::help::command());
    let matches = command.try_get_matches_from_mut(arguments).unwrap_or_else(|error| error.exit());
    let mut cli = Cli::from_arg_matches(&matches).unwrap_or_else(|error| error.exit());
    match &mut cli.command {
        Command::Up(flags) => flags.api.told = told(&command, &matches),
        Command::Server(flags) => flags.api.told = told(&command, &matches),
        _ => {}
    }
    cli
}

/// A member is told its secrets by files, so no value is hidden.
fn told(command: &clap::Command, matches: &ArgMatches) -> BTreeMap<String, String> {
    let Some((name, matches)) = matches.subcommand() else { return BTreeMap::new() };
    let entry = |flag: &clap::Arg| {
        let values = matches.try_get_raw(flag.get_id().as_str()).ok()?.into_iter().flatten();
        let text = values.map(OsStr::to_string_lossy).collect::<Vec<_>>().join(",");
        let is_list = matches!(flag.get_action(), clap::ArgAction::Append);
        Some((flag.get_long()?.to_owned(), if is_list { format!("[{text}]") } else { text }))
    };
    command.find_subcommand(name).into_iter().flat_map(clap::Command::get_arguments).filter_map(entry).collect()
}

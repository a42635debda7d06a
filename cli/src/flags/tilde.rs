//! `~` at the start of a flag's path.

use std::any::TypeId;
use std::path::PathBuf;

use clap::builder::{PathBufValueParser, TypedValueParser};
use quorate_env::home::{self, Home, UnknownHome};

/// Makes every path flag of the command and its subcommands take `~`.
pub(crate) fn in_paths(command: clap::Command) -> clap::Command {
    let with_tilde = |arg: clap::Arg| {
        let is_path = arg.get_value_parser().type_id() == TypeId::of::<PathBuf>();
        if is_path { arg.value_parser(PathBufValueParser::new().try_map(expand)) } else { arg }
    };
    command.mut_args(with_tilde).mut_subcommands(in_paths)
}

pub(crate) fn expand(path: PathBuf) -> Result<PathBuf, UnknownHome> {
    home::expand(&path, Home::Process)
}

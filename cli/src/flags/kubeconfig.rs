//! The cluster that a command talks to: `--kubeconfig`, `KUBECONFIG`, the default files, and `--context`.

use std::path::Path;
use std::sync::OnceLock;

use clap::{Arg, ArgMatches, Command};
use kube::config::Kubeconfig;
use quorate_operations::kubeconfig::search::Files;

use crate::flags::default_paths;

const CONTEXT: &str = "context";
const KUBECONFIG: &str = "kubeconfig";
/// Their `--kubeconfig` is a file to write.
const WRITERS: [&str; 2] = ["up", "server"];
/// They read no kubeconfig unless the flag names one.
const WITHOUT_DEFAULT: [&str; 3] = ["node", "doctor", "balancer"];

/// Like `KUBECONFIG`, it holds for the whole process.
static CHOSEN_CONTEXT: OnceLock<String> = OnceLock::new();

/// Adds `--context` to every command that reads a kubeconfig.
pub(super) fn with_context(command: Command) -> Command {
    let has = |id: &str| command.get_arguments().any(|arg| arg.get_id() == id);
    if !has(KUBECONFIG) || WRITERS.contains(&command.get_name()) {
        return command.mut_subcommands(with_context);
    }

    let help = "The context of the kubeconfig [default: its current one]";
    let mut context = Arg::new(CONTEXT).long(CONTEXT).value_name("NAME").help(help);
    if WITHOUT_DEFAULT.contains(&command.get_name()) {
        context = context.requires(KUBECONFIG);
    }
    if has("endpoints") {
        context = context.conflicts_with("endpoints");
    }

    command.arg(context)
}

pub(crate) fn remember_context(matches: &ArgMatches) {
    if let Ok(Some(name)) = matches.try_get_one::<String>(CONTEXT) {
        CHOSEN_CONTEXT.get_or_init(|| name.clone());
    }
    if let Some((_, inner)) = matches.subcommand() {
        remember_context(inner);
    }
}

pub(crate) fn context() -> Option<&'static str> {
    CHOSEN_CONTEXT.get().map(String::as_str)
}

pub(crate) fn files(flag: Option<&Path>) -> anyhow::Result<Files> {
    Ok(match (flag, std::env::var_os("KUBECONFIG")) {
        (Some(path), _) => Files::one(path),
        (None, Some(list)) if !list.is_empty() => Files::listed(&list),
        (None, _) => Files::by_default(&default_paths::data_dir(None)?, std::env::home_dir().as_deref()),
    })
}

pub(crate) fn load(flag: Option<&Path>) -> anyhow::Result<Kubeconfig> {
    files(flag)?.load(context())
}

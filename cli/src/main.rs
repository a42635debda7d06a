//! The `quorate` binary: flags → configuration → wiring → shutdown. No rule of Kubernetes or raft lives here.
//!
//! Start at [`cli`] (what can be asked for) and [`command`], then [`run::control_plane`] (how a member is put
//! together) and [`run::node_agent`] (how a node is). [`process::shutdown`] holds the order in which things end.
//! Upgrades, undo and the other features for operators are in [`quorate_operations`].
//!
//! # Module order
//! A module imports only from the lines above its own.
//! 1. `client`, `flags`
//! 2. `process`
//! 3. `run`
//! 4. `command`
//! 5. `cli`

mod cli;
mod client;
mod command;
mod flags;
mod process;
mod run;

use std::process::ExitCode;

use quorate_operations::upgrade::trial;

use cli::config_file::{self, Expanded};
use cli::{Command, flagz};
use flags::origins::Origins;
use process::{open_files, replace, stderr};

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> ExitCode {
    stderr::install_panic_hook();
    if command::cni::is_called_as_plugin() {
        return command::cni::run();
    }
    process::huge_pages::allow(false);
    quorate_net::tls::install_provider();
    match std::env::args_os().nth(1) {
        Some(word) if word == quorate_node::fencing::watchdog::ARGUMENT => {
            return quorate_node::fencing::watchdog::main();
        }
        Some(word) if word == quorate_node_network::standby::DNS => {
            return quorate_node_network::dns::standby::main();
        }
        Some(word) if word == quorate_node_network::standby::WIREGUARD => {
            return quorate_node_network::network::wireguard::standby::main();
        }
        Some(word) if word == quorate_backup::scratch::ARGUMENT => return quorate_backup::scratch::main(),
        Some(word) if word == trial::ARGUMENT => return finish(replace::supervise(), &Origins::default()),
        Some(word) if word == quorate_operations::envtest::ARGUMENT => {
            return finish(command::envtest::stand_in(), &Origins::default());
        }
        _ => {}
    }
    let variables =
        std::env::vars_os().filter_map(|(name, value)| Some((name.into_string().ok()?, value.into_string().ok()?)));
    match config_file::expand(std::env::args_os().collect(), variables) {
        Ok(Expanded { arguments, notes, origins }) => {
            let command = flagz::parse(arguments).command;
            if std::env::var_os(trial::ONLY_PARSE).is_some() {
                return ExitCode::SUCCESS;
            }
            let outcome = run(command, &notes);
            finish(outcome.and_then(|()| replace::begin_if_requested()), &origins)
        }
        Err(error) => finish(Err(error.into()), &Origins::default()),
    }
}

fn finish(outcome: anyhow::Result<()>, origins: &Origins) -> ExitCode {
    match outcome {
        Ok(()) => {
            stderr::flush();
            ExitCode::SUCCESS
        }
        Err(error) => stderr::failure(error.as_ref(), &format!("quorate: {}", origins.annotate(&causes(&error)))),
    }
}

/// The error and what caused it, in a row. Some libraries say their cause themselves: that is not said again.
fn causes(error: &anyhow::Error) -> String {
    let mut text = error.to_string();
    for cause in error.chain().skip(1).map(ToString::to_string) {
        if !text.ends_with(&cause) {
            text = text + ": " + &cause;
        }
    }
    // The standard library's words for any file in another encoding, such as UTF-16.
    text.replace("stream did not contain valid UTF-8", "the text is not UTF-8; save the file as UTF-8")
}

/// `notes` are about where flags were found.
fn run(command: Command, notes: &[String]) -> anyhow::Result<()> {
    open_files::raise()?;
    trial::follow_supervisor()?;
    match command {
        Command::Up(flags) => command::up::run(&flags),
        Command::Server(flags) => command::server::run(&flags),
        Command::Store(flags) => command::store::run(&flags, notes),
        Command::Node(flags) => command::node::run(&flags),
        Command::Snapshot(flags) => command::snapshot::run(&flags),
        Command::History(flags) => command::history::run(&flags),
        Command::Volume(command) => command::volume::run(&command),
        Command::Restore(flags) => command::restore::run(&flags),
        Command::Recover(flags) => command::recover::run(&flags),
        Command::Doctor(flags) => command::doctor::run(&flags),
        Command::Reset(flags) => command::reset::run(&flags),
        Command::Status(flags) => command::status::run(&flags),
        Command::SupportBundle(flags) => command::support_bundle::run(&flags),
        Command::PodRanges(task) => command::pod_ranges::run(&task),
        Command::Upgrade(flags) => command::upgrade::run(&flags),
        Command::Member(member) => command::member::run(&member),
        Command::Federation(federation) => command::federation::run(&federation),
        Command::Kubeconfig(flags) => command::kubeconfig::run(&flags),
        Command::Token(token) => command::token::run(&token),
        Command::Pki(pki) => command::pki::run(&pki),
        Command::Console(flags) => command::console::run(&flags),
        Command::Why(flags) => command::why::run(&flags),
        Command::Reschedule(flags) => command::reschedule::run(&flags),
        Command::Install(flags) => command::install::run(&flags),
        Command::Balancer(flags) => command::balancer::run(&flags),
        Command::Envtest(flags) => command::envtest::run(&flags),
        Command::Completion { shell } => cli::completion::run(shell),
        Command::Version => Ok(command::print(&process::version::describe())?),
    }
}

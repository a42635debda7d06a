//! Connects an upgrade's trial to this process's signals and shutdown.

use std::os::unix::process::CommandExt;
use std::sync::{Arc, OnceLock};

use anyhow::Context;
use quorate_env::Clock;
use quorate_operations::upgrade::trial::{self, Supervisor, Trial};
use quorate_operations::upgrade::{Machine, Process, Role};
use tokio::signal::unix::{SignalKind, signal};

use super::{hangup, runtime, shutdown, stderr};
use crate::flags::commands::Common;
use crate::flags::default_paths;

static REQUESTED: OnceLock<Trial> = OnceLock::new();

#[derive(Debug)]
struct ThisProcess;

impl Process for ThisProcess {
    fn restart_for(&self, trial: Trial) {
        if REQUESTED.set(trial).is_ok() {
            shutdown::restart();
        }
    }

    fn is_on_trial(&self) -> bool {
        trial::is_on_trial()
    }

    fn report_healthy(&self) {
        report_healthy();
    }
}

pub(crate) fn machine(flags: &Common, role: Role) -> anyhow::Result<Arc<Machine>> {
    let data_dir = default_paths::data_dir(flags.data_dir.as_deref())?;
    Machine::new(&data_dir, role, trial::installed_path()?, flags.allow_upgrades, Box::new(ThisProcess))
}

pub(crate) fn report_healthy() {
    if trial::is_on_trial() {
        shutdown::notify_service_manager(trial::HEALTHY);
    }
}

/// Makes this process start again after its shutdown, with the same arguments.
pub(crate) fn restart() {
    tracing::info!("restarting; pods keep running");
    shutdown::restart();
}

/// After the shutdown: becomes the supervisor of a trial, or restarts. Returns if neither was requested, or with an error.
pub(crate) fn begin_if_requested() -> anyhow::Result<()> {
    stderr::flush();
    if !shutdown::is_restart() {
        return Ok(());
    }
    if let Some(trial) = REQUESTED.get() {
        return trial::begin(trial);
    }

    let program = trial::installed_path()?;
    let error = std::process::Command::new(&program).args(std::env::args_os().skip(1)).exec();
    Err(error).with_context(|| format!("restarting {}", program.display()))
}

/// The supervisor. Returns only after a signal, or with an error.
pub(crate) fn supervise() -> anyhow::Result<()> {
    let supervisor = Supervisor::start()?;
    let outcome = runtime::block_on(async {
        // The supervisor has the server's process id, so it must survive the same signals.
        hangup::handle()?;
        let _ignored = [signal(SignalKind::user_defined1())?, signal(SignalKind::user_defined2())?];

        supervisor.run(Box::pin(shutdown::requested()), &Clock::real()).await
    });
    let mut next = supervisor.conclude(outcome);

    if shutdown::is_signalled() {
        return Ok(());
    }
    Err(next.exec()).with_context(|| format!("starting {}", next.get_program().display()))
}

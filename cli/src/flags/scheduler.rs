//! `--scheduler-config`: the scheduler's profiles.

use std::path::PathBuf;

use anyhow::{Context, bail};
use clap::Args;
use quorate_api::config_file;
use quorate_scheduler::profile::{self, Profile};

use crate::flags::commands::{ApiFlags, Part, is_without};

#[derive(Debug, Clone, Args)]
pub(crate) struct SchedulerFlags {
    /// A KubeSchedulerConfiguration whose profiles name the schedulers and their scoring.
    #[arg(long, value_name = "FILE")]
    pub scheduler_config: Option<PathBuf>,
}

/// The profiles that a leader with these flags serves; none if it runs no scheduler.
pub(crate) fn profiles(flags: &ApiFlags) -> anyhow::Result<Vec<Profile>> {
    let has_scheduler = !flags.hub && !is_without(&flags.without, Part::Scheduler);
    let Some(path) = &flags.scheduler.scheduler_config else {
        return Ok(has_scheduler.then(Profile::default).into_iter().collect());
    };
    if !has_scheduler {
        bail!("--scheduler-config: --hub and --without scheduler run no scheduler; leave out either");
    }
    let place = || format!("--scheduler-config {}", path.display());
    let read = |text: &str| profile::read(&config_file::document(text)?).map_err(|error| error.to_string());
    config_file::load(&std::fs::read_to_string(path).with_context(place)?, read)
        .map_err(anyhow::Error::msg)
        .with_context(place)
}

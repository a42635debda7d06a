//! `table`: rows from reports that were printed as JSON.

use std::path::PathBuf;

use anyhow::{Context, Result};

use crate::comparison::Comparison;
use crate::goal::Goal;
use crate::report::Report;

#[derive(Debug, clap::Args)]
pub(super) struct Flags {
    /// Reports, one JSON object a line; several of one name are told by their median.
    #[arg(value_name = "FILE")]
    ours: PathBuf,
    /// A peer's reports, under the same names.
    #[arg(long, value_name = "FILE")]
    peer: Option<PathBuf>,
    /// Show the figures that have a goal in this table, and whether they meet it.
    #[arg(long, value_name = "FILE")]
    goals: Option<PathBuf>,
}

pub(super) fn run(flags: &Flags) -> Result<String> {
    let peer = flags.peer.as_ref().map(read).transpose()?;
    let comparison = Comparison::new(read(&flags.ours)?, peer);
    let Some(path) = &flags.goals else { return Ok(comparison.to_string()) };
    let goals = std::fs::read_to_string(path).with_context(|| format!("{}", path.display()))?;
    Ok(comparison.judged(&Goal::read_all(&goals)?))
}

fn read(path: &PathBuf) -> Result<Vec<Report>> {
    let text = std::fs::read_to_string(path).with_context(|| format!("{}", path.display()))?;
    let reports = text.lines().map(serde_json::from_str).collect::<Result<_, _>>();
    reports.with_context(|| format!("{}: not one report a line", path.display()))
}

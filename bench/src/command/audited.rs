//! `audited`: the same creates on a server without audit and on one with it, in short turns, so that both meet the same
//! moods of the machine.

use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Result, bail};

use super::{LoadFlags, ServerFlags, creates};
use crate::load::{count, drive};
use crate::report::Report;

const TURN: Duration = Duration::from_millis(500);
const PREPARED_PER_TURN: usize = 20_000;

#[derive(Debug, clap::Args)]
pub(super) struct Flags {
    #[command(flatten)]
    server: ServerFlags,
    /// The kubeconfig of a server that differs only in that it audits.
    #[arg(long, value_name = "FILE")]
    audited: PathBuf,
    #[command(flatten)]
    load: LoadFlags,
}

pub(super) async fn run(flags: &Flags) -> Result<Report> {
    let audited =
        ServerFlags { kubeconfig: flags.audited.clone(), connections: flags.server.connections, pid: Vec::new() };
    let (pools, clients) = ([flags.server.open().await?, audited.open().await?], flags.load.clients.max(1));
    let mut totals = [(0, Duration::ZERO); 2];
    for side in (0..flags.load.duration).flat_map(|_| [0, 1, 1, 0]) {
        let pool = &pools[side];
        pool.ensure_namespace(creates::NAMESPACE).await?;
        let outcome = drive(pool, creates::sources(pool, clients, PREPARED_PER_TURN / clients)?, TURN).await?;
        if let Some(error) = outcome.first_error {
            bail!(error);
        }
        totals[side] = (totals[side].0 + outcome.latencies.count(), totals[side].1 + outcome.elapsed);
    }
    let [without, with] = totals.map(|(done, time)| count(done) / time.as_secs_f64());
    let mut report = Report::new(format!("audited ConfigMap creates, {clients} clients"));
    report.add("rate without audit", without, "/s");
    report.add("rate", with, "/s");
    report.add("throughput lost", 100.0 * (1.0 - with / without), "%");
    Ok(report)
}

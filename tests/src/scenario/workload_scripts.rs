//! Jobs, CronJobs, metrics and autoscaling, as the scripts in `tests/clients/scripts/workloads` show them.

use std::path::PathBuf;

use anyhow::Result;

use crate::script::{Script, shell};
use quorate_demo::cluster::{Cluster, Runtime};
use quorate_demo::scenario::Scenario;
use quorate_demo::tools::Client;

/// The slow ones run only with the argument `--long`.
pub fn scenarios(runtime: Runtime) -> Vec<(&'static str, Scenario)> {
    let mut all: Vec<(&'static str, Scenario)> = vec![
        ("workloads: job-*.yaml and scheduled-job.yaml", |cluster| play(cluster, "jobs")),
        ("workloads: warnings about what is not acted on", |cluster| play(cluster, "unsupported")),
    ];
    if is_long() {
        all.push(("workloads: scaling on requests per second", |cluster| play(cluster, "custom-metrics")));
    }
    if runtime == Runtime::Containerd {
        all.push(("workloads: hpa.yaml and kubectl top", |cluster| play(cluster, "hpa")));
        all.push(("workloads: a DaemonSet, annotated init containers and a budget", |cluster| {
            play(cluster, "manifests")
        }));
        if is_long() {
            all.push(("workloads: Job policies, and counts while members are killed", |cluster| {
                play(cluster, "job-policies")
            }));
            all.push(("workloads: a chart with a hook, claims, an autoscaler and a policy", |cluster| {
                play(cluster, "chart")
            }));
        }
    }
    all
}

fn is_long() -> bool {
    std::env::args().any(|word| word == "--long")
}

/// The programs that the scripts need beside kubectl. Call it before entering a lab, which has no network to fetch them by.
pub fn programs() -> Result<Vec<PathBuf>> {
    Ok(if is_long() { vec![Client::Helm4.program()?] } else { Vec::new() })
}

fn play(cluster: &mut Cluster, name: &str) -> Result<()> {
    let programs = [programs()?, vec![cluster.kubectl.program.clone()]].concat();
    let folders = programs.iter().filter_map(|program| program.parent()).filter(|folder| folder.is_absolute());
    let folders: Vec<PathBuf> = folders.map(PathBuf::from).collect();
    let directory = cluster.lab.dir.join(format!("workloads-{name}"));
    shell::play(&Script::read(&format!("workloads/{name}"))?, cluster, &folders, &directory)
}

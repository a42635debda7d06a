//! `quorate reschedule`: prints a plan of moves, and with `--apply` runs it.

use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context, ensure};
use clap::{ArgGroup, Args, value_parser};
use quorate_env::Env;
use quorate_scheduler::reschedule::{self, Progress, Request, Schedulers};
use serde_json::{Map, Value, json};

use crate::flags::commands::{Client, Output};
use crate::{command, flags};

#[derive(Debug, Args)]
#[command(group(ArgGroup::new("goal").required(true).multiple(true)))]
pub(crate) struct Reschedule {
    /// Run the plan. Without this nothing is written.
    #[arg(long)]
    apply: bool,
    /// Move pods that break their affinity, taints or spread, or that prefer another node.
    #[arg(long, group = "goal")]
    fit: bool,
    /// Bring each node's requested CPU and memory within so many points of the mean [default: 10].
    #[arg(long, group = "goal", value_name = "PERCENT", num_args = 0..=1, default_missing_value = "10", value_parser = value_parser!(u8).range(1..=100))]
    balance: Option<u8>,
    /// Move the pods off these nodes; --apply also cordons those that it moves pods from.
    #[arg(long, group = "goal", value_name = "NODE", value_delimiter = ',')]
    empty_nodes: Vec<String>,
    /// Make room for these pending pods.
    #[arg(long, group = "goal", value_name = "NAMESPACE/POD", value_delimiter = ',')]
    make_room_for: Vec<String>,
    /// Make room for pods of this shape, as in cpu=4,memory=8Gi.
    #[arg(long, group = "goal", value_name = "RESOURCE=AMOUNT", value_delimiter = ',')]
    defragment: Vec<String>,
    /// How many pods of the shape must fit [default: 1].
    #[arg(long, requires = "defragment", value_name = "N", value_parser = value_parser!(u32).range(1..=100_000))]
    count: Option<u32>,
    /// Move pods that are not ready after so many restarts to another node [default: 5].
    #[arg(long, group = "goal", value_name = "RESTARTS", num_args = 0..=1, default_missing_value = "5", value_parser = value_parser!(u32).range(1..))]
    failing: Option<u32>,
    /// Move only pods of these namespaces [default: all].
    #[arg(long, short, value_delimiter = ',')]
    namespace: Vec<String>,
    /// The limit of moves an hour, counting those of all policies and commands.
    #[arg(long, value_name = "N", default_value_t = 60, value_parser = value_parser!(u32).range(1..))]
    max_moves_per_hour: u32,
    /// How many pods move at once.
    #[arg(long, value_name = "N", default_value_t = 10, value_parser = value_parser!(u8).range(1..=100))]
    wave_size: u8,
    /// How many levels of other pods may move to make way for a move.
    #[arg(long, value_name = "N", default_value_t = 0, value_parser = value_parser!(u8).range(0..=3))]
    cascade_depth: u8,
    /// Spend at most this share of the disruptions that a budget allows.
    #[arg(long, value_name = "PERCENT", value_parser = value_parser!(u8).range(0..=100))]
    budget_percent: Option<u8>,
    /// Move only pods of a lower priority.
    #[arg(long, value_name = "N", allow_negative_numbers = true)]
    below_priority: Option<i32>,
    /// Also move the pods of Jobs.
    #[arg(long)]
    move_jobs: bool,
    /// Also move pods with emptyDir volumes, whose data is lost.
    #[arg(long)]
    delete_emptydir_data: bool,
    /// How long a wave may wait for its budgets or its replacements.
    #[arg(long, value_name = "DURATION", default_value = "5m", value_parser = flags::duration)]
    timeout: Duration,
    /// The names that the built-in scheduler serves. Pods of other schedulers are not moved.
    #[arg(long, value_name = "NAME", value_delimiter = ',', default_value = "default-scheduler")]
    scheduler_names: Vec<String>,
    /// Those of them whose profile packs. Their pods are neither spread by default nor balanced.
    #[arg(long, value_name = "NAME", value_delimiter = ',')]
    packing_schedulers: Vec<String>,
    /// The cluster to ask [default: $KUBECONFIG, else DATA-DIR/kubeconfig, else ~/.kube/config;
    /// a command that writes uses kubectl's cluster, or refuses].
    #[arg(long, value_name = "FILE")]
    kubeconfig: Option<PathBuf>,
}

impl Reschedule {
    /// As the `spec` of a ReschedulePolicy.
    fn spec(&self) -> anyhow::Result<Value> {
        let mut shape = Map::new();
        for pair in &self.defragment {
            let hint = || format!("invalid --defragment {pair:?} (example: cpu=4,memory=8Gi)");
            let (name, amount) = pair.split_once('=').with_context(hint)?;
            ensure!(shape.insert(name.to_owned(), amount.into()).is_none(), "--defragment names {name} twice");
        }
        ensure!((1..=86_400).contains(&self.timeout.as_secs()), "--timeout must be between 1s and 24h");
        Ok(json!({
            "namespaces": self.namespace,
            "goals": {
                "fit": self.fit, "emptyNodes": self.empty_nodes, "makeRoomFor": self.make_room_for,
                "balance": self.balance.map(|percent| json!({"tolerancePercent": percent})),
                "defragment": (!shape.is_empty()).then(|| json!({"shape": shape, "count": self.count.unwrap_or(1)})),
                "failing": self.failing.map(|restarts| json!({"restarts": restarts})),
            },
            "limits": {
                "maxMovesPerHour": self.max_moves_per_hour, "waveSize": self.wave_size, "cascadeDepth": self.cascade_depth,
                "budgetPercent": self.budget_percent, "belowPriority": self.below_priority, "moveJobs": self.move_jobs,
                "deleteEmptyDirData": self.delete_emptydir_data, "timeoutSeconds": self.timeout.as_secs(),
            },
        }))
    }
}

pub(crate) fn run(flags: &Reschedule) -> anyhow::Result<()> {
    let schedulers = Schedulers { names: flags.scheduler_names.clone(), packing: flags.packing_schedulers.clone() };
    let request = Request::from_json(&flags.spec()?, schedulers)?;
    command::block_on(async {
        let cluster = Client { kubeconfig: flags.kubeconfig.clone(), output: Output::Text };
        let client = command::token::connect(&cluster).await?;
        // A closed output must not stop a wave between its evictions.
        let mut printed = Ok(());
        let mut report = |progress: Progress<'_>| {
            if printed.is_ok() {
                printed = command::print(&line(&progress));
            }
        };
        let plan = reschedule::run(client, &request, flags.apply, Env::real(), &mut report).await?;
        printed?;
        ensure!(plan.is_complete(), "the plan does not reach every goal");
        Ok(())
    })
}

fn line(progress: &Progress<'_>) -> String {
    match progress {
        Progress::Cordoned(node) => format!("node {node} cordoned\n"),
        Progress::Planned { plan, reading, planning } => {
            let (reading, planning) = (reading.as_secs_f64(), planning.as_secs_f64());
            format!("{plan}Planned in {planning:.2} s; the cluster was read in {reading:.2} s.\n")
        }
        Progress::Moved { pod, node } => format!("{pod} moved to {node}\n"),
    }
}

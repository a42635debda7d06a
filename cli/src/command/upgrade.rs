//! `quorate upgrade`: runs a rollout from a terminal.

use std::path::PathBuf;
use std::time::Duration;

use anyhow::ensure;
use clap::Args;
use futures::future::BoxFuture;
use quorate_env::{Clock, Env};
use quorate_operations::upgrade::rollout::{self, Frontend, Options, Task};

use crate::command;
use crate::process::shutdown;

#[derive(Debug, Args)]
#[command(group = clap::ArgGroup::new("task").required(true))]
pub(crate) struct Upgrade {
    /// The new binary: a file, or an http or https URL that this machine can reach.
    #[arg(long, value_name = "FILE|URL", group = "task", requires = "sha256")]
    to: Option<String>,
    /// Its SHA-256 digest, as `sha256sum` prints it.
    #[arg(long, value_name = "SUM", requires = "to", conflicts_with_all = ["hold", "finish"])]
    sha256: Option<String>,
    /// Only hold the feature level, for an upgrade by hand.
    #[arg(long, group = "task")]
    hold: bool,
    /// End the upgrade and let the feature level rise. After it, an older binary may refuse the cluster's data.
    #[arg(long, group = "task")]
    finish: bool,
    /// Upgrade only the members and nodes of these names.
    #[arg(long, value_name = "NAME", value_delimiter = ',', conflicts_with_all = ["hold", "finish"])]
    machines: Vec<String>,
    /// Where the snapshot is saved [default: quorate-upgrade-TIME.snapshot].
    #[arg(long, value_name = "FILE", conflicts_with_all = ["hold", "finish"])]
    snapshot: Option<PathBuf>,
    /// How long a machine may take to become healthy, and a node to be drained.
    #[arg(long, value_name = "DURATION", default_value = "5m", value_parser = crate::flags::duration)]
    timeout: Duration,
    /// Also evict pods that have an emptyDir volume, whose data is lost then. Without it they restart on their node.
    #[arg(long, conflicts_with_all = ["hold", "finish"])]
    delete_emptydir_data: bool,
    /// Do not wait for the pods of Jobs and those with restartPolicy Never, which lose their work then.
    #[arg(long, conflicts_with_all = ["hold", "finish"])]
    interrupt_jobs: bool,
    /// The cluster, and an administrator's credentials [default: $KUBECONFIG, else DATA-DIR/kubeconfig, else ~/.kube/config;
    /// a command that writes uses kubectl's cluster, or refuses].
    #[arg(long, value_name = "FILE")]
    kubeconfig: Option<PathBuf>,
}

pub(crate) fn run(flags: &Upgrade) -> anyhow::Result<()> {
    ensure!(flags.timeout >= Duration::from_secs(1), "--timeout must be at least 1s");
    let task = match flags.to.clone().zip(flags.sha256.clone()) {
        Some((to, sha256)) => Task::Upgrade { to, sha256 },
        None if flags.hold => Task::Hold,
        None => Task::Finish,
    };

    command::block_on(async {
        let env = Env::real();
        let config = command::token::configure(flags.kubeconfig.as_deref())?;
        let options = Options {
            machines: flags.machines.clone(),
            timeout: flags.timeout,
            delete_emptydir_data: flags.delete_emptydir_data,
            interrupt_jobs: flags.interrupt_jobs,
            frontend: Box::new(Terminal { snapshot: flags.snapshot.clone(), clock: env.clock.clone() }),
        };
        rollout::run(task, options, config, env).await
    })
}

#[derive(Debug)]
struct Terminal {
    snapshot: Option<PathBuf>,
    clock: Clock,
}

impl Frontend for Terminal {
    /// A closed pipe must not end an upgrade between two of its steps.
    fn say(&self, line: &str) {
        drop(command::print(&format!("{line}\n")));
    }

    fn save_snapshot<'a>(&'a self, client: &'a kube::Client, is_resumed: bool) -> BoxFuture<'a, anyhow::Result<()>> {
        let default = || format!("quorate-upgrade-{}.snapshot", self.clock.wall().strftime("%Y%m%dT%H%M%SZ")).into();
        let file: PathBuf = self.snapshot.clone().unwrap_or_else(default);

        Box::pin(async move {
            let name = file.display();
            if file.exists() {
                ensure!(is_resumed, "--snapshot: {name} exists, and no upgrade is under way; name another file");
                self.say(&format!("an upgrade is under way, so the snapshot {name} is kept"));
            } else {
                let summary = command::snapshot::save_to(&file, client).await?;
                self.say(&format!("snapshot saved to {name}{}", command::snapshot::key_note(&summary)));
            }
            Ok(())
        })
    }

    fn interrupted(&self) -> BoxFuture<'_, anyhow::Result<()>> {
        Box::pin(shutdown::requested())
    }
}

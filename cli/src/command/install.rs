//! `quorate install`: adds the API of an optional feature to a cluster.

use std::path::PathBuf;

use clap::{Args, ValueEnum};
use quorate_env::Env;
use quorate_scheduler::tenancy;

use crate::command;
use crate::flags::commands::{Client, Output};

#[derive(Debug, Args)]
pub(crate) struct Install {
    #[arg(value_enum)]
    feature: Feature,
    /// Print the CustomResourceDefinitions instead of applying them.
    #[arg(long)]
    print: bool,
    /// The cluster to change [default: $KUBECONFIG, else DATA-DIR/kubeconfig, else ~/.kube/config;
    /// a command that writes uses kubectl's cluster, or refuses].
    #[arg(long, value_name = "FILE")]
    kubeconfig: Option<PathBuf>,
}

#[derive(Debug, Clone, Copy, ValueEnum)]
enum Feature {
    /// QuotaPool.
    QuotaPools,
    /// Reservation and ReschedulePolicy.
    Rescheduler,
}

pub(crate) fn run(install: &Install) -> anyhow::Result<()> {
    let feature = match install.feature {
        Feature::QuotaPools => tenancy::Feature::QuotaPools,
        Feature::Rescheduler => tenancy::Feature::Rescheduler,
    };
    if install.print {
        return Ok(command::print(&feature.definitions().join("---\n"))?);
    }
    command::block_on(async {
        let cluster = Client { kubeconfig: install.kubeconfig.clone(), output: Output::Text };
        let client = command::token::connect(&cluster).await?;
        for name in tenancy::install(client, feature, Env::real()).await? {
            command::print(&format!("{name} installed\n"))?;
        }
        Ok(())
    })
}

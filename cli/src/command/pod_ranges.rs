//! `quorate pod-ranges`: the ranges from which nodes get their pods' addresses.

use clap::Subcommand;
use quorate_api::quorate::routes::POD_RANGES_PATH;
use quorate_env::Env;
use quorate_reflector::client::{self, Request, items, text};
use serde_json::Value;

use crate::command;
use crate::flags::commands::{Client, Output};

#[derive(Debug, Subcommand)]
pub(crate) enum PodRanges {
    /// Show each range, and how many nodes it holds and has room for.
    List {
        #[command(flatten)]
        client: Client,
    },
    /// Add a range for further nodes. It cannot be removed.
    Add {
        /// An IPv4 range that nothing on the nodes' networks uses, such as 10.245.0.0/16.
        #[arg(value_name = "CIDR")]
        range: ipnet::Ipv4Net,
        #[command(flatten)]
        client: Client,
    },
}

pub(crate) fn run(task: &PodRanges) -> anyhow::Result<()> {
    let (flags, request) = match task {
        PodRanges::List { client } => (client, Request::get(POD_RANGES_PATH)),
        PodRanges::Add { range, client } => {
            (client, Request::post(POD_RANGES_PATH, &Value::Null).query("cidr", &range.to_string()))
        }
    };
    command::block_on(async {
        let config = command::token::configure(flags.kubeconfig.as_deref())?;
        let answer = client::Client::new(kube::Client::try_from(config)?, Env::real()).request(&request).await;
        let ranges = answer.map_err(|error| match error.code() {
            Some(404) => anyhow::anyhow!("the member runs a release without this command; upgrade it"),
            _ => error.into(),
        })?;
        let mut shown = String::new();
        match flags.output {
            Output::Json => shown = format!("{ranges:#}\n"),
            Output::Text => {
                let row =
                    |own: &Value| [text(own, "/cidr").to_owned(), own["nodes"].to_string(), own["room"].to_string()];
                command::table(
                    &mut shown,
                    ["RANGE", "NODES", "CAPACITY"],
                    items(&ranges, "").iter().map(row).collect(),
                );
            }
        }
        Ok(command::print(&shown)?)
    })
}

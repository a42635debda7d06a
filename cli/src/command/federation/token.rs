//! `quorate federation token`: registers a cluster that will connect by an agent, and prints the agent's token.

use std::time::Duration;

use anyhow::{Context, ensure};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use clap::Args;
use quorate_api::quorate::routes::STATUS_PATH;
use quorate_federation::client::{Client, items, text};
use quorate_federation::cluster::{self, CLUSTERS};
use quorate_federation::token::{self, HubAddress};
use serde_json::json;

use super::join::{self, Description, Hub};
use crate::command;
use crate::flags;

/// The API issues no token for less.
const TTL_MIN: Duration = Duration::from_mins(10);

#[derive(Debug, Args)]
pub(crate) struct Token {
    #[command(flatten)]
    description: Description,
    /// Where the agent reaches the hub; it tries each in turn [default: the kubeconfig's server and the hub's Raft members].
    #[arg(long, value_name = "URL", value_delimiter = ',', value_parser = hub_url)]
    hub_url: Vec<String>,
    /// How long the token stays valid if it is not used; at least 10m.
    #[arg(long, value_name = "DURATION", default_value = "24h", value_parser = flags::duration)]
    ttl: Duration,
    #[command(flatten)]
    hub: Hub,
}

pub(super) fn hub_url(text: &str) -> Result<String, &'static str> {
    let is_valid = text.parse::<http::Uri>().is_ok_and(|url| url.scheme_str() == Some("https"));
    is_valid.then(|| text.trim_end_matches('/').to_owned()).ok_or("expected a URL such as https://hub.example.com:6443")
}

pub(super) fn run(flags: &Token) -> anyhow::Result<()> {
    command::block_on(Box::pin(issue(flags)))
}

async fn issue(flags: &Token) -> anyhow::Result<()> {
    ensure!(flags.ttl >= TTL_MIN, "--ttl must be at least 10m");
    let (name, object) = (&flags.description.name, flags.description.object(json!({"mode": "Agent"}))?);
    let hub = flags.hub.connect().await?;
    let existing = hub.get(&CLUSTERS.path("", name)).await?;
    ensure!(
        existing.is_none_or(|cluster| cluster["spec"]["mode"] == "Agent"),
        "cluster {name} is joined by a kubeconfig; choose another name, or run `quorate federation leave {name}` first"
    );
    let address = address(flags, &hub).await?;
    let (cluster, _) = join::write(&hub, name, &object).await?;
    let token = token::Token::issue(&hub, &cluster, address, flags.ttl).await?;
    Ok(command::print(&format!("{}\n", token.encode()))?)
}

async fn address(flags: &Token, hub: &Client) -> anyhow::Result<HubAddress> {
    let config = flags::kubeconfig::select(flags.hub.kubeconfig.as_deref())?.config()?;
    let mut urls = flags.hub_url.clone();
    if urls.is_empty() {
        let own = hub_url(&config.cluster_url.to_string()).map_err(anyhow::Error::msg).context("the hub's server")?;
        let status = hub.get(STATUS_PATH).await?.unwrap_or_default();
        let addresses = items(&status, "/members").iter().map(|member| text(member, "/apiAddress"));
        let members = addresses.filter(|address| !address.is_empty()).map(|address| format!("https://{address}"));
        urls.extend(members.filter(|url| *url != own));
        urls.insert(0, own);
    }
    let authorities = command::token::trusted_cas(flags.hub.kubeconfig.as_deref())?;
    let authorities = authorities.iter().map(|der| STANDARD.encode(der)).collect();
    Ok(HubAddress { urls, authorities, server_name: config.tls_server_name, id: cluster::read_identity(hub).await? })
}

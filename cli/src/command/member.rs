//! `quorate member`: who the members of the control plane are, shown and changed.

mod token;

use std::net::SocketAddr;

use anyhow::{Context, bail};
use quorate_api::quorate::members::Change;
use quorate_api::quorate::routes::MEMBERS_PATH;
use quorate_env::{Clock, Env};
use quorate_operations::status::{self, Member, Status};
use serde_json::{Value, json};

use crate::command::{self};
use crate::flags;
use crate::flags::commands::{Client, Member as Words, Output};

pub(crate) fn run(words: &Words) -> anyhow::Result<()> {
    command::block_on(async {
        let text = match words {
            Words::List { client } => {
                let api = command::token::connect(client).await?;
                let status = status::ask_member(&api, &Clock::real()).await?;
                match client.output {
                    Output::Json => serde_json::to_string_pretty(&status.members)? + "\n",
                    Output::Text => status::members(&status),
                }
            }
            Words::Add { client, name, peer, learner } => add(client, name, peer, *learner).await?,
            Words::Token { kubeconfig } => {
                token::create(&Client { kubeconfig: kubeconfig.clone(), output: Output::Text }, &Env::real()).await?
            }
            Words::Join(flags) => token::join(flags, &Env::real()).await?,
            Words::Promote { client, name } => {
                change(client, &json!(Change::Promote { name: name.clone() })).await?;
                format!("member {name} is now a voting member\n")
            }
            Words::Update { client, name, peer } => {
                let address = flags::address("--peer", peer)?;
                change(client, &json!(Change::Update { name: name.clone(), address: address.clone() })).await?;
                format!("member {name} now has the peer address {address}\n")
            }
            Words::Remove { client, name, force } => {
                change(client, &json!(Change::Remove { name: name.clone(), force: *force })).await?;
                format!("member {name} is removed; if it is running, it exits by itself\n")
            }
            Words::Replace { client, name, with: Some(by) } => {
                change(client, &json!(Change::Replace { name: name.clone(), by: by.clone() })).await?;
                format!("member {by} has replaced {name}\n")
            }
            Words::Replace { client, name, with: None } => renew(client, name).await?,
        };
        Ok(command::print(&text)?)
    })
}

/// What the members are after the change.
async fn change(client: &Client, change: &Value) -> anyhow::Result<Status> {
    let api = command::token::connect(client).await?;
    let request = http::Request::post(MEMBERS_PATH).header(http::header::CONTENT_TYPE, "application/json");
    api.request(request.body(serde_json::to_vec(change)?)?).await.map_err(command::said)
}

async fn add(client: &Client, name: &str, peer: &str, learner: bool) -> anyhow::Result<String> {
    flags::name("NAME", name)?;
    let address = flags::address("--peer", peer)?;
    let add = json!(Change::Add { name: name.to_owned(), address: address.clone(), learner });
    let status = change(client, &add).await?;
    Ok(format!("member {name} is added; {}", how_to_start(name, &address, &status.members)))
}

/// A member whose directory is lost has forgotten what it acknowledged, so it can only return as a new one.
async fn renew(client: &Client, name: &str) -> anyhow::Result<String> {
    let api = command::token::connect(client).await?;
    let status = status::ask_member(&api, &Clock::real()).await?;
    let known = status.members.iter().find(|member| member.name == name);
    let known = known.with_context(|| format!("there is no member {name:?}"))?;
    if known.alive {
        bail!("member {name} runs; stop it first, or name the learner that is to take its place with --with");
    }
    let address = known.peer_address.clone();
    change(client, &json!({"action": "remove", "name": name})).await?;
    let added = change(client, &json!({"action": "add", "name": name, "address": address})).await;
    let status = added.with_context(|| {
        format!("member {name} is removed, but not added again; run `quorate member add {name} --peer {address}`")
    })?;
    let start = how_to_start(name, &address, &status.members);
    Ok(format!("member {name} is awaited with an empty data directory (keep its pki directory); {start}"))
}

fn how_to_start(name: &str, address: &str, members: &[Member]) -> String {
    // Whoever listens needs an address, and a name may be another machine's by the time it is looked up.
    let port = address.rsplit_once(':').map_or(address, |(_host, port)| port);
    let any = if members.iter().any(|member| member.peer_address.starts_with('[')) { "[::]" } else { "0.0.0.0" };
    let listen = if address.parse::<SocketAddr>().is_ok() { address.to_owned() } else { format!("{any}:{port}") };
    let all: Vec<String> = members.iter().map(|member| format!("{}={}", member.name, member.peer_address)).collect();
    format!(
        "give its machine a copy of the cluster's pki directory, and start it there with the flags and files of the others and\n  \
         quorate server --name {name} --listen-peer {listen} --join --initial-members {}\n",
        all.join(",")
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn who_adds_a_member_is_told_how_to_start_it() {
        let member = |name: &str, peer: &str| Member {
            name: name.to_owned(),
            peer_address: peer.to_owned(),
            ..Member::default()
        };
        let members = [member("a", "10.0.0.1:2380"), member("d", "10.0.0.4:2380")];
        assert_eq!(
            how_to_start("d", "10.0.0.4:2380", &members).lines().last().unwrap(),
            "  quorate server --name d --listen-peer 10.0.0.4:2380 --join --initial-members a=10.0.0.1:2380,d=10.0.0.4:2380"
        );
        let by_name = how_to_start("d", "d.example.com:2380", &[member("d", "d.example.com:2380")]);
        assert!(by_name.contains("--listen-peer 0.0.0.0:2380 "), "{by_name}");
    }
}

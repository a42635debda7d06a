//! Hands leadership to another member. Only the leader takes that request, so it goes to the leader's own address.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use quorate_api::quorate::members::Change;
use quorate_api::quorate::routes::{MEMBERS_PATH, STATUS_PATH};
use quorate_lab::await_until::await_until;
use quorate_reflector::client::{Request, items, text};
use serde_json::{Value, json};

use super::Injection;
use crate::api::Api;
use crate::plan::choose;
use crate::spec::target::Target;
use crate::world::World;

const TRANSFER_DEADLINE: Duration = Duration::from_secs(15);

pub(crate) struct Transfer {
    leader: String,
    leader_api: Api,
    /// The members that the target can be; never the leader.
    pub(crate) candidates: Vec<String>,
}

/// Changes nothing.
pub(crate) fn prepare(world: &World<'_>, target: &Target) -> Result<Transfer> {
    let status = world.apis[0].retry(&Request::get(STATUS_PATH));
    let status = status.context("moveLeader needs a Quorate cluster, and an administrator's kubeconfig")?;
    let (leader, members) = (text(&status, "/leader").to_owned(), items(&status, "/members"));
    let can_lead = |member: &&Value| member["alive"] == true && member["role"] == "voter" && member["witness"] != true;
    let mut candidates: Vec<String> = members.iter().filter(can_lead).map(|at| text(at, "/name").to_owned()).collect();
    ensure!(candidates.len() > 1, "no other member can lead; see `quorate status`");
    if let Target::Member(Some(name)) = target {
        ensure!(candidates.contains(name), "no member {name:?} can lead; use one of: {}", candidates.join(", "));
        candidates = vec![name.clone()];
    }
    candidates.retain(|name| *name != leader);
    candidates.sort();
    let own = members.iter().find(|member| member["name"] == leader);
    let address = text(own.context("the cluster has no leader; see `quorate status`")?, "/apiAddress");
    let leader_api = world.apis[0].at(address)?;
    let reached = leader_api.get(STATUS_PATH);
    reached
        .with_context(|| format!("cannot reach the leader at {address}; run this where the members are reachable"))?;
    Ok(Transfer { leader, leader_api, candidates })
}

pub(super) fn transfer(injection: &Injection<'_>) -> Result<String> {
    let world = injection.world;
    let mut transfer = prepare(world, &injection.fault.target)?;
    // Elections are not seeded, so the named member may lead already.
    if transfer.candidates.is_empty() {
        let away = prepare(world, &Target::Member(None))?;
        away.to(world, away.candidates.first().context("no other member can lead")?)?;
        transfer = prepare(world, &injection.fault.target)?;
    }
    let name = choose(&transfer.candidates, &injection.random);
    let name = name.with_context(|| format!("{} leads already", transfer.leader))?;
    injection.begin(vec![transfer.leader.clone(), name.clone()]);
    transfer.to(world, name)
}

impl Transfer {
    fn to(&self, world: &World<'_>, name: &str) -> Result<String> {
        let request = Request::post(MEMBERS_PATH, &json!(Change::Transfer { name: name.to_owned() }));
        self.leader_api.json(&request.timeout(TRANSFER_DEADLINE))?;
        await_until(&format!("{name} to lead"), TRANSFER_DEADLINE, || {
            let status = world.apis[0].get(STATUS_PATH)?;
            let evidence = || format!("{name} took over from {} in term {}", self.leader, status["term"]);
            Ok((status["leader"] == name).then(evidence))
        })
    }
}

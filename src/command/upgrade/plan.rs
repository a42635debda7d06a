//! Which machines an upgrade has to change.

use anyhow::{bail, ensure};

use super::members::Members;
use super::{Upgrade, nodes};
use crate::command::status::Status;

#[derive(Default)]
pub(super) struct Plan {
    /// Each with the node in its process, if that must be drained.
    pub(super) members: Vec<(String, Option<String>)>,
    pub(super) nodes: Vec<String>,
    /// Witnesses, and nodes that have not opted in.
    pub(super) manual: Vec<String>,
    pub(super) is_held: bool,
}

impl Plan {
    pub(super) async fn of(flags: &Upgrade, members: &Members, status: &Status, sha256: &str) -> anyhow::Result<Self> {
        let (mut plan, mut known) = (Self::default(), nodes::list(members.any()).await?);
        let is_known =
            |name: &&String| status.members.iter().any(|own| own.name == **name) || known.contains_key(*name);
        if let Some(name) = flags.machines.iter().find(|name| !is_known(name)) {
            bail!("--machines: no member or node is called {name:?}; see `quorate status`");
        }
        for member in status.members.iter().filter(|member| flags.concerns(&member.name)) {
            let name = member.name.clone();
            if member.witness {
                plan.manual.push(name);
                continue;
            }
            let state = members.state(&name).await?;
            plan.is_held |= state.is_held;
            known.retain(|node, _| Some(node) != state.own_node.as_ref());
            if state.sha256.as_deref() != Some(sha256) {
                let next = "add the flag, upgrade it by hand, or leave it out with --machines";
                ensure!(state.is_allowed, "member {name} was not started with --allow-upgrades; {next}");
                plan.members.push((name, state.own_node.filter(|_| !state.keeps_pods)));
            }
        }
        if let Some(member) = status.members.iter().find(|member| !member.witness && !flags.concerns(&member.name)) {
            plan.is_held |= members.state(&member.name).await?.is_held;
        }
        for (name, node) in known.into_iter().filter(|(name, _)| flags.concerns(name)) {
            if !node.state.is_allowed {
                plan.manual.push(name);
            } else if node.is_open(sha256) {
                plan.nodes.push(name);
            }
        }
        if let Some(name) = plan.manual.first().filter(|_| !flags.machines.is_empty()) {
            bail!("--machines: {name} was not started with --allow-upgrades; add the flag, or upgrade it by hand");
        }
        Ok(plan)
    }
}

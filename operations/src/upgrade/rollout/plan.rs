//! Which machines an upgrade has to change.

use anyhow::{bail, ensure};

use super::members::Members;
use super::{Options, nodes};
use crate::status::Status;

#[derive(Clone)]
pub(super) struct Member {
    pub(super) name: String,
    /// The node in its process, if a restart stops that node's pods.
    pub(super) node_to_drain: Option<String>,
}

#[derive(Default)]
pub(super) struct Plan {
    pub(super) members: Vec<Member>,
    pub(super) nodes: Vec<String>,
    /// Witnesses, and nodes that have not opted in.
    pub(super) manual: Vec<String>,
    pub(super) is_held: bool,
}

impl Plan {
    pub(super) async fn of(
        options: &Options,
        members: &Members,
        status: &Status,
        sha256: &str,
    ) -> anyhow::Result<Self> {
        let (mut plan, mut known) = (Self::default(), nodes::list(members.any()).await?);
        let is_known =
            |name: &&String| status.members.iter().any(|own| own.name == **name) || known.contains_key(*name);
        if let Some(name) = options.machines.iter().find(|name| !is_known(name)) {
            bail!("--machines: no member or node is called {name:?}; see `quorate status`");
        }
        for member in status.members.iter().filter(|member| options.concerns(&member.name)) {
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
                plan.members.push(Member { name, node_to_drain: state.own_node.filter(|_| !state.keeps_pods) });
            }
        }
        if let Some(member) = status.members.iter().find(|member| !member.witness && !options.concerns(&member.name)) {
            plan.is_held |= members.state(&member.name).await?.is_held;
        }
        for (name, node) in known.into_iter().filter(|(name, _)| options.concerns(name)) {
            if !node.annotations.state.is_allowed {
                plan.manual.push(name);
            } else if node.is_open(sha256) {
                plan.nodes.push(name);
            }
        }
        if let Some(name) = plan.manual.first().filter(|_| !options.machines.is_empty()) {
            bail!("--machines: {name} was not started with --allow-upgrades; add the flag, or upgrade it by hand");
        }
        Ok(plan)
    }
}

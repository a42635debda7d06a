//! `quorate status --can-lose`: whether the cluster could lose a member, a node or a zone now.

use std::collections::BTreeSet;
use std::fmt::Write;

use anyhow::bail;
use quorate_api::quorate::member_state::Role;
use quorate_env::Env;
use quorate_operations::backup_age::loss_notes;
use quorate_operations::status::{Member, Status};
use quorate_reflector::client::Client;

use crate::flags::commands::Status as Flags;

/// Lines of each kind that are printed; the rest are counted.
const SHOWN: usize = 10;

/// The text for a yes. A no is an error, so that its exit status stops a reboot tool as a failure to ask does.
pub(super) async fn answer(client: kube::Client, status: &Status, flags: &Flags, env: Env) -> anyhow::Result<String> {
    if let Some(why) = &status.nodes_unknown {
        bail!("cannot tell, because the nodes are not known: {why}");
    }
    let (members, nodes) = resolve(status, &flags.can_lose)?;
    let (mut objections, mut notes) = (Vec::from_iter(quorum_objection(status, &members)), Vec::new());
    let mut backups = Vec::new();
    if !nodes.is_empty() {
        backups = loss_notes(&Client::new(client.clone(), env.clone()), &nodes).await;
        let loss = quorate_scheduler::loss(client, nodes, env).await?;
        objections.extend(loss.objections);
        if flags.allow_downtime {
            notes.extend(loss.outages);
        } else {
            objections.extend(loss.outages.iter().map(|outage| format!("{outage}; --allow-downtime accepts that")));
        }
        notes.extend(loss.notes);
    }
    notes.extend(status.members.iter().filter_map(problem));
    let notes = list("note: ", &notes) + &list("note: ", &backups);
    let what = flags.can_lose.join(" and ");
    if objections.is_empty() {
        return Ok(format!("yes: the cluster can lose {what}{notes}\n"));
    }
    bail!("no: the cluster cannot lose {what}{}{notes}", list("", &objections))
}

fn problem(member: &Member) -> Option<String> {
    member.problem.as_ref().map(|problem| format!("member {} is not ready: {problem}", member.name))
}

fn list(prefix: &str, lines: &[String]) -> String {
    let mut text = String::new();
    let more = (lines.len() > SHOWN).then(|| format!("and {} more", lines.len() - SHOWN));
    for line in lines.iter().take(SHOWN).chain(&more) {
        let _written = write!(text, "\n  - {prefix}{line}");
    }
    text
}

/// The names of the members and of the nodes. A bare name stands for all that have it, as a machine's member and node do.
fn resolve(status: &Status, targets: &[String]) -> anyhow::Result<(BTreeSet<String>, BTreeSet<String>)> {
    let (mut members, mut nodes) = (BTreeSet::new(), BTreeSet::new());
    for target in targets {
        let (kind, name) = target.split_once('/').unwrap_or(("", target));
        let is_meant = |own_kind: &str, own: &str, zone: &str| {
            (own == name && ["", own_kind].contains(&kind))
                || (zone == name && !name.is_empty() && ["", "zone"].contains(&kind))
        };
        let of_members =
            status.members.iter().filter(|own| is_meant("member", &own.name, &own.zone)).map(|own| &own.name);
        let of_nodes =
            status.nodes.iter().flatten().filter(|own| is_meant("node", &own.name, &own.zone)).map(|own| &own.name);
        if of_members.clone().chain(of_nodes.clone()).next().is_none() {
            bail!(
                "--can-lose {target}: no member, node or zone has that name (examples: a, member/a, node/n1, zone/z1)"
            );
        }
        members.extend(of_members.cloned());
        nodes.extend(of_nodes.cloned());
    }
    Ok((members, nodes))
}

fn quorum_objection(status: &Status, lost: &BTreeSet<String>) -> Option<String> {
    let voters: Vec<&Member> = status.members.iter().filter(|member| member.role == Role::Voter).collect();
    let is_well =
        |member: &Member| member.alive && !member.fenced && member.timing.as_ref().is_none_or(|own| own.ready);
    let left: Vec<&&Member> = voters.iter().filter(|member| is_well(member) && !lost.contains(&member.name)).collect();
    if left.len() * 2 <= voters.len() {
        return Some(format!("{} of {} voting members would be left, which is no quorum", left.len(), voters.len()));
    }

    let is_cut = |from: &Member, to: &Member| from.unreachable.contains(&to.name);
    let followers =
        |leader: &Member| left.iter().filter(|other| !is_cut(leader, other) && !is_cut(other, leader)).count();
    if left.iter().all(|leader| followers(leader) * 2 <= voters.len()) {
        let pairs = left.iter().flat_map(|from| left.iter().map(move |to| (from, to)));
        let cuts = pairs.filter(|(from, to)| is_cut(from, to));
        let cuts: Vec<String> = cuts.map(|(from, to)| format!("from {} to {}", from.name, to.name)).collect();
        return Some(format!("no connected quorum would be left: connections {} fail", cuts.join(" and ")));
    }

    left.iter().all(|member| member.witness).then(|| "only witnesses would be left, and they serve no API".to_owned())
}

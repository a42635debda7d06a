//! Decides which volumes `recover` and `move` give to which node. It is pure.
//!
//! A pod runs on one node, so volumes that share a pod go together, whether or not the user has named them all.

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Context, bail, ensure};
use jiff::Timestamp;
use quorate_api::placement::{Taint, Toleration, chooses_node};
use quorate_api::quorate::volumes::annotations;
use quorate_api::quorate::volumes::volume::{self, Fill, MOVING_UNTIL};
use quorate_reflector::client::{items, text};
use quorate_restic::record::Record;
use serde::Deserialize;
use serde_json::Value;

use super::{awaits_restore, claim_of, is_lost, is_supported_by, name, owner, uses};

/// In one error message.
const OBJECTIONS_MAX: usize = 6;
const FAILED_TRIAL: &str = ", and THAT BACKUP FAILED ITS TRIAL RESTORE: bring the node back instead if you can";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mode {
    /// From the last backup, because the node is lost.
    Recover,
    /// Through a backup that is made while the pods are stopped. `force` stops pods that nothing replaces, or that a
    /// disruption budget protects.
    Move { force: bool },
}

#[derive(Debug)]
pub struct Options {
    pub mode: Mode,
    /// `NAMESPACE/NAME`. Without any: all claims whose node is lost.
    pub claims: Vec<String>,
    pub target: Option<String>,
}

#[derive(Debug, Default)]
pub struct Cluster {
    pub(super) nodes: Vec<Value>,
    /// The bound built-in volumes of the namespaces in question.
    pub(super) volumes: Vec<Value>,
    pub(super) pods: Vec<Value>,
}

/// Volumes that go to one node together.
#[derive(Debug)]
pub struct Transfer {
    pub(super) volumes: Vec<Value>,
    pub(super) target: Value,
    pods: Vec<Value>,
}

#[derive(Debug, Default)]
pub struct Plan {
    pub transfers: Vec<Transfer>,
    /// Why other claims of lost nodes stay where they are.
    pub refusals: Vec<String>,
}

pub fn plan(cluster: &Cluster, options: &Options) -> anyhow::Result<Plan> {
    let mut chosen = Vec::new();
    for claim in &options.claims {
        let volume = cluster.volumes.iter().find(|volume| claim_of(volume) == *claim);
        chosen.push(volume.with_context(|| {
            format!("claim {claim} has no volume of the built-in class; see `quorate volume list`")
        })?);
    }
    if chosen.is_empty() {
        chosen.extend(
            cluster.volumes.iter().filter(|volume| is_lost(cluster.node_of(volume)) && !cluster.is_ephemeral(volume)),
        );
    }

    let mut plan = Plan::default();
    let mut seen = BTreeSet::new();
    for volume in chosen {
        if seen.contains(name(volume)) {
            continue;
        }
        let group = cluster.group_of(volume);
        seen.extend(group.volumes.iter().copied().map(name));

        match transfer(cluster, options, &group, &plan.transfers).with_context(|| format!("claim {}", claim_of(volume)))
        {
            Ok(transfer) => plan.transfers.push(transfer),
            Err(error) if options.claims.is_empty() => plan.refusals.push(format!("{error:#}")),
            Err(error) => return Err(error),
        }
    }
    Ok(plan)
}

/// Volumes that are connected by pods, and those pods.
struct Group<'a> {
    volumes: Vec<&'a Value>,
    pods: Vec<&'a Value>,
}

impl Cluster {
    fn node(&self, wanted: &str) -> Option<&Value> {
        self.nodes.iter().find(|node| name(node) == wanted)
    }

    fn node_of(&self, volume: &Value) -> Option<&Value> {
        self.node(owner(volume)?)
    }

    fn pending_clone(&self, source: &Value) -> Option<&Value> {
        let is_source = |fill| matches!(fill, Fill::Clone(id) if id.name == name(source));
        self.volumes.iter().find(|volume| Fill::of(&annotations(volume)).is_some_and(is_source))
    }

    fn is_ephemeral(&self, volume: &Value) -> bool {
        let claim = &volume["spec"]["claimRef"];
        self.pods.iter().filter(|pod| pod["metadata"]["namespace"] == claim["namespace"]).any(|pod| {
            let mut ephemeral = items(pod, "/spec/volumes").iter().filter(|own| own["ephemeral"].is_object());
            ephemeral.any(|own| claim["name"] == format!("{}-{}", name(pod), text(own, "/name")))
        })
    }

    fn group_of<'a>(&'a self, first: &'a Value) -> Group<'a> {
        let mut volumes = vec![first];
        loop {
            let pods: Vec<&Value> =
                self.pods.iter().filter(|pod| volumes.iter().any(|volume| uses(pod, volume))).collect();
            let further = self
                .volumes
                .iter()
                .find(|volume| pods.iter().any(|pod| uses(pod, volume)) && !volumes.contains(volume));
            match further {
                Some(volume) => volumes.push(volume),
                None => return Group { volumes, pods },
            }
        }
    }
}

fn transfer(cluster: &Cluster, options: &Options, group: &Group<'_>, planned: &[Transfer]) -> anyhow::Result<Transfer> {
    ensure!(!cluster.is_ephemeral(group.volumes[0]), "it is an ephemeral volume, which is deleted with its pod");

    // A command that was interrupted has left the group on two nodes.
    let is_split = group.volumes.iter().any(|volume| owner(volume) != owner(group.volumes[0]));
    let newest = group.volumes.iter().max_by_key(|volume| volume::generation(&annotations(volume)));
    let begun = newest.and_then(|volume| cluster.node_of(volume)).filter(|node| is_split && !is_lost(Some(node)));

    let is_leaving = |volume: &Value, target: Option<&str>| owner(volume) != target || is_lost(cluster.node_of(volume));
    let fixed = options.target.as_deref().or(begun.map(name));
    let volumes: Vec<Value> =
        group.volumes.iter().copied().filter(|volume| is_leaving(volume, fixed)).cloned().collect();
    ensure!(!volumes.is_empty(), "it is on node {:?} already", fixed.unwrap_or_default());
    for volume in volumes.iter().filter(|volume| !awaits_restore(volume)) {
        check_source(volume, cluster.node_of(volume), options)?;
        if let Some(clone) = cluster.pending_clone(volume).filter(|_| options.mode != Mode::Recover) {
            bail!("claim {} has yet to be copied from it; wait for that, or delete the copy", claim_of(clone));
        }
    }
    if let Some(pod) = group.pods.iter().find(|pod| !has_controller(pod) && options.mode == Mode::Move { force: false })
    {
        bail!("pod {} has no controller that would start it again; delete it, or pass --force", name(pod));
    }

    let target = match fixed {
        Some(wanted) => {
            let node = cluster.node(wanted).with_context(|| format!("node {wanted:?} does not exist"))?;
            // A node that has lost only its disk gets the data back before its taint is removed.
            let is_in_place = volumes.iter().all(|volume| owner(volume) == Some(wanted));
            if let Some(why) = cannot_restore(node).or_else(|| cannot_run(node, group).filter(|_| !is_in_place)) {
                bail!("node {wanted:?} {why}; choose another with --to");
            }
            node
        }
        None => choose_target(cluster, group, planned)?,
    };
    Ok(Transfer { volumes, target: target.clone(), pods: group.pods.iter().copied().cloned().collect() })
}

fn check_source(volume: &Value, node: Option<&Value>, options: &Options) -> anyhow::Result<()> {
    let source = owner(volume).unwrap_or_default();
    if options.mode == Mode::Recover {
        ensure!(
            is_lost(node),
            "its node {source:?} may have newer data than any backup. If the node runs, use `quorate volume move`. If it is \
             lost, delete the Node or run `kubectl taint node {source} node.kubernetes.io/out-of-service=:NoExecute`"
        );
        let record = Record::of(volume);
        ensure!(
            record.last.is_some() || record.upload.is_some(),
            "{} has no backup; bring node {source:?} back, or delete the claim to start empty",
            claim_of(volume)
        );
        return Ok(());
    }

    let node = node.filter(|node| !is_lost(Some(node)));
    let node = node.with_context(|| format!("its node {source:?} is lost; use `quorate volume recover`"))?;
    if let Some(why) = cannot_restore(node) {
        bail!("its node {source:?} {why}, and cannot make the last backup");
    }
    ensure!(
        !annotations(volume).contains_key(MOVING_UNTIL),
        "another move has it; one that was killed expires within a minute"
    );
    Ok(())
}

fn has_controller(pod: &Value) -> bool {
    items(pod, "/metadata/ownerReferences").iter().any(|owner| owner["controller"] == true)
}

pub(super) fn cannot_restore(node: &Value) -> Option<String> {
    if !items(node, "/status/conditions").iter().any(|own| own["type"] == "Ready" && own["status"] == "True") {
        return Some("is not ready".to_owned());
    }
    (!is_supported_by(node)).then(|| "is simulated or needs an upgrade".to_owned())
}

fn cannot_run(node: &Value, group: &Group<'_>) -> Option<String> {
    if is_lost(Some(node)) || node["spec"]["unschedulable"] == true {
        return Some("is cordoned or out of service".to_owned());
    }

    let labels = BTreeMap::<String, String>::deserialize(&node["metadata"]["labels"]).unwrap_or_default();
    group.pods.iter().find_map(|pod| {
        if !chooses_node(pod["spec"].as_object()?, name(node), &labels) {
            return Some(format!("does not match the node selector or affinity of pod {}", name(pod)));
        }
        let tolerations = items(pod, "/spec/tolerations");
        let taint = hard_taints(node)
            .find(|taint| !tolerations.iter().any(|own| Toleration::from_json(own).tolerates(*taint)))?;
        Some(format!("has the taint {}, which pod {} does not tolerate", taint.key, name(pod)))
    })
}

fn hard_taints(node: &Value) -> impl Iterator<Item = Taint<'_>> {
    let taints = items(node, "/spec/taints").iter().filter(|taint| taint["effect"] != "PreferNoSchedule");
    taints.map(|taint| Taint { key: text(taint, "/key"), value: text(taint, "/value"), effect: text(taint, "/effect") })
}

/// Pods that do not exist yet may need two volumes together, or two replicas apart. So a namespace's volumes of one node
/// stay together, and claims whose names differ only in their ordinal are spread.
fn choose_target<'a>(cluster: &'a Cluster, group: &Group<'_>, planned: &[Transfer]) -> anyhow::Result<&'a Value> {
    let first = group.volumes[0];
    let origin = |volume: &Value| (owner(volume).map(str::to_owned), volume["spec"]["claimRef"]["namespace"].clone());
    let stem = |volume: &Value| claim_of(volume).trim_end_matches(|last: char| last.is_ascii_digit()).to_owned();
    let rank = |node: &Value| {
        let arriving = planned.iter().filter(|own| name(&own.target) == name(node)).flat_map(|own| &own.volumes);
        let held: Vec<&Value> =
            cluster.volumes.iter().filter(|own| owner(own) == Some(name(node))).chain(arriving).collect();

        let separates = !held.iter().any(|own| origin(own) == origin(first));
        let replicas = held.iter().filter(|own| stem(own) == stem(first)).count();
        (separates, group.pods.is_empty() && hard_taints(node).next().is_some(), replicas, held.len())
    };

    let mut candidates = Vec::new();
    let mut objections = vec!["no other node can take it".to_owned()];
    for node in cluster.nodes.iter().filter(|node| Some(name(node)) != owner(first)) {
        match cannot_restore(node).or_else(|| cannot_run(node, group)) {
            None => candidates.push(node),
            Some(why) => objections.push(format!("{} {why}", name(node))),
        }
    }
    objections.truncate(OBJECTIONS_MAX);
    candidates.into_iter().min_by_key(|node| rank(node)).with_context(|| objections.join("; "))
}

impl Transfer {
    /// One line for each volume and each pod.
    pub fn describe(&self, mode: Mode, now: Timestamp) -> Vec<String> {
        let volumes = self.volumes.iter().map(|volume| {
            let record = Record::of(volume);
            let loss = match record.last {
                _ if mode != Mode::Recover && !awaits_restore(volume) => "nothing is lost".to_owned(),
                Some(backup) => {
                    let age = jiff::SignedDuration::from_secs(now.duration_since(backup.time).as_secs().max(0));
                    let doubt = if record.damaged_repository == Some(backup.repository) { FAILED_TRIAL } else { "" };
                    format!("what was written after its backup of {:.0} ({age:#} ago) is lost{doubt}", backup.time)
                }
                None => "its first backup is not known to have finished; without one, its pods wait".to_owned(),
            };
            format!(
                "{}: from {} to {}; {loss}",
                claim_of(volume),
                owner(volume).unwrap_or_default(),
                name(&self.target)
            )
        });

        let pods = self.pods.iter().filter(|pod| !text(pod, "/spec/nodeName").is_empty()).map(|pod| {
            let fate = if has_controller(pod) { "its controller replaces it" } else { "NOTHING REPLACES IT" };
            format!("  pod {} is deleted, and {fate}", name(pod))
        });
        volumes.chain(pods).collect()
    }
}

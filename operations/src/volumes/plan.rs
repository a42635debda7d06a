//! Decides which volumes `recover` and `move` give to which node. It is pure.
//!
//! A pod runs on one node, so volumes that share a pod go together, whether or not the user has named them all.

mod superseded;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Context, bail, ensure};
use jiff::Timestamp;
use quorate_api::quorate::volumes::annotations;
use quorate_api::quorate::volumes::volume::{self, Fill};
use quorate_api::requests::Resources;
use quorate_reflector::client::{items, text};
use quorate_restic::record::Record;
use serde_json::Value;

use super::fit::{self, hard_taints};
use super::{awaits_restore, claim_of, is_lost, is_supported_by, moved_from, name, owner, uses};

/// In one error message.
const OBJECTIONS_MAX: usize = 6;
const FAILED_TRIAL: &str = ", and THAT BACKUP FAILED ITS TRIAL RESTORE: bring the node back instead if you can";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mode {
    /// From the last backup, because the node is lost; or from the newest directory, because the store was restored.
    Recover,
    /// Through a backup that is made while the pods are stopped. `force` stops pods that nothing replaces, or that a
    /// disruption budget protects.
    Move { force: bool },
}

/// The data that a user prefers to the newest.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Origin {
    Backup,
    /// That node's directory, or its copy in the trash.
    Node(String),
}

#[derive(Debug)]
pub struct Options {
    pub mode: Mode,
    /// `NAMESPACE/NAME`. Without any: all claims whose node is lost, or that are superseded.
    pub claims: Vec<String>,
    pub target: Option<String>,
    pub origin: Option<Origin>,
    /// The named target is taken although the pods do not seem to fit.
    pub skips_checks: bool,
}

#[derive(Debug, Default)]
pub struct Cluster {
    pub(super) nodes: Vec<Value>,
    /// The bound built-in volumes of the namespaces in question.
    pub(super) volumes: Vec<Value>,
    /// Their bound volumes of other provisioners.
    pub(super) other_volumes: Vec<Value>,
    pub(super) pods: Vec<Value>,
    /// What the pods of all namespaces request, by node.
    pub(super) requested: BTreeMap<String, Resources>,
}

/// Volumes that go to one node together.
#[derive(Debug)]
pub struct Transfer {
    pub(super) volumes: Vec<Value>,
    pub(super) target: Value,
    pub(super) pods: Vec<Value>,
    pub(super) fill: Fill,
    /// False if an interrupted command has already brought other volumes of these pods to the target.
    pub(super) is_whole: bool,
}

#[derive(Debug, Default)]
pub struct Plan {
    pub transfers: Vec<Transfer>,
    /// Why other claims of lost nodes stay where they are.
    pub refusals: Vec<String>,
    /// The claims that are on the wanted node already.
    pub in_place: Vec<String>,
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
        let is_stranded = |volume: &Value| is_lost(cluster.node_of(volume)) && !cluster.is_ephemeral(volume);
        chosen.extend(
            cluster.volumes.iter().filter(|volume| is_stranded(volume) || superseded::applies(volume, options)),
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

        match transfers(cluster, options, &group, &plan.transfers)
            .with_context(|| format!("claim {}", claim_of(volume)))
        {
            Ok(transfers) if transfers.is_empty() => plan.in_place.push(claim_of(volume)),
            Ok(transfers) => plan.transfers.extend(transfers),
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

fn transfers(
    cluster: &Cluster,
    options: &Options,
    group: &Group<'_>,
    planned: &[Transfer],
) -> anyhow::Result<Vec<Transfer>> {
    let undecided = group.volumes.iter().filter(|volume| superseded::applies(volume, options));
    let decided = undecided.map(|volume| superseded::transfer(cluster, options, volume, group, planned));
    let decided = decided.collect::<anyhow::Result<Vec<_>>>()?;
    if !decided.is_empty() {
        return Ok(decided);
    }

    ensure!(
        !matches!(options.origin, Some(Origin::Node(_))),
        "no newer data of it is known and no restore is pending; leave out --from-node"
    );
    Ok(Vec::from_iter(transfer(cluster, options, group, planned)?))
}

/// `None` if there is nothing left to do.
fn transfer(
    cluster: &Cluster,
    options: &Options,
    group: &Group<'_>,
    planned: &[Transfer],
) -> anyhow::Result<Option<Transfer>> {
    ensure!(!cluster.is_ephemeral(group.volumes[0]), "it is an ephemeral volume, which is deleted with its pod");

    // A command that was interrupted has left the group on two nodes, or with its restore pending.
    let is_unfinished = |volume: &Value| options.mode != Mode::Recover && awaits_restore(volume);
    let is_interrupted = group.volumes.iter().any(|volume| {
        owner(volume) != owner(group.volumes[0]) || (is_unfinished(volume) && moved_from(volume).is_some())
    });
    let newest = group.volumes.iter().max_by_key(|volume| volume::generation(&annotations(volume)));
    let begun = newest.and_then(|volume| cluster.node_of(volume)).filter(|node| is_interrupted && !is_lost(Some(node)));

    let fixed = options.target.as_deref().or(begun.map(name));
    let is_due = |volume: &Value| owner(volume) != fixed || is_lost(cluster.node_of(volume)) || is_unfinished(volume);
    let volumes: Vec<Value> = group.volumes.iter().copied().filter(|volume| is_due(volume)).cloned().collect();
    if volumes.is_empty() {
        ensure!(options.mode != Mode::Recover, "it is on node {:?} already", fixed.unwrap_or_default());
        return Ok(None);
    }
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
            if let Some(why) = cannot_restore(node) {
                bail!("node {wanted:?} {why}; choose another with --to");
            }
            if let Some(why) =
                cannot_run(cluster, options, node, group).filter(|_| !is_in_place && !options.skips_checks)
            {
                bail!("node {wanted:?} {why}; choose another with --to, or pass --skip-checks");
            }
            node
        }
        None => choose_target(cluster, options, group, planned)?,
    };

    let is_whole = volumes.len() == group.volumes.len();
    let pods = group.pods.iter().copied().cloned().collect();
    Ok(Some(Transfer { volumes, target: target.clone(), pods, fill: Fill::Backup, is_whole }))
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

fn cannot_run(cluster: &Cluster, options: &Options, node: &Value, group: &Group<'_>) -> Option<String> {
    let excluded = fit::excludes(node, &group.pods, &cluster.other_volumes);

    // The pods of a lost node are down anyway, and other pods come and go.
    if excluded.is_some() || options.mode == Mode::Recover {
        return excluded;
    }
    fit::lacks_resources(node, &group.pods, cluster.requested.get(name(node)))
        .or_else(|| fit::has_rival(node, &group.pods, &cluster.pods, &cluster.nodes))
}

/// Pods that do not exist yet may need two volumes together, or two replicas apart. So a namespace's volumes of one node
/// stay together, and claims whose names differ only in their ordinal are spread.
fn choose_target<'a>(
    cluster: &'a Cluster,
    options: &Options,
    group: &Group<'_>,
    planned: &[Transfer],
) -> anyhow::Result<&'a Value> {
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
        match cannot_restore(node).or_else(|| cannot_run(cluster, options, node, group)) {
            None => candidates.push(node),
            Some(why) => objections.push(format!("{} {why}", name(node))),
        }
    }
    objections.truncate(OBJECTIONS_MAX);
    candidates
        .into_iter()
        .min_by_key(|node| rank(node))
        .with_context(|| objections.join("; ") + "; to insist on one, pass --to NODE --skip-checks")
}

impl Transfer {
    /// One line for each volume and each pod.
    pub fn describe(&self, mode: Mode, now: Timestamp) -> Vec<String> {
        let volumes = self.volumes.iter().map(|volume| {
            let record = Record::of(volume);
            let loss = match record.last {
                _ if self.fill == Fill::Kept => {
                    "that node's own data is used, and any other goes to the trash".to_owned()
                }
                _ if mode != Mode::Recover && (!awaits_restore(volume) || moved_from(volume).is_some()) => {
                    "nothing is lost".to_owned()
                }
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

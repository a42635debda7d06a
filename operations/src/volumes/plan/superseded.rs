//! Which data a volume gets when a node knows of a later generation than the restored store.

use anyhow::{Context, bail, ensure};
use quorate_api::quorate::volumes::annotations;
use quorate_api::quorate::volumes::holdings::Holding;
use quorate_api::quorate::volumes::node::trash;
use quorate_api::quorate::volumes::volume::{self, Fill};
use serde_json::Value;

use super::{Cluster, Group, Mode, Options, Origin, Transfer, cannot_restore, choose_target};
use crate::volumes::{answers_checks, awaits_restore, claim_of, is_lost, name, owner};

const OVERRIDES: &str = "bring it back, or give up its data with --from-backup or --from-node NODE";

/// Whether `recover` decides where the volume's data comes from, although its node may be running.
pub(super) fn applies(volume: &Value, options: &Options) -> bool {
    let annotations = annotations(volume);
    let is_unfilled = awaits_restore(volume) || Fill::of(&annotations) == Some(Fill::Kept);
    volume::newer_generation(&annotations).is_some() || (is_unfilled && options.origin.is_some())
}

pub(super) fn transfer(
    cluster: &Cluster,
    options: &Options,
    volume: &Value,
    group: &Group<'_>,
    planned: &[Transfer],
) -> anyhow::Result<Transfer> {
    ensure!(options.mode == Mode::Recover, "{}", volume::superseded_message(&claim_of(volume)));

    let (wanted, fill) = match &options.origin {
        Some(Origin::Backup) if options.target.is_none() && is_lost(cluster.node_of(volume)) => {
            (name(choose_target(cluster, options, group, planned)?), Fill::Backup)
        }
        Some(Origin::Backup) => (options.target.as_deref().or(owner(volume)).unwrap_or_default(), Fill::Backup),
        Some(Origin::Node(node)) => (node.as_str(), Fill::Kept),
        None => (newest_holder(cluster, volume)?, Fill::Kept),
    };
    if options.target.as_deref().is_some_and(|target| target != wanted) {
        bail!("its data is on node {wanted:?}; leave out --to, and move the claim afterwards");
    }

    let node = cluster.node(wanted);
    let why = match node {
        Some(node) if !is_lost(Some(node)) => cannot_restore(node)
            .or_else(|| (fill == Fill::Kept && !answers_checks(node)).then(|| "needs an upgrade".to_owned())),
        _ => Some("is deleted or out of service".to_owned()),
    };
    let Some(target) = node.filter(|_| why.is_none()) else {
        let why = why.unwrap_or_default();
        if fill == Fill::Backup {
            bail!("node {wanted:?} {why}; choose another with --to");
        }
        bail!("its data is on node {wanted:?}, which {why}; {OVERRIDES}");
    };

    ensure!(
        fill != Fill::Kept || options.skips_checks || has_copy(target, volume),
        "node {wanted:?} reports no copy of it; `quorate volume list` shows the nodes that do, and --skip-checks takes this one anyway"
    );

    let pods = group.pods.iter().copied().filter(|pod| pod["spec"]["nodeName"] != wanted).cloned().collect();
    Ok(Transfer { volumes: vec![volume.clone()], target: target.clone(), pods, fill, is_whole: true })
}

/// Taking another node would retire the copies that exist.
fn has_copy(node: &Value, volume: &Value) -> bool {
    let reported = annotations(node);
    // The owner does not report a directory that has never moved.
    let is_unmoved = owner(volume) == Some(name(node)) && Fill::of(&annotations(volume)).is_none();

    is_unmoved
        || Holding::of(&reported, name(volume)).is_some_and(|holding| holding.has_data)
        || trash(&reported).keys().any(|id| id.name == name(volume))
}

fn newest_holder<'a>(cluster: &'a Cluster, volume: &Value) -> anyhow::Result<&'a str> {
    let newer = volume::newer_generation(&annotations(volume));
    let holdings =
        cluster.nodes.iter().filter_map(|node| Some((Holding::newest(&annotations(node), name(volume))?, name(node))));

    let newest = holdings.max().filter(|(holding, _)| holding.has_data && Some(holding.generation) >= newer);
    newest
        .map(|(_, node)| node)
        .with_context(|| format!("its newest data is on a node that has not reported it; {OVERRIDES}"))
}

//! The write that gives a volume to a node.

use jiff::Timestamp;
use quorate_api::quorate::volumes::annotations;
use quorate_api::quorate::volumes::holdings::Holding;
use quorate_api::quorate::volumes::node::VOLUMES_DIRECTORY;
use quorate_api::quorate::volumes::volume::{
    self, BACKUP_REQUEST, FILL, FORMER_NODES, Fill, GENERATION, MOVED_FROM, MOVING_UNTIL, NEWER_GENERATION, NODE,
};
use quorate_reflector::client::text;
use serde_json::{Value, json};

use crate::volumes::{awaits_restore, moved_from, name, owner};

pub(super) struct Switch<'a> {
    /// The Node that owns the volume, if it exists.
    pub(super) source: Option<&'a Value>,
    pub(super) target: &'a Value,
    pub(super) fill: Fill,
    /// The hold stays, and the source keeps its directory, so that the move can be undone.
    pub(super) is_reversible: bool,
}

impl Switch<'_> {
    pub(super) fn patch(&self, volume: &Value, now: Timestamp) -> Value {
        let target = self.target;
        let old = annotations(volume);
        let mut former = volume::former_nodes(&old);
        former.extend(owner(volume));
        former.remove(name(target));

        // A counter would repeat itself after a restore of the store, and match a directory that a node still has.
        let holdings = self
            .source
            .into_iter()
            .chain([target])
            .filter_map(|node| Holding::newest(&annotations(node), name(volume)));
        let known = holdings.map(|holding| holding.generation).chain(volume::newer_generation(&old));
        let generation =
            known.fold(volume::generation(&old), u64::max).saturating_add(1).max(now.as_second().unsigned_abs());

        let source = if awaits_restore(volume) { moved_from(volume) } else { owner(volume) };
        let mut annotations = json!({
            NODE: name(target), GENERATION: generation.to_string(), FILL: self.fill.to_string(),
            FORMER_NODES: volume::former_nodes_value(former), NEWER_GENERATION: null,
            MOVED_FROM: source.filter(|source| self.is_reversible && *source != name(target)),
        });
        if !self.is_reversible {
            annotations[MOVING_UNTIL] = Value::Null;
            annotations[BACKUP_REQUEST] = Value::Null;
        }

        let directory = text(&target["metadata"]["annotations"][VOLUMES_DIRECTORY], "");
        let hostname = target["metadata"]["labels"]["kubernetes.io/hostname"].as_str().unwrap_or(name(target));
        json!({
            "metadata": {"annotations": annotations},
            "spec": {"local": {"path": format!("{directory}/{}", name(volume))}, "nodeAffinity": volume::node_affinity(hostname)},
        })
    }
}

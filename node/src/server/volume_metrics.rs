//! The part of `/metrics` that is about volumes. It makes no file-system call, so a dead volume cannot block a scrape.

use std::collections::BTreeMap;

use super::Node;
use super::exposition::{Family, GAUGE, labels};
use crate::pod_spec::PodKey;
use crate::volumes::Volumes;
use crate::volumes::persistent::VolumeUsage;

type Figure = fn(&VolumeUsage) -> u64;

const FIGURES: [(&str, &str, Figure); 6] = [
    ("kubelet_volume_stats_capacity_bytes", "Size of the claim's file system.", |of| of.capacity_bytes),
    ("kubelet_volume_stats_available_bytes", "Its free space.", |of| of.available_bytes),
    ("kubelet_volume_stats_used_bytes", "Its used space.", |of| of.used_bytes),
    ("kubelet_volume_stats_inodes", "Its inodes.", |of| of.inodes),
    ("kubelet_volume_stats_inodes_free", "Its free inodes.", |of| of.inodes_free),
    ("kubelet_volume_stats_inodes_used", "Its used inodes.", VolumeUsage::inodes_used),
];

pub(super) fn families(node: &Node, volumes: &Volumes) -> Vec<Family> {
    // A claim that several pods mount has one series.
    let mut claims = BTreeMap::new();
    for pod in node.pods.all() {
        let PodKey { uid, namespace, .. } = PodKey::of(&pod);
        for usage in volumes.usage(&uid) {
            if let Some(claim) = &usage.claim {
                claims.insert(labels(&[("namespace", &namespace), ("persistentvolumeclaim", claim)]), usage);
            }
        }
    }
    let mut totals = Family::new("volume_manager_total_volumes", GAUGE, "Volumes that pods want, and that they have.");
    for (plugin, (wanted, mounted)) in volumes.totals() {
        for (state, count) in [("desired_state_of_world", wanted), ("actual_state_of_world", mounted)] {
            totals.add(&[&labels(&[("plugin_name", &plugin), ("state", state)])], count);
        }
    }
    let family = |(name, help, figure): (&'static str, &str, Figure)| {
        claims
            .iter()
            .fold(Family::new(name, GAUGE, help), |family, (claim, usage)| family.with(&[claim], figure(usage)))
    };
    FIGURES.into_iter().map(family).chain([totals]).collect()
}

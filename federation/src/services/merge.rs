//! Conflict resolution among the exports of one name: the oldest export wins, and ports and backends are united. Pure.

use super::model::{Export, Port, Properties};
use super::weights::Weights;

/// The properties of the import, given its exports from oldest to newest.
pub(super) fn merge(exports: &[Export]) -> Option<Properties> {
    let mut merged = exports.first()?.properties.clone();
    for port in exports.iter().skip(1).flat_map(|export| &export.properties.ports) {
        if !merged.ports.iter().any(|taken| collide(taken, port)) {
            merged.ports.push(port.clone());
        }
    }
    if !merged.headless {
        merged.backends.extend(exports.iter().flat_map(|export| export.properties.backends.iter().cloned()));
    }
    Some(merged)
}

fn collide(taken: &Port, port: &Port) -> bool {
    taken.name == port.name || taken.has_number_of(port)
}

/// A Service with several ports must name each, so the one that an export left unnamed gets a name there.
pub(super) fn with_port_names(merged: &Properties) -> Properties {
    let mut name = "unnamed".to_owned();
    for number in 1.. {
        if !merged.ports.iter().any(|port| port.name == name) {
            break;
        }
        name = format!("unnamed-{number}");
    }
    let mut named = merged.clone();
    for port in named.ports.iter_mut().filter(|port| port.name.is_empty() && merged.ports.len() > 1) {
        port.name.clone_from(&name);
    }
    named
}

/// The reason and the message of a `Conflict` condition, if the exports disagree.
pub(super) fn conflict(exports: &[Export]) -> Option<(String, String)> {
    let (oldest, others) = exports.split_first()?;
    let (mut reasons, mut details) = (Vec::new(), Vec::new());
    for other in others {
        let found = differences(&oldest.properties, &other.properties);
        if !found.is_empty() {
            let fields: Vec<&str> = found.iter().map(|(_, field)| *field).collect();
            details.push(format!("{} differs in {}", other.cluster, fields.join(", ")));
        }
        reasons.extend(found.iter().map(|(reason, _)| *reason));
    }
    reasons.sort_unstable();
    reasons.dedup();
    let message = format!(
        "The oldest export, in cluster {}, takes precedence; {}. Make the Services and ServiceExports agree.",
        oldest.cluster,
        details.join("; "),
    );
    (!reasons.is_empty()).then(|| (reasons.join(","), message))
}

fn differences(a: &Properties, b: &Properties) -> Vec<(&'static str, &'static str)> {
    let same_ports = a.ports.len() == b.ports.len() && a.ports.iter().all(|port| b.ports.contains(port));
    let same_affinity = a.session_affinity == b.session_affinity;
    let checks = [
        (a.headless == b.headless, "TypeConflict", "being headless"),
        (a.family == b.family, "IPFamilyConflict", "ipFamilies (it gets no traffic)"),
        (same_ports, "PortConflict", "ports"),
        (same_affinity, "SessionAffinityConflict", "sessionAffinity"),
        (
            !same_affinity || a.affinity_seconds == b.affinity_seconds,
            "SessionAffinityConfigConflict",
            "sessionAffinityConfig",
        ),
        (
            a.internal_traffic_policy == b.internal_traffic_policy,
            "InternalTrafficPolicyConflict",
            "internalTrafficPolicy",
        ),
        (a.traffic_distribution == b.traffic_distribution, "TrafficDistributionConflict", "trafficDistribution"),
        (a.labels == b.labels, "LabelsConflict", "exportedLabels"),
        (a.annotations == b.annotations, "AnnotationsConflict", "exportedAnnotations"),
        (a.spill_over_below == b.spill_over_below, "SpillOverConflict", "spill-over-below"),
        (a.weights.parse::<Weights>() == b.weights.parse(), "WeightsConflict", "weights"),
    ];
    checks.into_iter().filter(|(same, ..)| !same).map(|(_, reason, field)| (reason, field)).collect()
}

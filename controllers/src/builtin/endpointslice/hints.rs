//! Topology hints: which clients should use each endpoint.

use std::collections::BTreeMap;
use std::sync::Arc;

use quorate_api::quantity::Quantity;
use serde_json::{Value, json};

use super::{Observed, proportion};
use crate::informer::Cache;
use crate::kind::Kind;
use crate::objects::{EndpointSlice, Hint, Hinted, Hints, Node, Projected};
use crate::plan::{Action, Plan, Target};

const CONTROL_PLANE_LABEL: &str = "node-role.kubernetes.io/control-plane";

/// Adds hints to the endpoints that the plan writes, and rewrites the other slices whose hints are outdated.
pub(super) fn amend(mut plan: Plan, mode: &Mode, stored: &[Arc<EndpointSlice>]) -> Plan {
    for slice in stored.iter().filter(|slice| is_outdated(mode, slice)) {
        let is_written = plan.actions.iter().any(|action| match action {
            Action::Patch(patch) => patch.target.name == slice.name(),
            Action::Delete(delete) => delete.target.name == slice.name(),
            _ => false,
        });
        if !is_written {
            let target = Target::namespaced(Kind::EndpointSlice.resource(), slice.namespace(), slice.name());
            let metadata = json!({"resourceVersion": slice.resource_version()});
            let endpoints: Vec<_> = slice.endpoints().collect();
            plan.actions.push(Action::merge(target, json!({"metadata": metadata, "endpoints": endpoints})));
        }
    }
    for action in &mut plan.actions {
        let body = match action {
            Action::Create(create) => &mut create.body,
            Action::Patch(patch) => &mut patch.body,
            _ => continue,
        };
        for endpoint in body.get_mut("endpoints").and_then(Value::as_array_mut).into_iter().flatten() {
            let [pod, node, zone] =
                [&endpoint["targetRef"]["name"], &endpoint["nodeName"], &endpoint["zone"]].map(Value::as_str);
            if let Some(hints) = mode.hints(pod, node, zone) {
                endpoint["hints"] = json!(hints);
            }
        }
    }
    plan
}

fn is_outdated(mode: &Mode, slice: &EndpointSlice) -> bool {
    slice.endpoints.iter().any(|Hinted { endpoint: own, hints }| {
        let pod = own.target_ref.as_ref().and_then(|target| target.name.as_deref());
        *hints != mode.hints(pod, own.node_name.as_deref(), own.zone.as_deref())
    })
}

/// Which hints a Service's endpoints get.
pub(super) enum Mode {
    None,
    SameZone,
    SameNode,
    /// The zone that each ready pod serves.
    Assigned(BTreeMap<String, String>),
}

impl Mode {
    /// The annotations take precedence over the field.
    pub(super) fn of(observed: &Observed, cache: &Cache) -> Self {
        let service = &observed.service;
        if service.has_auto_hints() {
            return assigned(observed, &cache.nodes.all()).map_or(Self::None, Self::Assigned);
        }
        Self::of_distribution(&service.spec.traffic_distribution)
    }

    fn of_distribution(distribution: &str) -> Self {
        match distribution {
            "PreferClose" | "PreferSameZone" => Self::SameZone,
            "PreferSameNode" => Self::SameNode,
            _ => Self::None,
        }
    }

    fn hints(&self, pod: Option<&str>, node: Option<&str>, zone: Option<&str>) -> Option<Hints> {
        let (node, zone) = match self {
            Self::None => return None,
            Self::SameZone => (None, zone),
            Self::SameNode => (node, zone),
            Self::Assigned(zones) => (None, zones.get(pod?).map(String::as_str)),
        };
        let hint = |name: Option<&str>| name.map(|name| Hint { name: name.to_owned() }).into_iter().collect();
        Some(Hints { for_nodes: hint(node), for_zones: hint(zone) }).filter(|hints| *hints != Hints::default())
    }
}

/// As upstream, only ready workers count, and all of them must name their zone and CPUs.
fn assigned(observed: &Observed, nodes: &[Arc<Node>]) -> Option<BTreeMap<String, String>> {
    let mut cpus: BTreeMap<&str, i64> = BTreeMap::new();
    for node in nodes.iter().filter(|node| node.is_ready() && !node.labels().contains_key(CONTROL_PLANE_LABEL)) {
        let cpu: Quantity = node.status.allocatable.cpu.as_ref()?.as_str()?.parse().ok()?;
        let sum = cpus.entry(node.zone()?).or_default();
        *sum = sum.saturating_add(cpu.milli_value());
    }
    let ready = observed.pods.iter().filter(|pod| pod.is_ready() && !pod.is_deleting());
    let zones = ready.map(|pod| (pod.name(), observed.zones.get(&pod.spec.node_name).map(String::as_str))).collect();
    let assigned = proportion::assign(&zones, &cpus)?;
    Some(assigned.into_iter().map(|(pod, zone)| (pod.to_owned(), zone.to_owned())).collect())
}

#[cfg(test)]
mod tests {
    use serde_json::from_value;

    use super::*;

    /// The endpoint that is written to a slice whose only endpoint has these hints.
    fn rewritten(distribution: &str, hints: &Value) -> Option<Value> {
        let endpoint = json!({"addresses": ["10.0.0.1"], "nodeName": "n1", "zone": "z1", "hints": hints});
        let slice = from_value(json!({"metadata": {"name": "s"}, "endpoints": [endpoint]})).unwrap();
        match &amend(Plan::nothing(), &Mode::of_distribution(distribution), &[Arc::new(slice)]).actions[..] {
            [] => None,
            [Action::Patch(patch)] => Some(patch.body["endpoints"][0].clone()),
            other => panic!("{other:?}"),
        }
    }

    #[test]
    fn hints_of_existing_slices_follow_the_traffic_distribution() {
        let by_zone = json!({"forZones": [{"name": "z1"}]});
        let by_node = json!({"forNodes": [{"name": "n1"}], "forZones": [{"name": "z1"}]});
        assert_eq!(rewritten("PreferSameZone", &Value::Null).unwrap()["hints"], by_zone);
        assert_eq!(rewritten("PreferSameNode", &by_zone).unwrap()["hints"], by_node);
        assert_eq!(rewritten("", &by_zone).unwrap().get("hints"), None);
        assert_eq!(rewritten("PreferSameZone", &by_zone), None);
        assert_eq!(rewritten("", &Value::Null), None);
    }
}

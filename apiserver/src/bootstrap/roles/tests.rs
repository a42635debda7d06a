use std::collections::BTreeSet;

use quorate_api::resource::table;
use serde_json::Value;

use super::super::policy;

/// Rights that are asked about, and no resources: of admission, of approvers and signers, of a node's own server. Any
/// resource may have `finalizers`.
const ASKED_ABOUT: &[&str] = &[
    "certificates.k8s.io certificatesigningrequests/nodeclient",
    "certificates.k8s.io certificatesigningrequests/selfnodeclient",
    "certificates.k8s.io signers",
    "core endpoints/restricted",
    "core nodes/checkpoint",
    "core nodes/configz",
    "core nodes/healthz",
    "core nodes/log",
    "core nodes/metrics",
    "core nodes/pods",
    "core nodes/spec",
    "core nodes/stats",
    "guard.quorate.io gangbindings",
    "network.quorate.io networkfeed",
    "network.quorate.io nodetunnels",
    "network.quorate.io peerfeed",
    "network.quorate.io podpeers",
    "resource.k8s.io resourceclaims/binding",
];

/// What upstream's roles name and this server does not have (yet): a right to nothing.
const UPSTREAM_ONLY: &[&str] = &[
    "apps deployments/rollback",
    "coordination.k8s.io leasecandidates",
    "extensions daemonsets/status",
    "extensions deployments/rollback",
    "extensions deployments/scale",
    "extensions deployments/status",
    "extensions ingresses/status",
    "extensions replicasets/scale",
    "extensions replicasets/status",
    "extensions replicationcontrollers/scale",
    "metrics.k8s.io pods",
];

/// Served once `quorate install` has added their definitions.
const INSTALLABLE: &str = "scheduling.quorate.io";

fn is_served(group: &str, resource: &str) -> bool {
    let (plural, part) = resource.split_once('/').map_or((resource, None), |(plural, part)| (plural, Some(part)));
    let part_is_served = |part: Option<&str>| {
        table().rows().iter().any(|row| {
            row.group == group
                && row.plural == plural
                && part.is_none_or(|part| part == "finalizers" || row.subresource(part).is_some())
        })
    };
    group == "*" || group == INSTALLABLE || resource == "*" || part_is_served(part)
}

/// A right to what nobody serves is a slip of the pen, or a promise; each of them is known.
#[test]
fn every_role_is_about_what_is_served() {
    let mut unserved = BTreeSet::new();
    for object in policy::objects() {
        let texts = |rule: &Value, field: &str| -> Vec<String> {
            let list = rule[field].as_array().into_iter().flatten();
            list.map(|text| text.as_str().unwrap().to_owned()).collect()
        };
        for rule in object["rules"].as_array().into_iter().flatten() {
            let groups = texts(rule, "apiGroups");
            let resources = texts(rule, "resources");
            // A rule of several groups means a resource in whichever has it.
            for resource in resources.iter().filter(|resource| !groups.iter().any(|group| is_served(group, resource))) {
                let groups = groups.iter().map(|group| if group.is_empty() { "core" } else { group });
                unserved.extend(groups.map(|group| format!("{group} {resource}")));
            }
        }
    }
    let known: BTreeSet<String> = ASKED_ABOUT.iter().chain(UPSTREAM_ONLY).map(|text| (*text).to_owned()).collect();
    assert_eq!(unserved, known);
}

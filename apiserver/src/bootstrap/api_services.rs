//! The APIService of each version that the API server serves itself.

use std::collections::BTreeSet;

use quorate_api::resource::table;
use serde_json::{Value, json};

/// Upstream's priorities, by which the APIServices of extensions place themselves among the built-in groups.
const GROUP_PRIORITIES: &[(&str, u32)] = &[
    ("", 18_000),
    ("apps", 17_800),
    ("events.k8s.io", 17_750),
    ("authentication.k8s.io", 17_700),
    ("authorization.k8s.io", 17_600),
    ("autoscaling", 17_500),
    ("batch", 17_400),
    ("certificates.k8s.io", 17_300),
    ("networking.k8s.io", 17_200),
    ("policy", 17_100),
    ("rbac.authorization.k8s.io", 17_000),
    ("storage.k8s.io", 16_800),
    ("admissionregistration.k8s.io", 16_700),
    ("apiextensions.k8s.io", 16_700),
    ("scheduling.k8s.io", 16_600),
    ("coordination.k8s.io", 16_500),
    ("node.k8s.io", 16_300),
    ("discovery.k8s.io", 16_200),
    ("resource.k8s.io", 16_200),
    ("flowcontrol.apiserver.k8s.io", 16_100),
    ("storagemigration.k8s.io", 15_800),
];

fn version_priority(group: &str, version: &str) -> u32 {
    match (group, version) {
        ("", _) => 1,
        (_, "v2") => 30,
        ("flowcontrol.apiserver.k8s.io" | "resource.k8s.io", _) => 21,
        _ => 15,
    }
}

pub(super) fn all() -> Vec<Value> {
    let mut all = Vec::new();
    for (group, priority) in GROUP_PRIORITIES {
        let rows = table().rows().iter().filter(|row| !row.legacy && row.group == *group);
        for version in rows.flat_map(|row| &row.versions).map(|version| &version.name).collect::<BTreeSet<_>>() {
            all.push(json!({
                "apiVersion": "apiregistration.k8s.io/v1", "kind": "APIService",
                "metadata": {
                    "name": format!("{version}.{group}"),
                    "labels": {"kube-aggregator.kubernetes.io/automanaged": "onstart"},
                },
                "spec": {
                    "group": group, "version": version,
                    "groupPriorityMinimum": priority, "versionPriority": version_priority(group, version),
                },
            }));
        }
    }
    all
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_group_of_api_services_has_none() {
        let groups = table().rows().iter().filter(|row| !row.legacy).map(|row| row.group.as_str());
        let without: Vec<&str> = groups.filter(|group| GROUP_PRIORITIES.iter().all(|row| row.0 != *group)).collect();
        assert_eq!(without, ["apiregistration.k8s.io"]);
    }
}

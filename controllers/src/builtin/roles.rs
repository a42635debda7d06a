//! A ClusterRole with an aggregation rule has the rules of the roles that it selects, and no others.

use std::sync::Arc;

use quorate_api::name::ObjectKey;
use serde_json::json;

use super::selector_of;
use crate::control_loop::Pure;
use crate::informer::{Cache, Change};
use crate::kind::Kind;
use crate::objects::{ClusterRole, Projected};
use crate::plan::{Action, Plan, Target};

const ACCOUNT: &str = "clusterrole-aggregation-controller";

pub(crate) fn controller() -> Pure {
    Pure {
        name: "ClusterRoleAggregator",
        kind: Kind::ClusterRole,
        account: ACCOUNT,
        component: ACCOUNT,
        wakes,
        plan: |pass, key| {
            let roles = &pass.cache.cluster_roles;
            Plan::of(roles.get(key).and_then(|role| plan(&role, &roles.all())).into_iter().collect())
        },
    }
}

fn wakes(cache: &Cache, change: &Change) -> Vec<ObjectKey> {
    let Change::ClusterRole(_) = change else { return Vec::new() };
    cache.cluster_roles.all().iter().filter(|role| role.aggregation_rule.is_some()).map(|role| role.key()).collect()
}

fn plan(role: &ClusterRole, all: &[Arc<ClusterRole>]) -> Option<Action> {
    role.aggregation_rule.as_ref()?;
    // Only written rules are taken, never gathered ones: roles that select each other would keep for ever what one of them
    // once had.
    let (mut rules, mut seen, mut ahead) = (Vec::new(), Vec::new(), vec![role]);
    while let Some(next) = ahead.pop() {
        if seen.contains(&next.name()) {
            continue;
        }
        seen.push(next.name());
        let Some(aggregation) = &next.aggregation_rule else {
            for rule in next.rules.iter().flatten() {
                if !rules.contains(rule) {
                    rules.push(rule.clone());
                }
            }
            continue;
        };
        for selector in aggregation["clusterRoleSelectors"].as_array().into_iter().flatten().rev().map(selector_of) {
            ahead.extend(all.iter().rev().map(|other| &**other).filter(|other| selector.matches(other.labels())));
        }
    }
    let patch = json!({"metadata": {"resourceVersion": role.resource_version()}, "rules": rules});
    (rules != role.rules.as_deref().unwrap_or_default())
        .then(|| Action::merge(Target::cluster(Kind::ClusterRole.resource(), role.name()), patch))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn role(name: &str, part_of: &str, gathers: bool, verbs: &[&str]) -> Arc<ClusterRole> {
        let rules: Vec<_> = verbs.iter().map(|verb| json!({"verbs": [verb]})).collect();
        let rule = gathers.then(|| json!({"clusterRoleSelectors": [{"matchLabels": {"to": name}}]}));
        let role =
            json!({"metadata": {"name": name, "labels": {"to": part_of}}, "rules": rules, "aggregationRule": rule});
        serde_json::from_value(role).unwrap()
    }

    #[test]
    fn rules_are_gathered_once_and_a_circle_keeps_nothing() {
        let all = [
            role("a", "x", false, &["get"]),
            role("b", "y", false, &["list", "get"]),
            role("c", "z", false, &["create"]),
            role("x", "y", true, &["get", "list"]),
            role("y", "x", true, &["delete"]),
        ];
        assert_eq!([plan(&all[0], &all), plan(&all[3], &all)], [None, None]);
        let Some(Action::Patch(patch)) = plan(&all[4], &all) else { panic!("not mended") };
        assert_eq!(patch.body["rules"], json!([{"verbs": ["list"]}, {"verbs": ["get"]}]));
    }
}

//! The extended resources in a Node's status: those of device plugins, and those that an administrator adds by hand.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::NodeStatus;
use k8s_openapi::apimachinery::pkg::api::resource::Quantity;
use serde_json::{Map, Value, json};

use crate::plugins::devices::Amounts;
use crate::pod_spec::resources::is_extended;

pub(super) fn counts(list: Option<&BTreeMap<String, Quantity>>) -> BTreeMap<String, i64> {
    let count =
        |amount: &Quantity| quorate_api::quantity::Quantity::parse(&amount.0).map_or(0, |amount| amount.value());
    list.into_iter().flatten().map(|(name, amount)| (name.clone(), count(amount))).collect()
}

/// The merge patch that corrects `stored`, if it needs one. A capacity that was added by hand becomes allocatable, and is
/// itself never written, so that its removal cannot be undone. `fixed` is the capacity that every report carries.
pub(super) fn patch(
    stored: &NodeStatus,
    plugins: &BTreeMap<String, Amounts>,
    fixed: &BTreeMap<String, Quantity>,
) -> Option<Value> {
    let (had_capacity, had_allocatable) = (counts(stored.capacity.as_ref()), counts(stored.allocatable.as_ref()));
    let (mut capacity, mut allocatable) = (Map::new(), Map::new());
    for (name, amounts) in plugins {
        if had_capacity.get(name) != Some(&amounts.capacity) {
            capacity.insert(name.clone(), amounts.capacity.to_string().into());
        }
        if had_allocatable.get(name) != Some(&amounts.allocatable) {
            allocatable.insert(name.clone(), amounts.allocatable.to_string().into());
        }
    }
    let is_foreign = |name: &String| !plugins.contains_key(name) && !fixed.contains_key(name);
    for (name, amount) in stored.capacity.iter().flatten() {
        if is_foreign(name) && had_allocatable.get(name) != had_capacity.get(name) {
            allocatable.insert(name.clone(), json!(amount));
        }
    }
    for name in had_allocatable.keys() {
        if is_foreign(name) && is_extended(name) && !had_capacity.contains_key(name) {
            allocatable.insert(name.clone(), Value::Null);
        }
    }
    (!capacity.is_empty() || !allocatable.is_empty())
        .then(|| json!({"status": {"capacity": capacity, "allocatable": allocatable}}))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn allocatable_follows_the_plugins_and_what_was_added_or_removed_by_hand() {
        let stored = serde_json::from_value(json!({
            "capacity": {"cpu": "4", "a.io/new": "3", "a.io/same": "1k", "a.io/gpu": "2"},
            "allocatable": {"cpu": "3", "a.io/removed": "1", "a.io/same": "1000", "a.io/gpu": "2"},
        }));
        let plugins = [("a.io/gpu".to_owned(), Amounts { capacity: 2, allocatable: 1 })].into();
        let fixed = [("cpu".to_owned(), Quantity("4".into()))].into();
        let allocatable = json!({"a.io/gpu": "1", "a.io/new": "3", "a.io/removed": null});
        let wanted = json!({"status": {"capacity": {}, "allocatable": allocatable}});
        assert_eq!(patch(&stored.unwrap(), &plugins, &fixed), Some(wanted));
        assert_eq!(patch(&NodeStatus::default(), &BTreeMap::new(), &fixed), None);
    }
}

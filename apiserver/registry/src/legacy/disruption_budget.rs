//! An empty selector of a PodDisruptionBudget selected no pod, and since `policy/v1` selects all. Each side is told what the
//! other one's means by a label that no pod has.

use quorate_api::object::Object;
use serde_json::json;

use super::is_filled;
use crate::strategy::Conversion;

const LABEL: &str = "pdb.kubernetes.io/deprecated-v1beta1-empty-selector-match";
const NONE: &str = "Exists";
const ALL: &str = "DoesNotExist";

pub(super) static CONVERSION: Conversion =
    Conversion { to_storage: |budget| respell(budget, NONE, ALL), from_storage: |budget| respell(budget, ALL, NONE) };

fn respell(budget: &mut Object, empty_before: &str, empty_after: &str) {
    let spelled = |operator: &str| json!({"matchExpressions": [{"key": LABEL, "operator": operator}]});
    let Some(selector) = budget.get_mut("/spec/selector") else { return };
    if selector.as_object().is_some_and(|parts| !parts.values().any(is_filled)) {
        *selector = spelled(empty_before);
    } else if *selector == spelled(empty_after) {
        *selector = json!({});
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn selectors_keep_their_meaning_both_ways() {
        let by = |operator| json!({"matchExpressions": [{"key": LABEL, "operator": operator}]});
        let some = json!({"matchLabels": {"a": "b"}});
        for (old, new) in [(json!({}), by("Exists")), (by("DoesNotExist"), json!({})), (some.clone(), some)] {
            let mut budget = Object::from_value(json!({"metadata": {"name": "b"}, "spec": {"selector": old}})).unwrap();
            (CONVERSION.to_storage)(&mut budget);
            assert_eq!(budget.get("/spec/selector"), Some(&new));
            (CONVERSION.from_storage)(&mut budget);
            assert_eq!(budget.get("/spec/selector"), Some(&old));
        }
    }
}

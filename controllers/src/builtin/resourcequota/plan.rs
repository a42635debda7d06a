//! From a count to the quotas' status.

use std::time::Duration;

use quorate_api::object::Object;
use quorate_api::quota::Amounts;
use serde_json::json;

use super::{RECOUNT, RECOUNT_UNKNOWN};
use crate::kind::Kind;
use crate::plan::{Action, Plan, Target};

/// Writes that were admitted before a limit was in force have landed by then.
const RECOUNT_NEW: Duration = Duration::from_secs(1);

/// A quota as it was before the count, and what was counted for it.
#[derive(Debug)]
pub(super) struct Tally {
    pub(super) quota: Object,
    pub(super) counted: Amounts,
    /// It names something that is unknown or could not be listed.
    pub(super) has_gaps: bool,
}

/// `quotas` are read after the count. What was debited meanwhile may be missing in it, so it is added: too much for a moment,
/// never too little. A debit that comes later still makes the write conflict.
pub(super) fn plan(tallies: &[Tally], quotas: Vec<Object>) -> Plan {
    let mut plan = Plan::waiting(RECOUNT);
    for quota in quotas {
        // Else its change wakes the next pass.
        let is_same =
            |tally: &&Tally| tally.quota.uid() == quota.uid() && tally.quota.get("/spec") == quota.get("/spec");
        let Some(tally) = tallies.iter().find(is_same) else { continue };
        let [hard, shown_hard, shown] =
            ["/spec/hard", "/status/hard", "/status/used"].map(|at| Amounts::read(quota.get(at)));
        let debited = shown.clone().beyond(&Amounts::read(tally.quota.get("/status/used"))).named_in(&tally.counted);
        let mut used = shown.clone().named_in(&hard);
        used.replace_by(tally.counted.clone());
        used.add(&debited);
        if !debited.is_empty() {
            plan.look_again_in(Duration::ZERO);
        } else if hard != shown_hard {
            plan.look_again_in(RECOUNT_NEW);
        } else if tally.has_gaps {
            plan.look_again_in(RECOUNT_UNKNOWN);
        }
        if hard != shown_hard || used != shown {
            plan.actions.push(write(quota, &hard, &used));
        }
    }
    plan
}

/// Under the quota's resourceVersion.
pub(super) fn write(quota: Object, hard: &Amounts, used: &Amounts) -> Action {
    let namespace = quota.namespace().unwrap_or_default();
    let target = Target::namespaced(Kind::ResourceQuota.resource(), namespace, quota.name());

    let mut body = quota.into_value();
    body["apiVersion"] = json!("v1");
    body["kind"] = json!("ResourceQuota");
    body["status"] = json!({"hard": hard, "used": used});
    Action::Replace { target, subresource: "status", body }
}

#[cfg(test)]
mod tests {
    use serde_json::Value;

    use super::*;

    /// What is written as used, and after how many seconds it is counted again.
    fn planned(before: &str, counted: Option<&str>, after: &str) -> (Vec<Value>, u64) {
        let quota = |used: &str| {
            let status = json!({"hard": {"pods": "9"}, "used": {"pods": used}});
            Object::from_value(json!({"metadata": {"name": "q"}, "spec": {"hard": {"pods": "9"}}, "status": status}))
                .unwrap()
        };
        let has_gaps = counted.is_none();
        let counted = Amounts::read(counted.map(|count| json!({"pods": count})).as_ref());
        let plan = plan(&[Tally { quota: quota(before), counted, has_gaps }], vec![quota(after)]);
        let used = plan.actions.iter().map(|action| match action {
            Action::Replace { body, .. } => body["status"]["used"]["pods"].clone(),
            other => panic!("{other:?}"),
        });
        (used.collect(), plan.look_again.unwrap().as_secs())
    }

    #[test]
    fn only_what_is_known_to_be_unused_is_given_back() {
        assert_eq!(planned("5", Some("5"), "5"), (vec![], 300));
        assert_eq!(planned("5", Some("2"), "5"), (vec![json!("2")], 300));
        assert_eq!(planned("5", Some("2"), "7"), (vec![json!("4")], 0), "two were debited during the count");
        assert_eq!(planned("5", None, "7"), (vec![], 10), "pods could not be listed");
    }
}

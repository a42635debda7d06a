//! Nobody may grant what they do not hold, unless they hold the right to do just that.

use quorate_apiserver_pki::identity::Identity;

use super::index::RoleIndex;
use super::rule::{Rule, missing, quoted_list};

/// About 100,000 combinations of verb, group, resource and name. A role of a few kilobytes can name billions.
const MAX_EXPANDED_BYTES: usize = 12 << 20;
const TOO_MANY: &str = "the rules name too many permissions to compare with those held: split the role, or have it \
                        granted by a user who may escalate and bind";

/// Whether `identity` holds every one of `wanted` in `namespace` (empty: everywhere); else the refusal's text.
pub fn confirm(roles: &RoleIndex, identity: &Identity, namespace: &str, wanted: &[&Rule]) -> Result<(), String> {
    if wanted.iter().map(|rule| rule.expanded_bytes()).fold(0, usize::saturating_add) > MAX_EXPANDED_BYTES {
        return Err(TOO_MANY.to_owned());
    }
    let held = roles.rules_for(identity, namespace);
    let missing = missing(&held.rules, wanted);
    if missing.is_empty() {
        return Ok(());
    }
    let mut descriptions: Vec<String> = missing.iter().map(Rule::describe).collect();
    descriptions.sort();
    descriptions.dedup();
    let mut text = format!(
        "user {:?} (groups={}) is attempting to grant RBAC permissions not currently held:\n{}",
        identity.user,
        quoted_list(&identity.groups),
        descriptions.join("\n")
    );
    if !held.dangling.is_empty() {
        text = format!("{text}; resolution errors: {}", super::message::aggregate(&held.dangling));
    }
    Err(text)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::authorize::index::Kind;

    #[test]
    fn the_refusal_lists_what_is_missing() {
        let mut roles = RoleIndex::default();
        let role = json!({"rules": [{"apiGroups": [""], "resources": ["pods"], "verbs": ["get"]}]});
        roles.set(Kind::ClusterRole, "", "r", Some(role.to_string().as_bytes()));
        let binding =
            json!({"roleRef": {"kind": "ClusterRole", "name": "r"}, "subjects": [{"kind": "User", "name": "ann"}]});
        roles.set(Kind::RoleBinding, "a", "b", Some(binding.to_string().as_bytes()));
        let ann = Identity::new("ann", &["team"]).authenticated();
        let rule: Rule = serde_json::from_value(role["rules"][0].clone()).unwrap();
        assert_eq!(confirm(&roles, &ann, "a", &[&rule]), Ok(()));
        assert_eq!(
            confirm(&roles, &ann, "b", &[&rule]).unwrap_err(),
            "user \"ann\" (groups=[\"team\" \"system:authenticated\"]) is attempting to grant RBAC permissions not \
             currently held:\n{APIGroups:[\"\"], Resources:[\"pods\"], Verbs:[\"get\"]}"
        );
    }
}

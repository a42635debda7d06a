use serde_json::json;

use super::*;
use crate::testing::{check, stored, with};

#[test]
fn the_defaults_are_valid_and_stored_as_they_are_written() {
    for (strategy, objects) in [(&FLOW_SCHEMA, defaults::schemas()), (&PRIORITY_LEVEL, defaults::levels())] {
        for object in objects {
            assert_eq!(stored(strategy, object.clone())["spec"], object["spec"]);
        }
    }
}

#[test]
fn schemas_are_judged() {
    let rules = json!([{
        "subjects": [{"kind": "User", "group": {"name": "g"}}],
        "nonResourceRules": [{"verbs": ["*", "get"], "nonResourceURLs": ["/a/*", "/a*"]}],
    }]);
    let faults = [
        "spec.rules[0].subjects[0].user: Required value: user is required when subject kind is 'User'",
        "spec.rules[0].subjects[0].group: Forbidden: group is forbidden when subject kind is not 'Group'",
        "spec.rules[0].nonResourceRules[0].verbs: Invalid value: [\"*\",\"get\"]: if '*' is present, must not specify other verbs",
        "spec.rules[0].nonResourceRules[0].nonResourceURLs[1]: Invalid value: \"/a*\": wildcard can only do suffix matching",
    ];
    let first =
        "spec.matchingPrecedence: Invalid value: 1: only the schema named 'exempt' may have matchingPrecedence 1";
    check(
        &FLOW_SCHEMA,
        &defaults::schemas()[1],
        &[("/spec/rules", rules, &faults), ("/spec/matchingPrecedence", json!(1), &[first])],
    );
}

#[test]
fn a_hand_is_dealt_from_sixty_bits() {
    let level = with(&defaults::levels()[2], "/spec/limited/limitResponse/queuing/queues", json!(64));
    let hand = "/spec/limited/limitResponse/queuing/handSize";
    let fault = "spec.limited.limitResponse.queuing.handSize: Invalid value: 11: required entropy bits of deckSize 64 and \
                 handSize 11 should not be greater than 60";
    check(&PRIORITY_LEVEL, &level, &[(hand, json!(10), &[]), (hand, json!(11), &[fault])]);
}

//! Managers that stay JSON come to the same bytes as those that are decoded whole.

use proptest::prelude::*;
use serde_json::{Value, json};

use super::super::{FieldSet, Filter, Managed, PathElement, Write, update, update_encoded};
use super::properties::{sets, wishes};
use super::{Story, fields, time};
use crate::codec::MAX_DEPTH;
use crate::object::EncodedManagers;

/// Enough of them to reach the limit on managers, with names that need escapes.
const MANAGERS: [&str; 8] = ["", "unknown", "a", "b", "c", "d", "quo\"te", "é\n"];
const VERSIONS: &[&str] = &["v1", "v2"];

#[derive(Clone, Debug)]
struct Step {
    manager: &'static str,
    version: &'static str,
    subresource: &'static str,
    is_apply: bool,
    seconds: i64,
    content: Value,
}

fn steps() -> impl Strategy<Value = Vec<Step>> {
    let manager = prop::sample::select(&MANAGERS[..]);
    let version = prop::sample::select(&["v1", "v1", "v1", "v2"][..]);
    let subresource = prop::sample::select(&["", "status"][..]);
    let content = (wishes(), prop::option::of("[a-b]"), "[a\"\\\\:,}]{1,2}").prop_map(|(mut pod, phase, key)| {
        pod["metadata"]["annotations"] = json!({key: "1"});
        pod["status"] = phase.map_or(json!({}), |phase| json!({"phase": phase}));
        pod
    });

    let step = (manager, version, subresource, prop::bool::weighted(0.2), 0_i64..2, content);
    let step = step.prop_map(|(manager, version, subresource, is_apply, seconds, content)| Step {
        manager,
        version,
        subresource,
        is_apply,
        seconds,
        content,
    });
    prop::collection::vec(step, 1..30)
}

fn text(managed: &Managed) -> Option<String> {
    managed.write().map(|tree| tree.to_string())
}

fn encoded(set: &FieldSet) -> String {
    let mut out = String::new();
    set.encode(&mut out);
    out
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    #[test]
    fn updates_write_the_same_bytes(steps in steps()) {
        let mut story = Story::of("Pod", VERSIONS);
        let doors = [FieldSet::of_fields(["status"]), FieldSet::of_fields(["spec", "metadata"])];

        for step in steps {
            if step.is_apply {
                story.apply_as(step.manager, step.version, step.content, true).unwrap();
                prop_assert_eq!(story.managed.encode().map(|own| own.json().to_owned()), text(&story.managed));
                continue;
            }

            story.now += step.seconds;
            let new = fields(story.typed(step.content, step.version));
            let write = Write {
                manager: step.manager,
                api_version: step.version,
                subresource: step.subresource,
                time: time(story.now),
                door: Filter::AllBut(&doors[usize::from(!step.subresource.is_empty())]),
            };
            let before = text(&story.managed).map(EncodedManagers::new);
            let short = update_encoded(&story.live, &new, before.as_ref(), &write, &story.kind);
            if let Some(managed) = update(&story.live, &new, || story.managed.clone(), &write, &story.kind) {
                story.managed = managed;
            }
            story.live = new;

            prop_assert_eq!(short.map(|own| own.json().to_owned()), text(&story.managed));
        }
    }

    #[test]
    fn sets_have_the_text_of_their_tree(set in sets(), other in sets()) {
        let json = encoded(&set);

        prop_assert_eq!(&json, &set.to_json().to_string());
        prop_assert_eq!(FieldSet::decode(&json), Some(set.clone()));
        prop_assert!(other.may_intersect(&json) || other.intersection(&set).is_empty());
    }
}

#[test]
fn what_is_owned_too_deep_is_cut_at_the_same_step() {
    let mut set = FieldSet::default();
    let path = vec![PathElement::field("a"); MAX_DEPTH];
    for length in MAX_DEPTH - 8..=MAX_DEPTH {
        set.insert(&path[..length]);
        assert_eq!(encoded(&set), set.to_json().to_string());
    }
}

#[test]
fn a_manager_that_stands_twice_becomes_one() {
    let mut story = Story::config_map();
    story.update("twice", json!({"data": {"a": "1"}}));
    let entry = story.managed.write().unwrap()[0].take();
    let before = EncodedManagers::new(json!([entry, entry]).to_string());

    let new = fields(story.typed(json!({"data": {"a": "1"}, "immutable": true}), "v1"));
    let after = update_encoded(&story.live, &new, Some(&before), &story.write("other", "v1"), &story.kind).unwrap();
    assert_eq!(after.tree().as_array().unwrap().len(), 2);
}

#[test]
fn managers_that_cannot_be_read_are_dropped() {
    let story = Story::config_map();
    let new = fields(story.typed(json!({"data": {"a": "1"}}), "v1"));
    let write = story.write("m", "v1");
    let alone = update(&story.live, &new, Managed::default, &write, &story.kind).unwrap();

    for json in [r#"[{"manager":"x"}]"#, r#"[{"apiVersion":"v1","fieldsV1":{"#, "[{}]", "[{\"é"] {
        let before = EncodedManagers::new(json.to_owned());
        let after = update_encoded(&story.live, &new, Some(&before), &write, &story.kind);
        assert_eq!(after.map(|own| own.json().to_owned()), text(&alone), "{json}");
    }
}

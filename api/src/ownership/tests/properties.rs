use proptest::prelude::*;
use serde_json::{Value, json};

use super::super::{FieldSet, PathElement};
use super::Story;

fn step() -> impl Strategy<Value = PathElement> {
    prop_oneof![
        "[a-c]".prop_map(|name| PathElement::field(&name)),
        (0i64..3).prop_map(|port| PathElement::Key(vec![("port".to_owned(), json!(port))])),
        "[a-b]".prop_map(|text| PathElement::Value(Value::from(text))),
        (0i64..2).prop_map(PathElement::Index),
    ]
}

pub(super) fn sets() -> impl Strategy<Value = FieldSet> {
    prop::collection::vec(prop::collection::vec(step(), 1..4), 0..8).prop_map(|paths| {
        let mut set = FieldSet::default();
        for path in &paths {
            set.insert(path);
        }
        set
    })
}

/// What one manager may want of a pod: scalars, maps, sets, keyed lists with defaulted keys, atomic lists.
pub(super) fn wishes() -> impl Strategy<Value = Value> {
    let labels = prop::collection::btree_map("[a-c]", Just("1".to_owned()), 0..3);
    let finalizers = prop::collection::btree_set("x/[a-c]", 0..3);
    let ports = prop::collection::btree_set(80i64..83, 0..3)
        .prop_map(|ports| ports.into_iter().map(|port| json!({"containerPort": port})).collect::<Vec<_>>());
    let containers = prop::collection::btree_map("[a-c]", (ports, any::<bool>()), 0..3).prop_map(|containers| {
        let container = |(name, (ports, tty)): (String, (Vec<Value>, bool))| {
            let mut container = json!({"name": name, "image": "i"});
            if !ports.is_empty() {
                container["ports"] = Value::from(ports);
            }
            if tty {
                container["tty"] = json!(true);
                container["command"] = json!(["x", "y"]);
            }
            container
        };
        containers.into_iter().map(container).collect::<Vec<_>>()
    });
    (labels, finalizers, containers).prop_map(|(labels, finalizers, containers)| {
        let mut pod = json!({"metadata": {"name": "p"}});
        if !labels.is_empty() {
            pod["metadata"]["labels"] = json!(labels);
        }
        if !finalizers.is_empty() {
            pod["metadata"]["finalizers"] = json!(finalizers);
        }
        if !containers.is_empty() {
            pod["spec"]["containers"] = Value::from(containers);
        }
        pod
    })
}

proptest! {
    #[test]
    fn sets_obey_their_algebra(a in sets(), b in sets(), c in sets()) {
        prop_assert_eq!(a.union(&b), b.union(&a));
        prop_assert_eq!([&a, &b, &c].into_iter().cloned().collect::<FieldSet>(), a.union(&b).union(&c));
        let mut both = a.clone();
        both.absorb(b.clone());
        prop_assert_eq!(both, a.union(&b));
        prop_assert_eq!(a.intersection(&b), b.intersection(&a));
        prop_assert_eq!(a.union(&b).union(&c), a.union(&b.union(&c)));
        prop_assert_eq!(a.difference(&b).union(&a.intersection(&b)), a.clone());
        prop_assert!(a.difference(&b).intersection(&b).is_empty());
        prop_assert_eq!(a.union(&b).difference(&c), a.difference(&c).union(&b.difference(&c)));
        prop_assert_eq!(a.without(&b).union(&a.difference(&b)), a.difference(&b));
        prop_assert_eq!(a.union(&b).len() + a.intersection(&b).len(), a.len() + b.len());
    }

    #[test]
    fn sets_go_to_json_and_back(a in sets()) {
        prop_assert_eq!(FieldSet::from_json(&a.to_json()).unwrap(), a.clone());
        let mut rebuilt = FieldSet::default();
        for path in a.paths() {
            prop_assert!(a.has(&path));
            rebuilt.insert(&path);
        }
        prop_assert_eq!(rebuilt, a);
    }

    #[test]
    fn applying_again_changes_nothing(first in wishes(), second in wishes()) {
        let mut story = Story::of("Pod", &["v1"]);
        story.apply("a", first).unwrap();
        story.apply("b", second.clone()).unwrap();
        let (live, owners) = (story.live.clone(), story.owners());
        prop_assert!(!story.apply("b", second).unwrap());
        prop_assert_eq!(story.live, live);
        prop_assert_eq!(story.managed.iter().count(), owners.lines().count());
    }

    /// Whoever leaves takes what was its own, and nothing else.
    #[test]
    fn what_was_owned_alone_goes_with_its_owner(first in wishes(), second in wishes()) {
        let mut alone = Story::of("Pod", &["v1"]);
        alone.apply("a", first.clone()).unwrap();
        let mut both = Story::of("Pod", &["v1"]);
        both.apply("a", first).unwrap();
        both.apply("b", second).unwrap();
        both.apply("b", json!({"metadata": {"name": "p"}})).unwrap();
        prop_assert_eq!(both.content(), alone.content());
    }
}

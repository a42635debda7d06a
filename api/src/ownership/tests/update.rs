use serde_json::json;

use super::super::{BadEntry, Given, MAX_UPDATE_MANAGERS, Managed, nothing};
use super::{Story, fields};
use crate::ownership::usual_replicas;

#[test]
fn the_writer_owns_what_it_changed_and_nobody_what_is_gone() {
    let mut story = Story::config_map();
    story.update("a", json!({"metadata": {"name": "m", "labels": {"l": "1"}}, "data": {"x": "1", "y": "1"}}));
    assert_eq!(
        story.owners(),
        "a Update 01 {\"f:data\":{\".\":{},\"f:x\":{},\"f:y\":{}},\"f:metadata\":{\"f:labels\":{\".\":{},\"f:l\":{}}}}\n"
    );
    story.update("b", json!({"metadata": {"name": "m"}, "data": {"x": "2", "y": "1", "z": "1"}}));
    assert_eq!(
        story.owners(),
        "a Update 01 {\"f:data\":{\".\":{},\"f:y\":{}}}\n\
         b Update 02 {\"f:data\":{\"f:x\":{},\"f:z\":{}}}\n"
    );
    story.update("b", json!({"metadata": {"name": "m"}, "data": {"x": "2"}}));
    assert_eq!(story.owners(), "a Update 01 {\"f:data\":{}}\nb Update 02 {\"f:data\":{\"f:x\":{}}}\n");
}

#[test]
fn identity_and_bookkeeping_are_nobodys() {
    let mut story = Story::config_map();
    story.update(
        "a",
        json!({"metadata": {"name": "m", "namespace": "n", "uid": "u", "creationTimestamp": "2026-01-01T00:00:00Z"}}),
    );
    assert_eq!(story.owners(), "");
}

#[test]
fn what_did_not_change_leaves_managers_and_times_alone() {
    let mut story = Story::config_map();
    story.update("a", json!({"data": {"x": "1"}}));
    let before = story.owners();
    story.update("b", json!({"data": {"x": "1"}}));
    assert_eq!(story.owners(), before);
}

#[test]
fn elements_of_lists_are_owned_by_their_keys_defaults_filled_in() {
    let mut story = Story::of("Service", &["v1"]);
    story.update("a", json!({"spec": {"ports": [{"port": 80}, {"port": 53, "protocol": "UDP"}]}}));
    assert_eq!(
        story.owners(),
        concat!(
            r#"a Update 01 {"f:spec":{".":{},"f:ports":{".":{},"#,
            r#""k:{\"port\":53,\"protocol\":\"UDP\"}":{".":{},"f:port":{},"f:protocol":{}},"#,
            r#""k:{\"port\":80,\"protocol\":\"TCP\"}":{".":{},"f:port":{}}}}}"#,
            "\n"
        )
    );
}

#[test]
fn a_new_objects_empty_parts_are_nobodys() {
    let kind = super::Kind { kind: "Pod", versions: &["v1"] };
    let shape = super::Versions::shape(&kind, "v1").unwrap();
    assert_eq!(nothing(shape), fields(json!({"metadata": {}, "spec": {"containers": null}, "status": {}})));
}

#[test]
fn the_oldest_of_too_many_managers_become_one() {
    let mut story = Story::config_map();
    for at in 0..MAX_UPDATE_MANAGERS + 2 {
        let data: serde_json::Map<_, _> = (0..=at).map(|at| (format!("k{at:02}"), json!("v"))).collect();
        story.update(&format!("m{at:02}"), json!({"data": data}));
    }
    let owners = story.owners();
    let lines: Vec<&str> = owners.lines().collect();
    assert_eq!(lines.len(), MAX_UPDATE_MANAGERS);
    assert_eq!(lines[0], r#"ancient-changes Update 03 {"f:data":{".":{},"f:k00":{},"f:k01":{},"f:k02":{}}}"#);
    assert_eq!(lines[1], r#"m03 Update 04 {"f:data":{"f:k03":{}}}"#);
}

#[test]
fn what_a_writer_says_of_managers_counts_if_it_can_be_read() {
    let good = json!([{"manager": "m", "operation": "Update", "apiVersion": "v1", "fieldsType": "FieldsV1",
        "fieldsV1": {"f:data": {}}, "time": "2026-01-01T00:00:00Z"}]);
    let read = Managed::read(Some(&good)).unwrap();
    assert_eq!(read.write(), Some(good.clone()));
    assert_eq!(Given::read(Some(&good)), Given::Managers(read));
    for reset in [json!([]), json!([{}]), json!([{"time": null, "manager": ""}])] {
        assert_eq!(Given::read(Some(&reset)), Given::Reset, "{reset}");
    }
    for (entry, why) in [
        (json!({"operation": "Merge"}), BadEntry::Operation),
        (json!({"operation": "Apply"}), BadEntry::ApiVersion),
        (json!({"operation": "Apply", "apiVersion": "v1"}), BadEntry::NoFieldsType(0)),
    ] {
        let field = json!([entry]);
        assert_eq!(Managed::read(Some(&field)), Err(why));
        assert_eq!(Given::read(Some(&field)), Given::Nothing);
    }
    assert_eq!(Given::read(None), Given::Nothing);
}

#[test]
fn who_scales_owns_the_replicas() {
    let entry = |manager: &str, subresource: &str, operation: &str, version: &str, fields| {
        let mut entry = json!({"manager": manager, "operation": operation, "apiVersion": version,
            "fieldsType": "FieldsV1", "fieldsV1": fields});
        if !subresource.is_empty() {
            entry["subresource"] = json!(subresource);
        }
        entry
    };
    let both = json!({"f:spec": {"f:replicas": {}, "f:selector": {}}});
    let replicas = json!({"f:spec": {"f:replicas": {}}});
    let selector = json!({"f:spec": {"f:selector": {}}});
    let read = |entries: serde_json::Value| Managed::read(Some(&entries)).unwrap();
    let parent =
        read(json!([entry("a", "", "Apply", "apps/v1", &both), entry("u", "", "Update", "apps/v1", &selector)]));
    let scale = parent.to_scale(&usual_replicas);
    assert_eq!(scale, read(json!([entry("a", "", "Apply", "autoscaling/v1", &replicas)])));
    assert_eq!(parent.clone().after_scale(scale, "apps/v1", &usual_replicas), parent);
    let stolen = read(json!([entry("kubectl", "scale", "Update", "autoscaling/v1", &replicas)]));
    let expected = read(json!([
        entry("a", "", "Apply", "apps/v1", &selector),
        entry("kubectl", "scale", "Update", "apps/v1", &replicas),
        entry("u", "", "Update", "apps/v1", &selector),
    ]));
    assert_eq!(parent.after_scale(stolen, "apps/v1", &usual_replicas).write(), expected.write());
}

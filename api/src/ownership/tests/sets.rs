use serde_json::json;

use super::super::{FieldSet, Filter, Managed, Steps};
use super::set;

#[track_caller]
fn is(set: &FieldSet, json: &str) {
    assert_eq!(set.to_json().to_string(), json);
}

#[test]
fn every_kind_of_step_goes_there_and_back() {
    let text = concat!(
        r#"{"f:a":{},"f:b":{".":{},"f:c":{}},"i:3":{},"k:{\"containerPort\":80,\"protocol\":\"TCP\"}":{".":{},"f:name":{}},"#,
        r#""v:\"x\"":{},"v:1":{}}"#
    );
    is(&set(text), text);
    let paths: Vec<String> = set(text).paths().iter().map(|path| Steps(path).to_string()).collect();
    assert_eq!(
        paths,
        [
            ".a",
            ".b",
            r#"[containerPort=80,protocol="TCP"]"#,
            "[=1]",
            r#"[="x"]"#,
            "[3]",
            ".b.c",
            r#"[containerPort=80,protocol="TCP"].name"#
        ]
    );
}

#[test]
fn steps_of_a_later_version_are_passed_over_and_nonsense_is_refused() {
    is(&set(r#"{"f:a":{},"z:b":{}}"#), r#"{"f:a":{}}"#);
    for bad in [r#"{"a":{}}"#, r#"{"k:x":{}}"#, r#"{"v:":{}}"#, r#"{"i:x":{}}"#, r#"{"f:a":1}"#, "[]"] {
        assert!(FieldSet::from_json(&serde_json::from_str(bad).unwrap()).is_err(), "{bad}");
    }
}

#[test]
fn steps_are_read_in_any_order_and_several_spellings_are_one() {
    is(
        &set(
            r#"{"k:{\"a\":1}":{"f:y":{}},"k:{\"a\":1.0}":{"f:x":{"f:b":{}}},"k:{\"a\": 1}":{".":{},"f:x":{"f:a":{}}}}"#,
        ),
        r#"{"k:{\"a\":1}":{".":{},"f:x":{"f:a":{},"f:b":{}},"f:y":{}}}"#,
    );
    // As texts they go up, as numbers down. One by one it would take minutes to put each before all others.
    let key = |number: i64| format!(r#"k:{{"port":{number}}}"#);
    let fields: serde_json::Map<_, _> = (100_000..200_000).map(|number| (key(-number), json!({}))).collect();
    let read = FieldSet::from_json(&fields.into()).unwrap();
    let paths = read.paths();
    assert_eq!((paths.len(), Steps(&paths[0]).to_string().as_str()), (100_000, "[port=-199999]"));
    assert!(paths.is_sorted() && read.has(&paths[99_999]));
}

#[test]
fn a_path_says_nothing_of_those_below_it() {
    let both = set(r#"{"f:a":{".":{},"f:b":{}}}"#);
    let (upper, lower) = (set(r#"{"f:a":{}}"#), set(r#"{"f:a":{"f:b":{}}}"#));
    assert_eq!(both.difference(&upper), lower);
    assert_eq!(both.difference(&lower), upper);
    assert_eq!(upper.union(&lower), both);
    assert!(upper.intersection(&lower).is_empty());
    assert!(both.without(&upper).is_empty());
    assert_eq!(both.without(&lower), upper);
}

#[test]
fn a_door_lets_through_what_it_is_for() {
    let containers =
        r#"{"f:spec":{"f:containers":{"k:{\"name\":\"a\"}":{".":{},"f:image":{},"f:resources":{"f:limits":{}}}}}}"#;
    let status = FieldSet::of_fields(["status"]);
    is(&Filter::AllBut(&status).of(set(r#"{"f:data":{},"f:status":{"f:x":{}}}"#)), r#"{"f:data":{}}"#);
    assert_eq!(
        Filter::All.of(set(containers)).to_json(),
        json!(serde_json::from_str::<serde_json::Value>(containers).unwrap())
    );
}

#[test]
fn what_lies_within_an_atomic_part_is_the_part() {
    let kind = super::Kind { kind: "Service", versions: &["v1"] };
    let fields = r#"{"f:spec":{"f:ports":{"k:{\"port\":1,\"protocol\":\"TCP\"}":{"f:name":{}}},"f:selector":{"f:a":{}},"f:type":{}}}"#;
    let field = json!([{"manager": "m", "operation": "Update", "apiVersion": "v1", "fieldsType": "FieldsV1",
        "fieldsV1": serde_json::from_str::<serde_json::Value>(fields).unwrap()}]);
    let managed = Managed::read(Some(&field)).unwrap().reconciled(&kind);
    let expected =
        r#"{"f:spec":{"f:ports":{"k:{\"port\":1,\"protocol\":\"TCP\"}":{"f:name":{}}},"f:selector":{},"f:type":{}}}"#;
    assert_eq!(managed.write().unwrap()[0]["fieldsV1"].to_string(), expected);
}

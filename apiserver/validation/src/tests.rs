//! One case of each sort, and the hostile ones. `tests/scripts/custom-*.yaml` hold many more against kube-apiserver.

use serde_json::json;

use super::*;
use crate::json_path::JsonPath;
use crate::pattern::PatternCheck;

const TOO_MUCH: &str =
    "<nil>: Forbidden: validation takes more than 10000000 steps: simplify the schema or shrink the value";

fn around(field: &Value) -> Value {
    json!({"type": "object", "properties": {"a": field}})
}

/// Of the field `a`.
fn judged(field: &Value, new: Value, old: Option<Value>) -> Vec<String> {
    let (source, new, old) = (around(field), json!({"a": new}), old.map(|old| json!({"a": old})));
    let schema = Structural::read(&source);
    let found =
        Validator::new(&source, &schema).validate(&schema, Write { new: &new, old: old.as_ref(), only_status: false });
    found
        .errors
        .iter()
        .map(ToString::to_string)
        .chain(found.warnings.iter().map(|it| format!("Warning: {it}")))
        .collect()
}

#[test]
fn cases_have_their_findings() {
    for case in include_str!("tests.txt").split("\n\n").skip(1) {
        let part =
            |mark| case.lines().find_map(|line| line.strip_prefix(mark)).map(|json| json.parse::<Value>().unwrap());
        let schema = part("schema ").unwrap();
        let found = match part("new ") {
            Some(new) => judged(&schema, new, part("old ")),
            None => definition::check(&around(&schema), &FieldPath::new("root"), &[])
                .iter()
                .map(ToString::to_string)
                .collect(),
        };
        assert_eq!(found, case.lines().filter_map(|line| line.strip_prefix("  ")).collect::<Vec<_>>(), "{case}");
    }
}

#[test]
fn formats_tell_good_from_bad() {
    for (name, good, bad) in [
        ("byte", "YQ==", "YQ"),
        ("cidr", "010.0.0.0/8", "10.0.0.0"),
        ("creditcard", "4111 1111 1111 1111", "4111111111111112"),
        ("date-time", "2020-02-29t23:59:59.5+01:00", "2021-02-29T00:00:00Z"),
        ("duration", "3 days", "1y"),
        ("email", "Ann <a@b.c>", "a..b@c"),
        ("hostname", "ab-c.de", "a-.de"),
        ("isbn", "080442957X", "9780306406158"),
        ("mac", "0011.22aa.bbcc", "00-11-22"),
        ("uri", "/a", "a"),
        ("uuid4", "123e4567e89b42d3a456426614174000", "123e4567-e89b-42d3-c456-426614174000"),
    ] {
        assert_eq!([good, bad].map(|text| format::refuses(name, text)), [false, true], "{name}");
    }
}

#[test]
fn a_pattern_never_backtracks_and_a_large_one_is_not_run_over_a_large_text() {
    let text = "a".repeat(100) + "!";
    assert_eq!(
        judged(&json!({"type": "string", "pattern": "^(a+)+$"}), json!(text), None),
        [format!("a: Invalid value: \"{text}\": a in body should match '^(a+)+$'")]
    );
    assert_eq!(
        judged(&json!({"type": "string", "pattern": "a[ab]{1000}c"}), json!("ab".repeat(500_000)), None),
        [TOO_MUCH]
    );
}

#[test]
fn what_is_too_much_work_does_not_pass_under_a_negation() {
    let schema = json!({"type": "string", "not": {"not": {"pattern": "a[ab]{1000}c"}}});
    assert_eq!(judged(&schema, json!("ab".repeat(500_000)), None), [TOO_MUCH]);
    let schema = json!({"type": "string", "allOf": vec![json!({"minLength": 1}); 1000]});
    assert_eq!(judged(&schema, json!("a".repeat(1_000_000)), None), [TOO_MUCH]);
}

#[test]
fn rules_share_one_budget() {
    let rules = vec![json!({"rule": "!self.contains('b')"}); 200];
    assert_eq!(
        judged(&json!({"type": "string", "x-kubernetes-validations": rules}), json!("a".repeat(1_000_000)), None),
        [
            "a: Invalid value: \"string\": validation failed due to running out of cost budget, no further validation rules will be run"
        ]
    );
}

#[test]
fn huge_definitions_are_refused() {
    let wide = json!({"a".repeat(100_000): vec![json!({}); 1000]});
    assert_eq!(definition::excess(&wide).unwrap(), "must have fewer fields, shorter names or less nesting");
    assert_eq!(definition::excess(&json!(vec![0; 65])).unwrap(), "must have at most 64 versions");
    let ruled = |count| definition::excess(&json!({"x-kubernetes-validations": vec![0; count]}));
    assert_eq!([ruled(10_000), ruled(10_001)], [None, Some("must have at most 10000 validation rules".to_owned())]);
    let patterns: Vec<String> = (0..1000).map(|number| format!("[ab]{{1000}}{number}")).collect();
    let mut check = PatternCheck::default();
    let faults: Vec<String> = patterns.iter().filter_map(|pattern| check.fault(pattern)).collect();
    assert_eq!(faults, ["the patterns of the schema are too large together"]);
}

#[test]
fn paths_find_their_first_value_or_give_up() {
    let object = json!({"list": [{"type": "A", "size": 1}, {"type": "B)", "size": 2}], "a.b": 3});
    let first = |path: &str, object: &Value| JsonPath::parse(path).unwrap().first(object).cloned();
    let paths = [
        r#".list[?(@.type=="B)")].size"#,
        ".list[?(@.size < 2)].type",
        ".list[-1].size",
        "..size",
        r".a\.b",
        ".list[2]",
    ];
    assert_eq!(json!(paths.map(|path| first(path, &object))), json!([2, "A", 2, 1, 3, null]));
    let nested = (0..60).fold(json!(1), |inner, _| json!([inner]));
    assert_eq!([first(&"[0]".repeat(60), &nested), first(&"[0,0]".repeat(60), &nested)], [Some(json!(1)), None]);
}

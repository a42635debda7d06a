//! CEL: the crate's cases, with operands swapped for extreme ones and with words of the grammar put in.

use std::sync::LazyLock;

use quorate_cel::{Bindings, CALL_COST_MAX, Environment, Shape, Value};
use serde_json::Value as Json;

use crate::Input;

const CASES: &str = concat!(
    include_str!("../../../cel/cases/language.txt"),
    include_str!("../../../cel/cases/libraries.txt"),
    include_str!("../../../cel/cases/faults.txt"),
);
const WORDS: &str = r#"( ) [ ] { } , . .? ? : ! - + * / % == < && || ' " \ ` é 0 -1 9223372036854775807 -9223372036854775808 1e308 1u null '' [] {} dyn( object self .map(x,[x,x]) .all(k,v, Object{a: %.9e \\p{ {9}"#;

/// Nothing succeeds beyond the budget, and an expression gives the same for the same cost each time.
pub fn cel(input: &mut Input<'_>) {
    static SUBJECT: LazyLock<Json> =
        LazyLock::new(|| include_str!("../../../cel/cases/subject.json").parse().expect("JSON"));
    let cases: Vec<_> = CASES.lines().filter(|line| !line.starts_with(' ')).collect();
    let words: Vec<_> = WORDS.split(' ').collect();
    let pieces =
        |case: &'static str| case.as_bytes().chunk_by(|a, b| a.is_ascii_alphanumeric() && b.is_ascii_alphanumeric());
    let mut source: Vec<Vec<u8>> = pieces(cases[input.below(cases.len())]).map(Vec::from).collect();
    for _ in 0..input.below(4) {
        let at = input.below(source.len());
        source[at] = match input.below(4) {
            0 => input.phrase(&words),
            1 => {
                let other: Vec<_> = pieces(cases[input.below(cases.len())]).collect();
                input.pick(&other).to_vec()
            }
            _ => input.pick(&words).as_bytes().to_vec(),
        };
    }
    let (shape, value) = (Shape::of_schema(&SUBJECT["schema"], true).expect("a type"), &SUBJECT["value"]);
    let environment = Environment::new().mutations().variable("self", shape.clone()).variable("object", Shape::any());
    let Ok(program) = environment.compile(&String::from_utf8_lossy(&source.concat())) else { return };
    let mut bindings = Bindings::new().with("self", Value::typed(value, &shape)).with("object", Value::json(value));
    let [first, second] = [(); 2].map(|()| {
        let outcome = program.eval(&mut bindings);
        (outcome.value.and_then(|value| value.to_json()), outcome.cost)
    });
    assert!(first.0.is_err() || first.1 <= CALL_COST_MAX, "{}", program.source());
    assert_eq!(first, second, "{}", program.source());
}

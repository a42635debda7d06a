mod canonical;
mod encodings;
mod validation;

use proptest::prelude::*;
use serde_json::Value;

use crate::schema::{self, Type};

pub(super) fn kind(version: &str, kind: &str) -> &'static Type {
    schema::for_version_kind(version, kind).unwrap()
}

/// Values whose texts look like numbers or syntax, or are long enough to be folded.
pub(super) fn any_json() -> impl Strategy<Value = Value> {
    const TEXT: &str = "[-+0-9._exn~<:]{0,4}|[ a\n#:'\"?|-]{0,6}|[a-c ']{70,140}[\t\n]?|.{0,4}";
    let scalar = prop_oneof![
        any::<Option<bool>>().prop_map(Value::from),
        (any::<i64>(), 0..64).prop_map(|(number, shift)| Value::from(number >> shift)),
        any::<i32>().prop_map(|number| Value::from(f64::from(number) + 0.5)),
        TEXT.prop_map(Value::from),
    ];
    scalar.prop_recursive(3, 16, 4, |inner| {
        prop_oneof![
            prop::collection::vec(inner.clone(), 0..4).prop_map(Value::Array),
            prop::collection::vec((TEXT, inner), 0..4).prop_map(Value::from_iter),
        ]
    })
}

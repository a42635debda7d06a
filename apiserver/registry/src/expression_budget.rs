//! How much CEL one object may hold. Compiling takes time by the length of the text, cannot be interrupted, and is done
//! again by every member, so the text is measured before any of it is compiled.

use quorate_api::field::{FieldError, FieldPath};
use quorate_api::object::Object;
use quorate_env::KeyedSemaphore;
use serde_json::Value;
use tokio::sync::Semaphore;

const MAX_BYTES: usize = 256 << 10;
/// At once: the worst expression takes 200 MB to compile. Custom objects do not wait for these turns.
const MAX_COMPILATIONS: usize = 2;
pub(super) static COMPILATIONS: Semaphore = Semaphore::const_new(MAX_COMPILATIONS);
/// Tenants write expressions too, in their ResourceClaims.
pub(super) static NAMESPACE_SHARES: KeyedSemaphore<{ MAX_COMPILATIONS / 2 }> = KeyedSemaphore::new();
/// The fields that hold an expression, in all kinds.
const FIELDS: [&str; 4] = ["expression", "messageExpression", "rule", "valueExpression"];

/// An object that was stored with more may keep it, or it could not lose its finalizers.
pub(super) fn excess(new: &Object, old: Option<&Object>) -> Option<FieldError> {
    ["spec", "webhooks"].into_iter().find_map(|part| {
        let size = |object: &Object| object.as_map().get(part).map_or(0, bytes);
        let wanted = size(new);
        (wanted > MAX_BYTES && wanted > old.map_or(0, size)).then(|| {
            let why = format!("its CEL expressions have {wanted} bytes together, and may have {MAX_BYTES}");
            FieldError::forbidden(&FieldPath::new(part), why)
        })
    })
}

fn bytes(value: &Value) -> usize {
    let of_field = |(name, value): (&String, &Value)| match value {
        Value::String(source) if FIELDS.contains(&name.as_str()) => source.len(),
        other => bytes(other),
    };
    match value {
        Value::Array(items) => items.iter().map(bytes).sum(),
        Value::Object(fields) => fields.iter().map(of_field).sum(),
        _ => 0,
    }
}

/// Runs a validation whose length a user decides.
pub async fn aside<T: Send + 'static>(turns: &'static Semaphore, validation: impl FnOnce() -> T + Send + 'static) -> T {
    let turn = turns.acquire().await;
    quorate_env::blocking(move || {
        let _until_done = turn;
        validation()
    })
    .await
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn policy(size: usize) -> Object {
        let validation = json!({"expression": "true", "message": "free", "messageExpression": " ".repeat(size - 4)});
        Object::from_value(json!({"metadata": {"name": "long"}, "spec": {"validations": [validation]}})).unwrap()
    }

    #[test]
    fn expressions_count_together_and_may_not_grow_beyond_the_budget() {
        let told =
            |new: usize, old: Option<usize>| excess(&policy(new), old.map(policy).as_ref()).map(|it| it.to_string());
        let refusal = "spec: Forbidden: its CEL expressions have 262145 bytes together, and may have 262144";
        assert_eq!(told(MAX_BYTES, None), None);
        assert_eq!(told(MAX_BYTES + 1, None).as_deref(), Some(refusal));
        assert_eq!(told(MAX_BYTES + 1, Some(MAX_BYTES)).as_deref(), Some(refusal));
        assert_eq!(told(MAX_BYTES + 1, Some(MAX_BYTES + 1)), None);
    }
}

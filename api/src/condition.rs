//! Entries of `status.conditions`. A condition's `lastTransitionTime` changes only when its status does.
//!
//! Build one with [`new`] or [`bare`], add any further fields, and then [`set`] it in a list. A writer that replaces or
//! patches the list calls [`next`] instead, and one with typed conditions calls [`transition_time`].

use serde_json::{Value, json};

const TRANSITION_TIME: &str = "lastTransitionTime";

/// `"True"` or `"False"`.
pub fn status(holds: bool) -> &'static str {
    if holds { "True" } else { "False" }
}

/// A condition without a reason or a message, whose status has changed at `now`.
pub fn bare(kind: &str, status: &str, now: impl Into<Value>) -> Value {
    let mut condition = json!({"type": kind, "status": status});
    condition[TRANSITION_TIME] = now.into();
    condition
}

/// A condition whose status has changed at `now`.
pub fn new(kind: &str, status: &str, reason: &str, message: &str, now: impl Into<Value>) -> Value {
    let mut condition = bare(kind, status, now);
    condition["reason"] = reason.into();
    condition["message"] = message.into();
    condition
}

/// The transition time of a condition that has `status` at `now`. `previous` is its status and time so far.
pub fn transition_time<T: Clone>(previous: Option<(&str, Option<&T>)>, status: &str, now: T) -> T {
    match previous {
        Some((before, Some(since))) if before == status => since.clone(),
        _ => now,
    }
}

/// `condition` as the successor of the one of its type in `previous`.
pub fn next(previous: &[Value], mut condition: Value) -> Value {
    let before = previous.iter().find(|old| old["type"] == condition["type"]);
    let before = before.map(|old| (status_of(old), old.get(TRANSITION_TIME).filter(|time| time.is_string())));

    let now = condition[TRANSITION_TIME].take();
    condition[TRANSITION_TIME] = transition_time(before, status_of(&condition), now);
    condition
}

/// Replaces the condition of the same type in place, or appends this one.
pub fn set(conditions: &mut Vec<Value>, condition: Value) {
    let condition = next(conditions, condition);
    match conditions.iter_mut().find(|old| old["type"] == condition["type"]) {
        Some(old) => *old = condition,
        None => conditions.push(condition),
    }
}

fn status_of(condition: &Value) -> &str {
    condition["status"].as_str().unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_change_of_status_is_a_transition() {
        let mut conditions = Vec::new();
        set(&mut conditions, new("Ready", status(false), "Starting", "", "t0"));
        set(&mut conditions, bare("Stable", status(true), "t1"));

        set(&mut conditions, new("Ready", "False", "Failing", "no route", "t2"));
        let failing = json!({
            "type": "Ready", "status": "False", "reason": "Failing", "message": "no route", "lastTransitionTime": "t0",
        });
        let stable = json!({"type": "Stable", "status": "True", "lastTransitionTime": "t1"});
        assert_eq!(conditions, [failing, stable.clone()]);

        set(&mut conditions, bare("Ready", "True", "t3"));
        assert_eq!(conditions, [json!({"type": "Ready", "status": "True", "lastTransitionTime": "t3"}), stable]);
    }

    #[test]
    fn a_condition_without_a_time_gets_the_present() {
        let ready = bare("Ready", "True", "t1");
        for old in [json!({"type": "Ready", "status": "True"}), bare("Ready", "True", Value::Null)] {
            assert_eq!(next(&[old], ready.clone()), ready);
        }
    }
}

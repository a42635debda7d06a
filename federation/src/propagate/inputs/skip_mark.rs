//! The match condition that makes the hub's API server skip a webhook. It is on the hub's configuration, never on a copy.

use serde_json::{Value, json};

use crate::client::items;

const CONDITION: &str = "federation.quorate.io/runs-in-members";

pub(crate) fn is_set(webhook: &Value) -> bool {
    items(webhook, "/matchConditions").iter().any(|condition| condition["name"] == CONDITION)
}

pub(crate) fn set(webhook: &mut Value, is_skipped: bool) {
    if is_set(webhook) == is_skipped {
        return;
    }
    let mut conditions = items(webhook, "/matchConditions").to_vec();
    conditions.retain(|condition| condition["name"] != CONDITION);
    conditions.extend(is_skipped.then(|| json!({"name": CONDITION, "expression": "false"})));
    let Some(fields) = webhook.as_object_mut() else { return };
    fields.remove("matchConditions");
    fields.extend((!conditions.is_empty()).then(|| ("matchConditions".to_owned(), Value::Array(conditions))));
}

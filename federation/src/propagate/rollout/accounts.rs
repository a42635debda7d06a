//! Distinguishes a ServiceAccount that a revision revokes from one that it retires with the workloads that ran as it. Pure.

use serde_json::Value;

use super::revision::{Revision, key_of};
use crate::propagate::inputs::kinds::ObjectKey;

/// Each cluster recreates the default account, so deleting its template revokes nothing.
pub(in crate::propagate) fn is_revocable(key: &ObjectKey) -> bool {
    &*key.kind == "serviceaccount" && !key.is_default_account()
}

/// The workloads of `earlier` that need an account which `latest` has deleted. There are none if the account was revoked:
/// if it was deleted although a workload still runs as it, or if only its tokens were in use.
pub(in crate::propagate) fn former_users(account: &ObjectKey, earlier: &Revision, latest: &Revision) -> Vec<ObjectKey> {
    if users(account, latest).is_empty() { users(account, earlier) } else { Vec::new() }
}

fn users(account: &ObjectKey, revision: &Revision) -> Vec<ObjectKey> {
    let users = revision.objects.iter().filter(|(_, version)| names(&version.body["spec"], &account.name));
    users.map(|(object, _)| key_of(&account.namespace, object)).collect()
}

/// Custom resources have fields such as `serviceAccountName` and `serviceAccountRef.name` at any depth.
fn names(value: &Value, account: &str) -> bool {
    match value {
        Value::Object(fields) => fields.iter().any(|(field, value)| {
            field.starts_with("serviceAccount") && (value == account || value["name"] == account)
                || names(value, account)
        }),
        Value::Array(elements) => elements.iter().any(|element| names(element, account)),
        _ => false,
    }
}

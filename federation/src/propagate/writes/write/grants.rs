//! Orders the writes of roles and bindings, so that a member never pairs a subject with a rule that the hub did not.
//!
//! A write that only takes rights away goes out at once. One that adds a subject or a rule waits until the hub grants
//! all that it would grant together with the member's present objects. A binding that has to wait first loses its
//! removed subjects, so a role and its binding never wait for each other.
//!
//! Both sides are read from their API servers, because the watches of two kinds are not ordered with each other.

use serde_json::{Value, json};
use tokio::sync::MutexGuard;

use super::Task;
use crate::client::{Error, items, text};
use crate::propagate::MANAGED_LABEL;
use crate::propagate::decisions::rbac::{self, BINDINGS, CLUSTER_BINDINGS, CLUSTER_ROLES, ROLES};
use crate::propagate::inputs::kinds::ObjectKey;
use crate::propagate::link::{Link, Want};

pub(super) enum Clearance<'a> {
    /// Hold the guard until the write is answered.
    Write(Option<MutexGuard<'a, ()>>),
    Wait {
        message: String,
        /// The subjects to which the binding is reduced meanwhile.
        subjects: Option<Value>,
    },
}

/// Decides whether the rendered copy `body` may be written now.
pub(super) async fn clear<'a>(link: &'a Link, task: &Task, body: &Value) -> Result<Clearance<'a>, Error> {
    let Some(role) = rbac::role_of(body) else { return Ok(Clearance::Write(None)) };
    let present = match task.copy {
        Some(_) => link.rest.get(&task.kind.path(&task.key)).await?.unwrap_or_default(),
        None => Value::Null,
    };

    let is_role = role == task.key;
    let adds_rights = if is_role { rbac::adds_rules(body, &present) } else { rbac::adds_subjects(body, &present) };
    if !adds_rights || !is_role && is_members_cluster_role(link, &role).await? {
        return Ok(Clearance::Write(None));
    }

    let guard = link.role_lock(&role).lock().await;
    let obstacle =
        if is_role { check_role(link, &role, body).await? } else { check_binding(link, &role, body).await? };
    let Some(obstacle) = obstacle else { return Ok(Clearance::Write(Some(guard))) };

    let message = format!(
        "waits for {obstacle}, which may grant more in this cluster than on the hub; if this lasts, make the two equal, \
         or delete it in the cluster"
    );
    let kept = rbac::common_subjects(body, &present);
    let must_reduce = !is_role && (kept.len() < items(&present, "/subjects").len() || task.is_in_doubt());
    Ok(Clearance::Wait { message, subjects: must_reduce.then(|| json!(kept)) })
}

/// A ClusterRole that the hub does not place, such as `edit`, means what the member's administrator has defined.
async fn is_members_cluster_role(link: &Link, role: &ObjectKey) -> Result<bool, Error> {
    if !role.namespace.is_empty() || link.copies.lock().entries.contains_key(role) {
        return Ok(false);
    }

    // A new leader may not have listed the copy yet.
    Ok(link.rest.get(&role_path(role)).await?.is_some_and(|found| !link.is_source_of(role, &found)))
}

/// The object in the member that forbids writing this binding.
async fn check_binding(link: &Link, role: &ObjectKey, binding: &Value) -> Result<Option<String>, Error> {
    // The role's own write is checked when it arrives.
    let Some(present) = link.rest.get(&role_path(role)).await? else { return Ok(None) };

    let is_safe = !is_in_doubt(link, role, &present) && hub_grants(link, role, &present, binding).await?;
    Ok((!is_safe).then(|| role.to_string()))
}

/// The object in the member that forbids writing this role. The member's own bindings are its administrator's choice.
async fn check_role(link: &Link, role: &ObjectKey, body: &Value) -> Result<Option<String>, Error> {
    let mut bindings = Vec::new();
    let mut collect = |binding: Value| {
        if rbac::role_of(&binding).as_ref() == Some(role) && link.is_source_of(&rbac::key_of(&binding), &binding) {
            bindings.push(binding);
        }
    };
    link.rest.list_each(&BINDINGS, &role.namespace, MANAGED_LABEL, &mut collect).await?;
    if role.namespace.is_empty() {
        link.rest.list_each(&CLUSTER_BINDINGS, "", MANAGED_LABEL, &mut collect).await?;
    }

    for binding in &bindings {
        let key = rbac::key_of(binding);
        if is_in_doubt(link, &key, binding) || !hub_grants(link, role, body, binding).await? {
            let is_beside = key.namespace == role.namespace;
            return Ok(Some(if is_beside { key.to_string() } else { format!("{key} in namespace {}", key.namespace) }));
        }
    }
    Ok(None)
}

/// Whether the hub, at one moment, gave the rules of `role` to all subjects of `binding`.
async fn hub_grants(link: &Link, key: &ObjectKey, role: &Value, binding: &Value) -> Result<bool, Error> {
    let namespace = text(binding, "/metadata/namespace");
    let resource = if namespace.is_empty() { CLUSTER_BINDINGS } else { BINDINGS };
    let binding_path = resource.path(namespace, text(binding, "/metadata/name"));

    let hub = &link.hub.rest;
    let role_before = hub.get(&role_path(key)).await?.unwrap_or_default();
    let hub_binding = hub.get(&binding_path).await?.unwrap_or_default();
    let hub_role = hub.get(&role_path(key)).await?.unwrap_or_default();

    Ok(role_before == hub_role && !rbac::adds_rules(role, &hub_role) && !rbac::adds_subjects(binding, &hub_binding))
}

/// Whether an unanswered write can still change the object. Its own task ends the doubt by writing it again.
fn is_in_doubt(link: &Link, key: &ObjectKey, object: &Value) -> bool {
    let copies = link.copies.lock();
    let entry = copies.entries.get(key).filter(|entry| matches!(entry.want, Want::Apply(_) | Want::Leave(_)));
    entry.is_some_and(|entry| entry.unanswered.as_deref() == Some(text(object, "/metadata/resourceVersion")))
}

fn role_path(role: &ObjectKey) -> String {
    let resource = if role.namespace.is_empty() { CLUSTER_ROLES } else { ROLES };
    resource.path(&role.namespace, &role.name)
}

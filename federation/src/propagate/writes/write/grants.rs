//! Orders the writes of roles and bindings, so that a member never pairs a subject with a rule that the hub did not.
//!
//! A write that only takes rights away goes out at once. One that adds a subject or a rule waits until the hub grants
//! all that it would grant together with the member's present objects. A binding that has to wait first loses its
//! removed subjects, so a role and its binding never wait for each other.
//!
//! The ClusterRoles that an aggregated one collects count as that role, as far as the hub has placed them.
//!
//! Both sides are read from their API servers, because the watches of two kinds are not ordered with each other.

use std::sync::Arc;

use serde_json::{Value, json};
use tokio::sync::MutexGuard;

use super::Task;
use crate::client::{Error, items, text};
use crate::propagate::MANAGED_LABEL;
use crate::propagate::decisions::rbac::{self, BINDINGS, CLUSTER_BINDINGS, CLUSTER_ROLES, ROLES};
use crate::propagate::decisions::release::CLUSTER_ROLE;
use crate::propagate::decisions::render::{self, Target, contains};
use crate::propagate::inputs::kinds::ObjectKey;
use crate::propagate::link::{Link, Observed, Want};

pub(super) enum Clearance<'a> {
    /// Hold the guard until the write is answered.
    Write(Option<MutexGuard<'a, ()>>),
    Wait {
        message: String,
        /// The subjects to which the binding is reduced meanwhile.
        subjects: Option<Value>,
    },
}

/// Creates a missing role or binding without its rights. A creation can land late, even after the copy was deleted,
/// whereas the update that adds the rights has a precondition.
pub(super) async fn create_inert(
    link: &Link,
    task: &mut Task,
    target: &Target,
    body: &Value,
    path: &str,
) -> Result<(), Error> {
    let Some(mut inert) = task.copy.is_none().then(|| rbac::without_rights(body)).flatten() else { return Ok(()) };
    render::seal(&mut inert);

    let created = super::send(link, task, target, inert, None, path).await?;
    link.observe(&task.kind, created.clone(), true, false);
    task.copy = Some(Arc::new(Observed::new(&task.kind, created)?.0));
    Ok(())
}

/// Decides whether the rendered copy `body` may be written now.
pub(super) async fn clear<'a>(link: &'a Link, task: &Task, body: &Value) -> Result<Clearance<'a>, Error> {
    let Some(role) = rbac::role_of(body) else { return Ok(Clearance::Write(None)) };
    let present = match task.copy {
        Some(_) => link.rest.get(&task.kind.path(&task.key)).await?.unwrap_or_default(),
        None => Value::Null,
    };

    let is_role = role == task.key;
    // A ClusterRole's labels decide which others aggregate it.
    let adds_labels =
        || role.namespace.is_empty() && !contains(&present["metadata"]["labels"], &body["metadata"]["labels"]);
    let adds_rights =
        if is_role { rbac::adds_rules(body, &present) || adds_labels() } else { rbac::adds_subjects(body, &present) };
    if !adds_rights {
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

/// Whether the member may have copies of ClusterRoles. A new leader may not have listed them yet.
fn has_cluster_roles(link: &Link) -> bool {
    let copies = link.copies.lock();
    !copies.surveyed || copies.kinds.contains_key(CLUSTER_ROLE)
}

/// The object in the member that forbids writing this binding.
async fn check_binding(link: &Link, role: &ObjectKey, binding: &Value) -> Result<Option<String>, Error> {
    // The role's own write is checked when it arrives.
    let Some(present) = link.rest.get(&role_path(role)).await? else { return Ok(None) };

    // A ClusterRole that the hub does not place, such as `edit`, means what the member's administrator has defined.
    let is_members = role.namespace.is_empty()
        && !link.is_source_of(role, &present)
        && !link.copies.lock().entries.contains_key(role);
    let mut compared = Vec::from_iter((!is_members).then_some(&present));

    let is_aggregated = present["aggregationRule"].is_object() && has_cluster_roles(link);
    let roles = if is_aggregated { link.rest.list(&CLUSTER_ROLES, "", "").await?.items } else { Vec::new() };
    let parts = rbac::parts(&present, &roles);
    let mut aggregates = parts.iter().copied().chain([&present]).filter(|it| it["aggregationRule"].is_object());
    if let Some(lagging) = aggregates.find(|aggregate| is_aggregated && rbac::lags(aggregate, &roles)) {
        return Ok(Some(rbac::key_of(lagging).to_string()));
    }
    compared.extend(parts.into_iter().filter(|part| link.is_source_of(&rbac::key_of(part), part)));

    first_wider(link, &compared, binding).await
}

/// The first of the member's roles that may give the binding's subjects more than the hub does.
async fn first_wider(link: &Link, roles: &[&Value], binding: &Value) -> Result<Option<String>, Error> {
    for role in roles {
        let key = rbac::key_of(role);
        if is_in_doubt(link, &key, role) || !hub_grants(link, &key, role, binding).await? {
            return Ok(Some(key.to_string()));
        }
    }
    Ok(None)
}

/// The object in the member that forbids writing this role. The member's own bindings are its administrator's choice.
async fn check_role(link: &Link, role: &ObjectKey, body: &Value) -> Result<Option<String>, Error> {
    let roles =
        if role.namespace.is_empty() { link.rest.list(&CLUSTER_ROLES, "", "").await?.items } else { Vec::new() };
    let mut reached = vec![role.clone()];
    reached.extend(rbac::aggregates(body, &roles).into_iter().map(rbac::key_of));
    let mut parts = rbac::parts(body, &roles);
    parts.retain(|part| rbac::key_of(part) != *role && link.is_source_of(&rbac::key_of(part), part));

    let mut bindings = Vec::new();
    let mut collect = |binding: Value| {
        let is_concerned = rbac::role_of(&binding).is_some_and(|bound| reached.contains(&bound));
        if is_concerned && link.is_source_of(&rbac::key_of(&binding), &binding) {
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
        if let Some(part) = first_wider(link, &parts, binding).await? {
            return Ok(Some(part));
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

    // A part must still belong to the same aggregated roles there.
    let mut labels = role["metadata"]["labels"].as_object().into_iter().flatten();
    let is_part = rbac::role_of(binding).as_ref() != Some(key);
    let has_labels =
        labels.all(|(name, value)| name == MANAGED_LABEL || hub_role["metadata"]["labels"][name] == *value);

    Ok(role_before == hub_role
        && (has_labels || !is_part)
        && !rbac::adds_rules(role, &hub_role)
        && !rbac::adds_subjects(binding, &hub_binding))
}

/// Whether an unanswered write can still change the object. Its own task ends the doubt by writing it again.
/// Of a copy that is not listed so far, that is unknown.
fn is_in_doubt(link: &Link, key: &ObjectKey, object: &Value) -> bool {
    let copies = link.copies.lock();
    let entry = copies.entries.get(key).filter(|entry| matches!(entry.want, Want::Apply(_) | Want::Leave(_)));
    entry.is_some_and(|entry| {
        entry.unanswered.as_deref() == Some(text(object, "/metadata/resourceVersion"))
            || entry.copy.is_none() && link.is_source_of(key, object)
    })
}

fn role_path(role: &ObjectKey) -> String {
    let resource = if role.namespace.is_empty() { CLUSTER_ROLES } else { ROLES };
    resource.path(&role.namespace, &role.name)
}

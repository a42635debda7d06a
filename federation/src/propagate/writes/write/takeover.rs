//! Takes fields from a copy's other managers, where they would keep the copy from equalling its template.
//!
//! Server-side apply removes a field only from its last manager, and merges what the others have added.

use quorate_api::patch::merge;
use serde_json::{Value, json};

use super::Task;
use crate::client::{Error, Request, items, text};
use crate::propagate::FIELD_MANAGER;
use crate::propagate::decisions::render;
use crate::propagate::inputs::outline::Outline;
use crate::propagate::inputs::{kinds, ownership};
use crate::propagate::link::Link;

/// A Namespace must keep its Pod Security level, and a claim its volume.
fn is_shared(task: &Task) -> bool {
    task.copy.as_ref().is_some_and(|copy| copy.marks.is_shared) && !kinds::is_data(&task.kind.id)
}

fn is_other(entry: &Value) -> bool {
    !text(entry, "/manager").starts_with(FIELD_MANAGER) && entry["subresource"].is_null()
}

/// Replaces the copy's managers, and updates the precondition in `body`.
async fn set_managers(link: &Link, path: &str, body: &mut Value, managers: &[Value]) -> Result<(), Error> {
    let version = &mut body["metadata"]["resourceVersion"];
    let patch = json!({"metadata": {"resourceVersion": version, "managedFields": managers}});
    *version = link.rest.patch(path, &patch).await?["metadata"]["resourceVersion"].take();
    Ok(())
}

/// Takes the fields that `body` no longer has from the copy's other managers, and updates its precondition.
pub(super) async fn free_removed_fields(link: &Link, task: &Task, body: &mut Value, path: &str) -> Result<(), Error> {
    if !is_shared(task) {
        return Ok(());
    }
    let live = link.rest.get(path).await?.unwrap_or_default();
    let before = items(&live, "/metadata/managedFields");
    let Some(own) = before.iter().position(ownership::is_hubs) else { return Ok(()) };

    let mut sent = Outline::decode(live["metadata"]["annotations"][render::FIELDS].as_str().unwrap_or_default());
    // Replicas that `body` lacks are left to an autoscaler.
    if let Some(pointer) = task.kind.replicas.as_deref() {
        sent.forget(pointer);
    }
    let others = before.iter().filter(|entry| is_other(entry));
    let lost = others.filter_map(|entry| sent.removed(&entry["fieldsV1"], body));
    let own_fields = lost.fold(before[own]["fieldsV1"].clone(), |all, lost| merge::merged(all, &lost));

    let mut managers = before.to_vec();
    for entry in managers.iter_mut().filter(|entry| is_other(entry)) {
        ownership::disown_removed(&mut entry["fieldsV1"], &own_fields, body);
    }
    managers[own]["fieldsV1"] = own_fields;
    if managers == before { Ok(()) } else { set_managers(link, path, body, &managers).await }
}

/// Removes the fields at `path` from `fields`, and returns them. It enters only those items of lists that `own` has.
fn cut(fields: &mut Value, own: &Value, path: &[&str]) -> Option<Value> {
    let (name, rest) = path.split_first()?;
    let (wanted, fields) = (format!("f:{name}"), fields.as_object_mut()?);

    let mut taken = serde_json::Map::new();
    if rest.is_empty() {
        taken.extend(fields.remove_entry(&wanted));
    }
    for (entry, inner) in fields.iter_mut() {
        let path = match entry.as_str() {
            entry if entry == wanted => rest,
            entry if entry.starts_with("k:") && !own[entry].is_null() => path,
            _ => continue,
        };
        taken.extend(cut(inner, &own[entry], path).map(|inner| (entry.clone(), inner)));
    }

    // An empty entry would stand for the whole field.
    fields.retain(|entry, inner| !taken.contains_key(entry) || *inner != json!({}));
    (!taken.is_empty()).then_some(Value::Object(taken))
}

/// The managers after the hub has taken the clients' fields at `paths`. `None` if they have added none there.
fn with_taken(managers: &[Value], paths: &[&[&str]]) -> Option<Vec<Value>> {
    let own = managers.iter().position(ownership::is_hubs)?;
    let (own_fields, mut managers) = (&managers[own]["fieldsV1"], managers.to_vec());

    let mut taken = json!({});
    for entry in managers.iter_mut().filter(|entry| ownership::is_client(entry)) {
        taken = paths
            .iter()
            .filter_map(|path| cut(&mut entry["fieldsV1"], own_fields, path))
            .fold(taken, |all, it| merge::merged(all, &it));
    }

    ownership::first_addition(&taken, own_fields)?;
    managers[own]["fieldsV1"] = merge::apply(own_fields, &taken);
    Some(managers)
}

/// For a `body` that the member refuses as invalid, as when a client has given a probe another handler there. If it is
/// valid without the clients' additions at the refused fields, or else around them, or else anywhere in the spec, the next
/// apply removes those. Returns whether it is.
pub(super) async fn free_additions(
    link: &Link,
    task: &Task,
    body: &mut Value,
    path: &str,
    refusal: &Error,
) -> Result<bool, Error> {
    let (Error::Status(status), true) = (refusal, is_shared(task)) else { return Ok(false) };
    let live = link.rest.get(path).await?.unwrap_or_default();
    let before = items(&live, "/metadata/managedFields");

    let causes = status.details.iter().flat_map(|details| &details.causes).filter(|it| it.field.starts_with("spec."));
    let refused: Vec<Vec<&str>> =
        causes.map(|it| it.field.split('.').filter_map(|part| part.split('[').next()).collect()).collect();
    let without_last = |last: usize| refused.iter().map(|names| &names[..names.len() - last]).collect::<Vec<_>>();
    let attempts = [without_last(0), without_last(1), vec![&["spec"][..]]];
    let mut attempts: Vec<_> = attempts.iter().filter_map(|paths| with_taken(before, paths)).collect();
    attempts.dedup();

    for managers in &attempts {
        set_managers(link, path, body, managers).await?;
        if link.rest.request(&Request::apply(path, FIELD_MANAGER, body).query("dryRun", "All")).await.is_ok() {
            return Ok(true);
        }
    }
    if !attempts.is_empty() {
        set_managers(link, path, body, before).await?;
    }
    Ok(false)
}

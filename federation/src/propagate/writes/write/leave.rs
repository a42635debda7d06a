//! Takes a copy out of a member: deletes it, hands it back or stops it.

use serde_json::{Map, Value, json};

use super::{Done, Task, guard, held, order, paused, refusal};
use crate::client::{Error, Request, items, text};
use crate::propagate::decisions::render::{self, Target};
use crate::propagate::inputs::deletion::{Options, Propagation};
use crate::propagate::inputs::kinds::{Kind, ObjectKey};
use crate::propagate::inputs::{claims, kinds, marks};
use crate::propagate::link::{Link, Observed, Step};
use crate::propagate::status::report::State;
use crate::propagate::{ENDPOINTS_LABEL, FIELD_MANAGER, MANAGED_LABEL};

pub(super) async fn take(link: &Link, task: &Task, copy: &Observed, step: Step) -> Result<Done, Error> {
    let pending = Done::Unsettled(State::DeletionPending, String::new());
    // It would run twice once the cluster has left.
    let overrides_pause = link.copies.lock().is_leaving && matches!(step, Step::Stop | Step::Remove);
    if let Some(done) = paused(link, State::DeletionPending, "removed").filter(|_| !overrides_pause) {
        return Ok(done);
    }
    // In either case the planner has been informed, and decides again.
    let is_refused = match step {
        Step::Remove => holds_claims(link, task, copy).await?,
        Step::Stop => claims::inspect(link, &task.key.namespace).await?.pod_owners.contains(&*copy.uid),
        Step::Delete(_) if copy.marks.is_adopted(false) => holds_claims(link, task, copy).await?,
        Step::Delete(_) if task.key.is_namespace() => {
            !claims::inspect(link, &task.key.namespace).await?.names.is_empty()
        }
        Step::Delete(_) | Step::Release => false,
    };
    if is_refused {
        link.changed(&task.key, true);
        return Ok(pending);
    }
    if link.is_held(Some(copy), &copy.template_uid).await? {
        return Ok(held(State::DeletionPending));
    }
    if step != Step::Release && order::outlasts_workloads(link, task) {
        return Ok(Done::Unsettled(State::DeletionPending, "deleted after the workloads that it limits".to_owned()));
    }
    match step {
        // Its successor starts once it is gone, and so its pods must go first.
        Step::Remove if matches!(&*task.kind.id, kinds::JOB | kinds::CRON_JOB) => {
            let options = Options { propagation_policy: Propagation::Foreground, ..Options::default() };
            delete(link, task, copy, options).await?;
        }
        Step::Remove if task.kind.definition.is_some() => {
            if let Err(error) = Box::pin(guard::delete(link, task, copy)).await {
                let step =
                    "the hub deletes it under a finalizer, so let the member accept that, or delete the copy there";
                return refusal(error, step);
            }
        }
        Step::Remove => delete(link, task, copy, Options::default()).await?,
        Step::Delete(_) if &*task.kind.id == kinds::DEFINITION && Box::pin(has_own_objects(link, task)).await? => {
            return release(link, task, copy).await.map(|()| Done::Absent);
        }
        Step::Delete(options) => delete(link, task, copy, options).await?,
        Step::Stop => stop(link, task, copy).await?,
        Step::Release => return release(link, task, copy).await.map(|()| Done::Absent),
    }
    Ok(pending)
}

/// Deletes the copy of an earlier template of the same name: the new one may differ in immutable fields, and a Job is
/// meant to run again. `None` if the copy is to be updated instead.
pub(super) async fn replace(link: &Link, task: &Task, copy: &Observed, target: &Target) -> Result<Option<Done>, Error> {
    if target.adaptation.predecessor.as_deref() == Some(&copy.template_uid) {
        return Ok(None);
    }
    let deletion = link.hub.deletion_of(&copy.template_uid);
    // The restore lost the copy's template, and the user has applied its manifest again to keep it.
    if deletion.is_none() && link.hub.restore.lock().is_later_than(&link.uid, copy.marks.seen_revision) {
        return Ok(None);
    }
    let options = deletion.unwrap_or_default();
    if kinds::is_data(&task.kind.id) || copy.marks.is_adopted(target.adopts()) {
        return Ok(None);
    }
    if !options.orphans() && (target.template.holds_data() || holds_claims(link, task, copy).await?) {
        return Ok(None);
    }
    if let Some(done) = paused(link, State::Pending, "replaced") {
        return Ok(Some(done));
    }
    if link.is_held(Some(copy), &copy.template_uid).await? {
        return Ok(Some(held(State::Pending)));
    }
    delete(link, task, copy, options).await?;
    Ok(Some(Done::Unsettled(State::Pending, String::new())))
}

/// Asks the member, not the watch, which may be behind.
pub(super) async fn holds_claims(link: &Link, task: &Task, copy: &Observed) -> Result<bool, Error> {
    let holdings = Box::pin(claims::inspect(link, &task.key.namespace)).await?;
    Ok(copy.deletes_claims() || holdings.depend_on(&task.key, task.kind.definition.is_some(), copy))
}

/// Whether deleting a definition would delete objects that the hub has not created.
async fn has_own_objects(link: &Link, task: &Task) -> Result<bool, Error> {
    let definition = link.rest.get(&task.kind.path(&task.key)).await?;
    let Some(kind) = definition.as_ref().and_then(Kind::custom) else { return Ok(false) };

    let mut has_own = false;
    let mut inspect = |object: Value| {
        let metadata = &object["metadata"];
        let is_created = link.is_source_of(&ObjectKey::of(&kind.id, &object), &object)
            && metadata["annotations"][render::ORIGIN] != marks::ADOPTED;
        has_own |= !is_created && metadata["deletionTimestamp"].is_null();
    };
    link.rest.list_each(&kind.resource, "", "", &mut inspect).await?;
    Ok(has_own)
}

async fn delete(link: &Link, task: &Task, copy: &Observed, options: Options) -> Result<(), Error> {
    delete_version(link, task, (&copy.uid, &copy.resource_version), options).await.map(drop)
}

/// Returns the member's answer, which is the object if finalizers keep it.
pub(super) async fn delete_version(
    link: &Link,
    task: &Task,
    (uid, version): (&str, &str),
    options: Options,
) -> Result<Value, Error> {
    let mut body = json!(options);
    (body["apiVersion"], body["kind"]) = (json!("v1"), json!("DeleteOptions"));
    body["preconditions"] = json!({ "uid": uid, "resourceVersion": version });
    match task.send(link, link.rest.request(&Request::delete(&task.kind.path(&task.key), &body))).await {
        Err(error) if error.is_not_found() => Ok(Value::Null),
        result => result,
    }
}

async fn stop(link: &Link, task: &Task, copy: &Observed) -> Result<(), Error> {
    let Some((field, value)) = marks::stop_field(&task.kind).filter(|_| copy.marks.is_stoppable) else { return Ok(()) };
    let annotations = json!({ render::HASH: marks::STOPPED, render::REVISION: link.hub.revision.to_string() });
    let metadata = json!({ "resourceVersion": copy.resource_version, "annotations": annotations });
    patch(link, task, &json!({ "metadata": metadata, "spec": { field: value } })).await.map(drop)
}

/// Removes the hub's marks and its ownership of fields, and leaves the content as it is.
async fn release(link: &Link, task: &Task, copy: &Observed) -> Result<(), Error> {
    let live = link.rest.get(&task.kind.path(&task.key)).await?;
    let Some(live) = live.filter(|live| live["metadata"]["uid"] == *copy.uid) else { return Ok(()) };
    let mut managers = items(&live, "/metadata/managedFields").to_vec();
    managers.retain(|entry| !text(entry, "/manager").starts_with(FIELD_MANAGER));
    if managers.is_empty() {
        // An empty list would mean "unchanged".
        managers.push(json!({}));
    }
    let annotations: Map<_, _> = render::ANNOTATIONS.iter().map(|name| ((*name).to_owned(), Value::Null)).collect();
    let metadata = json!({
        "resourceVersion": copy.resource_version, "labels": { MANAGED_LABEL: null, ENDPOINTS_LABEL: null }, "annotations": annotations,
        "managedFields": managers,
    });
    patch(link, task, &json!({ "metadata": metadata })).await?;
    if let Some(entry) = link.copies.lock().entries.get_mut(&task.key) {
        entry.known_uid = 0;
    }
    Ok(())
}

pub(super) async fn patch(link: &Link, task: &Task, patch: &Value) -> Result<Value, Error> {
    let path = format!("{}?fieldManager={FIELD_MANAGER}", task.kind.path(&task.key));
    task.send(link, link.rest.patch(&path, patch)).await
}

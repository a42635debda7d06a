//! Deletes a custom resource that no user has deleted, without losing a claim that its operator creates at that moment.
//!
//! A deletion cannot have "owns no claim" as its precondition. So a finalizer keeps the garbage collector from the
//! resource's dependents until the claims have been read once more, after the deletion.

use serde_json::{Value, json};

use super::Task;
use super::leave::{delete_version, patch};
use crate::client::{Error, items, text};
use crate::propagate::inputs::claims::{self, CLAIMS};
use crate::propagate::inputs::deletion::{Options, Propagation};
use crate::propagate::inputs::marks::CLAIMS_FINALIZER;
use crate::propagate::link::{Link, Observed};

/// The watch then shows the terminating copy, and its next task calls [`lift`].
pub(super) async fn delete(link: &Link, task: &Task, copy: &Observed) -> Result<(), Error> {
    let mut version = copy.resource_version.to_string();
    if !copy.marks.is_guarded {
        let Some(mut finalizers) = other_finalizers(link, task).await? else { return Ok(()) };
        finalizers.push(json!(CLAIMS_FINALIZER));
        let guarded = set_finalizers(link, task, &version, &finalizers).await?;
        version = text(&guarded, "/metadata/resourceVersion").into();
    }
    delete_version(link, task, (&copy.uid, &version), Options::default()).await.map(drop)
}

/// Removes the finalizer. From a copy that is not terminating, that also fails a deletion that is still on its way.
pub(super) async fn lift(link: &Link, task: &Task, copy: &Observed) -> Result<(), Error> {
    let mut version = copy.resource_version.to_string();
    if copy.terminating && owns_claims(link, task, copy).await? {
        disown_claims(link, task, copy).await?;

        // An owner in between, such as a StatefulSet, would claim them again.
        if owns_claims(link, task, copy).await? {
            tracing::warn!(
                cluster = %link.name,
                object = %task.key,
                "a copy got claims as it was deleted; its dependents stay in the cluster until you delete them"
            );
            let options = Options { propagation_policy: Propagation::Orphan, ..Options::default() };
            let orphaning = delete_version(link, task, (&copy.uid, &version), options).await?;
            version = text(&orphaning, "/metadata/resourceVersion").into();
        }
    }

    let Some(finalizers) = other_finalizers(link, task).await? else { return Ok(()) };
    set_finalizers(link, task, &version, &finalizers).await.map(drop)
}

async fn owns_claims(link: &Link, task: &Task, copy: &Observed) -> Result<bool, Error> {
    Ok(Box::pin(claims::inspect(link, &task.key.namespace)).await?.owners.contains(&*copy.uid))
}

/// Takes the copy from the owners of its own claims, so that only its other dependents go with it.
async fn disown_claims(link: &Link, task: &Task, copy: &Observed) -> Result<(), Error> {
    for claim in link.rest.list(&CLAIMS, &task.key.namespace, "").await?.items {
        let owners = items(&claim, "/metadata/ownerReferences");
        let others: Vec<_> = owners.iter().filter(|owner| owner["uid"] != *copy.uid).collect();
        if others.len() < owners.len() {
            let path = CLAIMS.path(text(&claim, "/metadata/namespace"), text(&claim, "/metadata/name"));
            let metadata = json!({"resourceVersion": claim["metadata"]["resourceVersion"], "ownerReferences": others});
            link.rest.patch(&path, &json!({ "metadata": metadata })).await?;
        }
    }
    Ok(())
}

/// `None` if the copy is gone.
async fn other_finalizers(link: &Link, task: &Task) -> Result<Option<Vec<Value>>, Error> {
    let Some(live) = link.rest.get(&task.kind.path(&task.key)).await? else { return Ok(None) };
    Ok(Some(items(&live, "/metadata/finalizers").iter().filter(|name| **name != CLAIMS_FINALIZER).cloned().collect()))
}

async fn set_finalizers(link: &Link, task: &Task, version: &str, finalizers: &[Value]) -> Result<Value, Error> {
    patch(link, task, &json!({"metadata": {"resourceVersion": version, "finalizers": finalizers}})).await
}

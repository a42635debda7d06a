//! Holds back a write until the member has what must come before it.

use std::sync::Arc;
use std::time::Duration;

use super::Task;
use crate::client::{Error, Resource, items};
use crate::placement::behaviour::is_token_secret;
use crate::propagate::decisions::rbac;
use crate::propagate::decisions::render::Target;
use crate::propagate::inputs::kinds::{self, ObjectKey, of_kind, within};
use crate::propagate::inputs::webhook;
use crate::propagate::link::{Copies, Entry, Link, Listing, Step, Want};
use crate::propagate::status::report::State;

const ACCOUNTS: Resource = Resource::new("v1", "serviceaccounts", "ServiceAccount");
/// For a member's garbage collector to delete the ReplicaSets of a deleted Deployment, which still create pods.
const COLLECTION_LAG: Duration = Duration::from_secs(3);

/// What the write waits for, with the next step.
pub(super) async fn awaited(link: &Link, task: &Task, target: &Target) -> Result<Option<String>, Error> {
    let (body, is_new) = (&target.template.body, task.copy.is_none());
    if target.adaptation.lacks_limits {
        return Ok(Some("gets its part once the hub has read what the cluster uses".to_owned()));
    }
    if let Some(message) = awaited_copy(&link.copies.lock(), target, is_new) {
        return Ok(Some(message));
    }
    // The member deletes a token Secret whose account is missing.
    if is_new && is_token_secret(body) {
        let account =
            body["metadata"]["annotations"]["kubernetes.io/service-account.name"].as_str().unwrap_or_default();
        if link.rest.get(&ACCOUNTS.path(&task.key.namespace, account)).await?.is_none() {
            return Ok(Some(format!("waits for serviceaccount/{account}; place it in this cluster")));
        }
    }
    let message = || "gets a Lease once its copy from before at-most-one is gone from the other cluster".to_owned();
    Ok(target.adaptation.has_unfenced_copy.then(message))
}

/// A limit of the namespace that does not hold in the member. A workload that only grows has the others beside it.
pub(super) fn awaited_limit(copies: &Copies, task: &Task, target: &Target) -> Option<String> {
    let (namespace, is_new) = (&task.key.namespace, task.copy.is_none());
    let is_growing = task.copy.as_ref().is_none_or(|copy| copy.replicas.is_some() && copy.replicas < target.replicas);
    let uses_quota = target.template.can_be_pinned() || &*task.kind.id == kinds::CLAIM;
    if !is_growing || !uses_quota || quorate_env::bugs::happens("workload-precedes-quota") {
        return None;
    }

    let concerned = kinds::LIMITS.into_iter().filter(|kind| is_new || *kind == kinds::QUOTA);
    let mut limits = concerned.flat_map(|kind| of_kind(&copies.entries, namespace, kind));
    let holds = |key: &ObjectKey, entry: &Entry| match &entry.copy {
        Some(copy) if &*key.kind == kinds::QUOTA => entry.is_applied() && !copy.marks.is_unenforced,
        Some(_) => true,
        None => &*key.kind != kinds::QUOTA && matches!(entry.outcome, Some((State::Foreign, _))),
    };

    let (key, _) = limits.find(|(key, entry)| entry.target().is_some() && !holds(key, entry))?;
    Some(format!("waits until {key} is in force there; if this lasts, see that object's state"))
}

/// Whether this is a limit that must stay for now, because the workloads that it holds back are about to go.
pub(super) fn outlasts_workloads(link: &Link, task: &Task) -> bool {
    if !kinds::LIMITS.contains(&&*task.kind.id) {
        return false;
    }
    let now = link.rest.env().clock.now();
    let copies = &mut *link.copies.lock();

    // The copies of a terminating namespace are planned one by one, so a workload may still have its target.
    let namespace = &task.key.namespace;
    let is_ending = !within(&copies.entries, namespace).any(|(key, it)| key.is_namespace() && it.target().is_some());
    let is_going = within(&copies.entries, namespace).any(|(key, entry)| {
        let runs = kinds::pod_spec(&key.kind).is_some() && entry.copy.as_ref().is_some_and(|copy| !copy.terminating);
        match entry.want {
            Want::Leave(Step::Remove | Step::Delete(_)) => runs,
            Want::Apply(_) => runs && is_ending,
            _ => false,
        }
    });

    let Some(entry) = copies.entries.get_mut(&task.key) else { return false };
    if is_going {
        entry.outlasts_until = Some(now + COLLECTION_LAG);
    }
    entry.outlasts_until.is_some_and(|until| now < until)
}

fn awaited_copy(copies: &Copies, target: &Target, is_new: bool) -> Option<String> {
    let is_present = |key: &ObjectKey| {
        let outcome =
            copies.entries.get(key).filter(|entry| entry.target().is_some()).and_then(|it| it.outcome.as_ref());
        matches!(outcome, Some((State::Applied | State::Foreign, _)))
    };
    if let Some(key) = target.adaptation.webhooks.iter().find(|key| !is_present(key)) {
        return Some(format!("waits for {key}, whose webhook must check it; place it in this cluster"));
    }
    if !is_new || !kinds::is_webhook_configuration(&target.template.kind.id) {
        return None;
    }
    // Until its pods run, a webhook refuses whatever it matches, which may be its own Deployment.
    let mut services = items(&target.template.body, "/webhooks").iter().filter_map(webhook::service_of);
    let is_unwritten = |service: &ObjectKey| {
        within(&copies.entries, &service.namespace).any(|(key, entry)| {
            let is_served = !matches!(copies.kinds.get(&key.kind), Some(Listing::Failed(_)));
            let is_due = match entry.outcome {
                None => true,
                Some((State::Pending | State::Failed, _)) => {
                    target.adaptation.is_awaited && kinds::pod_spec(&key.kind).is_some()
                }
                Some(_) => false,
            };
            // A role or binding exists before its write is done.
            let is_missing = |target: &Arc<Target>| entry.copy.is_none() || rbac::is_rbac(&target.template.body);
            is_served && is_due && !entry.is_on_standby() && entry.target().is_some_and(is_missing)
        })
    };
    services.find(is_unwritten).map(|service| format!("waits for the copies in namespace {}", service.namespace))
}

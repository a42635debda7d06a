//! SchedulerName: a namespace chooses the default scheduler of its pods, and no pod is created for a scheduler that is not there.
//!
//! A scheduler is live if it is built into this cluster, or holds an unexpired Lease in `kube-system` that is labelled
//! [`LEASE_LABEL`] or is kube-scheduler's own.

use std::collections::BTreeSet;

use jiff::SignedDuration;
use quorate_api::object::Object;
use quorate_api::status::Status;
use quorate_apiserver_registry::display::{number_at, text_at, time};
use quorate_apiserver_registry::legacy::annotations::SCHEDULER as POD_ANNOTATION;
use quorate_apiserver_storage::{Home, read_status, stored_status};
use quorate_raft_store::Consistency;

use super::matching::namespace_object;
use super::{AdmissionRequest, forbidden, put};

const FIELD: &str = "/spec/schedulerName";
const DEFAULT: &str = "default-scheduler";
const NAMESPACE_ANNOTATION: &str = "scheduling.quorate.io/default-scheduler";
/// With the value `true`, the Lease's name is a scheduler's name.
const LEASE_LABEL: &str = "scheduling.quorate.io/scheduler";
/// The names of a scheduler with several profiles, separated by commas, in place of the Lease's name.
const LEASE_NAMES: &str = "scheduling.quorate.io/scheduler-names";
const UPSTREAM_LEASE: &str = "kube-scheduler";

/// Defaulting has run, here or in a pod template, so `default-scheduler` cannot be told from no choice.
pub(super) async fn mutate(request: &AdmissionRequest<'_>, pod: &mut Object) -> Result<(), Status> {
    if text_at(pod, FIELD) != DEFAULT || pod.annotation(POD_ANNOTATION).is_some() {
        return Ok(());
    }
    let namespace = namespace_object(request).await?;
    match namespace.as_ref().and_then(|namespace| namespace.annotation(NAMESPACE_ANNOTATION)) {
        Some(name) if !name.is_empty() => put(pod, FIELD, name),
        _ => Ok(()),
    }
}

pub(super) async fn validate(request: &AdmissionRequest<'_>, pod: &Object) -> Result<(), Status> {
    let name = text_at(pod, FIELD);
    if let Some(noted) = pod.annotation(POD_ANNOTATION).filter(|noted| !noted.is_empty() && *noted != name) {
        let why = format!(
            "the annotation {POD_ANNOTATION} names the scheduler {noted:?}, but spec.schedulerName is {name:?}: remove \
             the annotation, or make them agree"
        );
        return Err(forbidden(request, Some(pod), &why));
    }
    // A pod that has its node needs no scheduler.
    if !text_at(pod, "/spec/nodeName").is_empty()
        || request.admission().settings.schedulers.iter().any(|own| own == name)
        || live(request).await?.contains(name)
    {
        return Ok(());
    }
    // The Lease may have just been written through another member.
    request.storage().store().confirm(Consistency::Linearizable).await.map_err(read_status)?;
    let live = live(request).await?;
    if live.contains(name) {
        return Ok(());
    }
    let listed = if live.is_empty() { "none".to_owned() } else { Vec::from_iter(live).join(", ") };
    let why = format!(
        "no scheduler named {name:?} is live (live schedulers: {listed}); choose one of them, or let the scheduler hold \
         a Lease of its name in kube-system with the label {LEASE_LABEL}=true"
    );
    Err(forbidden(request, Some(pod), &why))
}

async fn live(request: &AdmissionRequest<'_>) -> Result<BTreeSet<String>, Status> {
    let mut live: BTreeSet<String> = request.admission().settings.schedulers.iter().cloned().collect();
    let home = Home::new("coordination.k8s.io", "leases");
    for stored in request.storage().all(&home, "kube-system").await?.0 {
        let is_upstream = stored.key == home.object("kube-system", UPSTREAM_LEASE);
        if !is_upstream && stored.label(LEASE_LABEL) != Some("true") {
            continue;
        }
        let lease = stored.object().map_err(stored_status)?;
        let lasts = SignedDuration::from_secs(number_at(&lease, "/spec/leaseDurationSeconds"));
        let is_fresh =
            time(lease.get("/spec/renewTime")).is_some_and(|at| request.clock().wall().duration_since(at) < lasts);
        if is_fresh && !text_at(&lease, "/spec/holderIdentity").is_empty() {
            let names = lease.annotation(LEASE_NAMES).unwrap_or(if is_upstream { DEFAULT } else { lease.name() });
            live.extend(names.split(',').map(str::trim).filter(|name| !name.is_empty()).map(str::to_owned));
        }
    }
    Ok(live)
}

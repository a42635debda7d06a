//! Writes of namespaces: their labels must be readable, and who tightens them is told which pods would be refused.

use std::collections::BTreeMap;

use quorate_api::object::Object;
use quorate_api::status::Status;
use quorate_apiserver_registry::display::field;
use quorate_apiserver_storage::{Home, stored_status};
use quorate_raft_store::Scan;
use serde_json::Value;

use super::controls::{Judged, violations};
use super::found::plural;
use super::policy::{MODES, PREFIX, Policy, Standard, lists};
use crate::AdmissionRequest;

/// Further pods are only counted.
const MAX_CHECKED_PODS: usize = 3000;

pub(super) async fn validate(request: &AdmissionRequest<'_>, namespace: &Object) -> Result<(), Status> {
    let settings = &request.plugins().pod_security;
    let new = settings.defaults.under(&mut namespace.labels().iter());
    let old = request.old.map(|old| settings.defaults.under(&mut old.labels().iter()));
    if !new.faults.is_empty() && old.as_ref().is_none_or(|old| old.faults != new.faults) {
        return Err(Status::invalid(&request.row.group_kind(), request.name, &new.faults));
    }
    let is_tighter = old.as_ref().is_some_and(|old| {
        new.enforce.restricts() && (new.enforce.level > old.enforce.level || new.enforce.minor != old.enforce.minor)
    });
    if lists(&settings.exemptions.namespaces, request.name) {
        if is_tighter || old.is_none() {
            warn_of_exemption(request, namespace, &new);
        }
    } else if is_tighter && let Err(status) = warn_of_pods(request, new.enforce).await {
        tracing::warn!(%status, namespace = request.name, "its pods were not held against its new PodSecurity level");
        request.warnings.add("failed to list pods while checking new PodSecurity enforce level");
    }
    Ok(())
}

fn warn_of_exemption(request: &AdmissionRequest<'_>, namespace: &Object, policy: &Policy) {
    let effect = |policy: &Policy| policy.standards().map(|standard| standard.restricts().then_some(standard));
    if [[None; 3], effect(&request.plugins().pod_security.defaults)].contains(&effect(policy)) {
        return;
    }
    let has = |key: &str| namespace.label(&format!("{PREFIX}{key}")).is_some();
    let labelled = MODES.into_iter().zip(effect(policy)).filter(|((mode, version), _)| has(mode) || has(version));
    let ignored: Vec<String> =
        labelled.filter_map(|((mode, _), standard)| Some(format!("{mode}={}", standard?))).collect();
    let (name, ignored) = (request.name, ignored.join(", "));
    request
        .warnings
        .add(format!("namespace {name:?} is exempt from Pod Security, and the policy ({ignored}) will be ignored"));
}

async fn warn_of_pods(request: &AdmissionRequest<'_>, standard: Standard) -> Result<(), Status> {
    let exempt = &request.plugins().pod_security.exemptions.runtime_classes;
    let (start, end) = Home::new("", "pods").range(request.name);
    let (mut rest, mut total) = (Some(Scan { start, end, revision: None }), 0);
    // By what they violate: the first pod, and how many others.
    let mut alike: BTreeMap<String, (String, usize)> = BTreeMap::new();
    while let Some(scan) = rest {
        let (pods, scanned) = request.storage().sweep(scan).await?;
        let room = MAX_CHECKED_PODS.saturating_sub(total);
        (rest, total) = (scanned.rest, total + pods.len());
        for pod in pods.into_iter().take(room) {
            let pod = pod.and_then(|pod| pod.object()).map_err(stored_status)?;
            let spec = pod.get("/spec").unwrap_or(&Value::Null);
            let found = violations(&Judged { annotations: pod.annotations(), spec, standard });
            if !found.is_empty() && !lists(exempt, field(spec, "runtimeClassName")) {
                let names = found.iter().map(|(name, _)| *name).collect::<Vec<_>>().join(", ");
                alike.entry(names).and_modify(|(_, others)| *others += 1).or_insert_with(|| (pod.name().to_owned(), 0));
            }
        }
    }
    let line = |(names, (first, others)): (String, (String, usize))| match others {
        0 => format!("{first}: {names}"),
        _ => format!("{first} (and {others} other {}): {names}", plural("pod", others)),
    };
    let mut lines: Vec<String> = alike.into_iter().map(line).collect();
    lines.sort();
    let (level, name) = ("new PodSecurity enforce level", request.name);
    if total > MAX_CHECKED_PODS {
        request
            .warnings
            .add(format!("{level} only checked against the first {MAX_CHECKED_PODS} of {total} existing pods"));
    }
    if !lines.is_empty() {
        request.warnings.add(format!("existing pods in namespace {name:?} violate the {level} \"{standard}\""));
    }
    for line in lines {
        request.warnings.add(line);
    }
    Ok(())
}

//! Admitted bindings as one transaction: every pod gets its node and its devices, or none does.

use quorate_api::name::GroupResource;
use quorate_api::object::Object;
use quorate_api::status::{Cause, Status};
use quorate_api::time::Time;
use quorate_apiserver_registry::guard::Guards;
use quorate_apiserver_registry::ledger::devices;
use quorate_apiserver_storage::fence::fenced_off;
use quorate_raft_store::{Consistency, Outcome, Transaction};

use super::claims::{self, ClaimBinding};
use super::{BOUND, bound};
use crate::binding_guards::{Objection, Verdict};
use crate::call::Call;
use crate::request::stages::Stage;
use crate::verb::write::owners::Owners;
use crate::verb::write::{Contest, Part, Refused, Writer};

/// The pods are those of the request's namespace.
pub(super) async fn bind(
    call: &Call,
    bindings: &[Object],
    claims: &[ClaimBinding],
    dry_run: bool,
) -> Result<(), Status> {
    let pods = call.server.registry().row("v1", "pods").cloned().ok_or_else(Status::unknown_resource)?;
    let writer = Writer {
        call,
        row: &pods,
        namespace: &call.info.namespace,
        name: bindings.first().map_or("", Object::name),
        subresource: "binding",
        dry_run,
        owners: Owners::AsGiven,
    };
    let mut consistency = writer.first_read();
    // Pods that share a claim race for it, so they queue under its name.
    let contested = Writer { name: claims.first().map_or(writer.name, |claim| &claim.name), ..writer };
    let mut contest = Contest::for_object(&contested, "update");
    loop {
        match attempt(&writer, bindings, claims, consistency).await {
            Ok(Attempt::Done) => return Ok(()),
            Ok(Attempt::Raced) => contest.lost().await?,
            Ok(Attempt::Objected(_)) | Err(Refused::ByState(_)) if consistency == Consistency::Local => {}
            Ok(Attempt::Objected(objection)) => return Err(refusal(call, &objection)),
            Err(refused) => return Err(refused.into()),
        }
        consistency = Consistency::Linearizable;
    }
}

enum Attempt {
    Done,
    Raced,
    Objected(Objection),
}

async fn attempt(
    writer: &Writer<'_>,
    bindings: &[Object],
    claims: &[ClaimBinding],
    consistency: Consistency,
) -> Result<Attempt, Refused> {
    let (call, server) = (writer.call, &writer.call.server);
    // Once for all pods: what is read after it is at least as new.
    if consistency == Consistency::Linearizable {
        server.storage().store().confirm(consistency).await.map_err(quorate_apiserver_storage::read_status)?;
    }
    let (now, fence) = (Time::from_timestamp(call.now()), call.fence.as_ref());
    let mut transaction = Transaction::default();
    transaction.compares.extend(fence.map(|fence| fence.compare()));
    // For each write: where its operations end, and who words a violation of their bounds.
    let (mut pods, mut parts) = (Vec::new(), Vec::new());
    let mut add = |write: Guards| {
        transaction.compares.extend(write.compares);
        transaction.then.extend(write.ops);
        parts.push((transaction.then.len(), write.on_violation));
    };
    let extended = claims::extended_statuses(claims);
    for binding in bindings {
        let transform = |old: &Object| match extended.get(binding.name()) {
            Some(status) => bound(&claims::with_extended_status(writer.row, old, status)?, binding, now),
            None => bound(old, binding, now),
        };
        let of_pod = Writer { name: binding.name(), ..*writer };
        let staged = of_pod.stage(Part::Through(BOUND), &transform, Consistency::Local).await?;
        add(staged.guards);
        pods.push(staged.new);
    }
    if !claims.is_empty() {
        add(Box::pin(claims::stage(writer, claims, &pods, now)).await?);
    }
    if writer.dry_run {
        return Ok(Attempt::Done);
    }
    let committing = server.binding_guards().commit(transaction, &pods);
    let verdict = server.measured("update", writer.row, committing).await.map_err(Refused::ByStore)?;
    call.stages.pass(Stage::Committed);
    match verdict {
        Verdict::Committed(audited) => {
            if let Some(objection) = audited {
                tracing::warn!(namespace = writer.namespace, pod = objection.pod, %objection, "audit: a binding breaks a rule");
                count(call, &objection, "audited");
                call.warnings.add(format!("pod {}: {objection}", objection.pod));
            }
            Ok(Attempt::Done)
        }
        Verdict::Refused(objection) => Ok(Attempt::Objected(objection)),
        Verdict::Failed(Outcome::CompareFailed { index: 0, .. }) if fence.is_some() => {
            Err(Refused::ByStore(fenced_off(fence)))
        }
        Verdict::Failed(Outcome::BoundViolated { key, .. }) if devices::is_version(&key) => Ok(Attempt::Raced),
        Verdict::Failed(outcome @ Outcome::BoundViolated { op, .. }) => {
            let worded = parts.iter().find(|(end, _)| op < *end).and_then(|(_, on_violation)| *on_violation);
            Err(worded.map_or_else(|| Status::internal(format!("{outcome:?}")), |word| word(&outcome)).into())
        }
        Verdict::Failed(_) => Ok(Attempt::Raced),
    }
}

/// 409, with the guard's name as the reason of its cause.
fn refusal(call: &Call, objection: &Objection) -> Status {
    count(call, objection, "refused");
    let cause =
        Cause { reason: objection.guard.to_owned(), message: objection.to_string(), field: "target.name".to_owned() };
    Status::conflict(&GroupResource::new("", "pods/binding"), &objection.pod, objection).with_cause(cause)
}

fn count(call: &Call, objection: &Objection, action: &str) {
    call.server.metrics().guard_violations.with_label_values(&[objection.guard, action]).inc();
}

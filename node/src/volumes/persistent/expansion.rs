//! The node's part of expanding a claim: once the disk has grown, the node grows its file system and reports the outcome.
//!
//! A failed expansion never fails a mount: the pod runs with the old size.

use quorate_api::condition;
use quorate_api::quantity::Quantity;
use quorate_node_network::events::Level;
use quorate_reflector::client::{Request, items, text};
use serde_json::{Value, json};
use tonic::Code;

use super::claim::Bound;
use super::record::Record;
use super::{CLAIMS, Persistent, PersistentError, Use};
use crate::plugins::csi::CsiError;

const IN_PROGRESS: &str = "NodeResizeInProgress";
const ERROR: &str = "NodeResizeError";
/// Set by the resizer if the driver needs no call on nodes.
const NOT_REQUIRED: &str = "volume.kubernetes.io/node-expansion-not-required";
/// How often a status is sent to a claim that others keep changing. The next periodic check begins again.
const REPORT_ATTEMPTS: usize = 5;

#[derive(Debug, PartialEq, Eq)]
struct Expansion {
    /// A quantity.
    size: String,
    /// Another node has reported the new size of this ReadWriteMany claim already.
    is_reported: bool,
}

pub(super) fn bytes(quantity: &str) -> i64 {
    Quantity::parse(quantity).unwrap_or_default().value()
}

impl Bound {
    /// Whether a resizer or an administrator has grown the disk and handed the claim over to the node.
    pub(super) fn awaits_expansion(&self) -> bool {
        let status = &self.claim["status"];
        match text(status, "/allocatedResourceStatuses/storage") {
            "" => items(status, "/conditions").iter().any(|own| own["type"] == "FileSystemResizePending"),
            state => state == "NodeResizePending" || state == IN_PROGRESS,
        }
    }

    pub(super) fn claim_bytes(&self) -> i64 {
        bytes(text(&self.claim, "/status/capacity/storage"))
    }

    /// `known` is the size that the volume has on this node.
    fn expansion(&self, known: Option<i64>) -> Option<Expansion> {
        let status = &self.claim["status"];
        let is_idle = status["allocatedResourceStatuses"]["storage"].is_null();
        if self.awaits_expansion() {
            let allocated = status["allocatedResources"]["storage"].as_str().filter(|_| !is_idle);
            let size = allocated.unwrap_or_else(|| text(&self.volume, "/spec/capacity/storage"));
            return Some(Expansion { size: size.to_owned(), is_reported: false });
        }
        let is_behind = is_idle
            && known.is_some_and(|known| known < self.claim_bytes())
            && items(&self.claim, "/spec/accessModes").iter().any(|mode| mode == "ReadWriteMany")
            && self.claim["metadata"]["annotations"].get(NOT_REQUIRED).is_none();
        is_behind.then(|| Expansion { size: text(status, "/capacity/storage").to_owned(), is_reported: true })
    }

    fn expanded_status(&self, size: &str) -> Value {
        let conditions = items(&self.claim, "/status/conditions").iter();
        let others: Vec<&Value> = conditions.filter(|own| !text(own, "/type").contains("Resiz")).collect();
        json!({"capacity": {"storage": size}, "conditions": others, "allocatedResourceStatuses": null})
    }

    /// The claim's status after a final error. The resizer recovers from an infeasible size once the request is lowered.
    fn failed_status(&self, size: &str, error: &PersistentError, now: &str) -> Value {
        let mut conditions = items(&self.claim, "/status/conditions").to_vec();
        let earlier = conditions.iter().position(|own| own["type"] == ERROR).map(|index| conditions.remove(index));
        let mut failed = condition::bare(ERROR, "True", now);
        failed["message"] = json!(format!("failed to expand pvc with {error}"));
        conditions.push(condition::next(earlier.as_slice(), failed));

        let is_withdrawn =
            earlier.is_some() && bytes(text(&self.claim, "/spec/resources/requests/storage")) != bytes(size);
        let is_infeasible = is_withdrawn
            || matches!(code(error), Some(Code::InvalidArgument | Code::OutOfRange | Code::NotFound))
            || matches!(error, PersistentError::NotGrowable(_));
        let state = if is_infeasible { "NodeResizeInfeasible" } else { IN_PROGRESS };
        json!({"conditions": conditions, "allocatedResourceStatuses": {"storage": state}})
    }
}

fn code(error: &PersistentError) -> Option<Code> {
    if let PersistentError::Csi(CsiError::Rpc { code, .. }) = error { Some(*code) } else { None }
}

fn is_final(error: &PersistentError) -> bool {
    match error {
        PersistentError::Csi(error) => error.is_final(),
        other => matches!(other, PersistentError::Command { .. } | PersistentError::NotGrowable(_)),
    }
}

impl Persistent {
    /// Expands the volume if that is due. The outcome goes into an event.
    pub(super) async fn expand(&self, at: Use<'_>, mut bound: Bound) {
        let due = |record: Record| {
            let expansion = bound.expansion(record.bytes.filter(|_| record.csi.is_some()))?;
            (record.is_expandable && !record.refuses_expansion).then_some((record.id, expansion))
        };
        let Some((id, expansion)) = self.record(&at.key()).and_then(due) else { return };
        let _alone = self.locks.acquire(&id).await;
        let name = &at.volume.name;
        match self.try_expand(at, &mut bound, &expansion).await {
            Ok(()) => {
                let message = format!("MountVolume.NodeExpandVolume succeeded for volume {name:?}");
                self.events.pod(at.pod, Level::Normal, "FileSystemResizeSuccessful", message);
            }
            // Another pod or node was faster, or the next check tries again.
            Err(PersistentError::Api(error)) => tracing::debug!(%error, "an expansion was not reported"),
            Err(why) => {
                let message = format!("MountVolume.NodeExpandVolume failed for volume {name:?} : {why}");
                self.events.pod(at.pod, Level::Warning, "VolumeResizeFailed", message);
            }
        }
    }

    async fn try_expand(&self, at: Use<'_>, bound: &mut Bound, expansion: &Expansion) -> Result<(), PersistentError> {
        let (Some(mut record), size) = (self.record(&at.key()), &expansion.size) else { return Ok(()) };
        if !expansion.is_reported {
            self.report(bound, |_| json!({"allocatedResourceStatuses": {"storage": IN_PROGRESS}})).await?;
        }
        let grown = match &record.csi {
            Some(_) => Box::pin(self.expand_csi(at, bound, &record, Quantity::parse(size)?.value())).await,
            None => self.expand_local(bound, &record).await,
        };
        if let Err(error) = grown {
            // The specification forbids a retry while the volume is published.
            if code(&error) == Some(Code::FailedPrecondition) {
                self.records
                    .lock()
                    .values_mut()
                    .filter(|own| own.id == record.id)
                    .for_each(|own| own.refuses_expansion = true);
            }
            if !expansion.is_reported && is_final(&error) {
                let now = self.api.now();
                if let Err(why) = self.report(bound, |own| own.failed_status(size, &error, &now)).await {
                    tracing::debug!(%why, "a failed expansion was not recorded in its claim");
                }
            }
            return Err(error);
        }
        record.bytes = Some(bytes(size));
        self.keep(&at.key(), &record).await?;
        if expansion.is_reported {
            return Ok(());
        }
        self.report(bound, |own| own.expanded_status(size)).await
    }

    /// A change of the claim that leaves the expansion as it is causes a retry. Such a change is common: the claim's `Unused`
    /// condition is written while the node mounts the volume for its first pod.
    async fn report(&self, bound: &mut Bound, status: impl Fn(&Bound) -> Value) -> Result<(), PersistentError> {
        let metadata = &bound.claim["metadata"];
        let path = CLAIMS.path(text(metadata, "/namespace"), text(metadata, "/name"));
        let task = |own: &Bound| (own.claim["metadata"]["uid"].clone(), own.expansion(None));
        let (begun, mut attempts) = (task(bound), 0);
        loop {
            let version = &bound.claim["metadata"]["resourceVersion"];
            let patch = json!({"metadata": {"resourceVersion": version}, "status": status(bound)});
            attempts += 1;
            match self.api.patch(&format!("{path}/status"), &patch).await {
                Err(error) if error.is_conflict() && attempts < REPORT_ATTEMPTS => {
                    bound.claim = self.api.request(&Request::get(&path)).await?;
                    if task(bound) != begun {
                        return Err(error.into());
                    }
                }
                outcome => {
                    bound.claim = outcome?;
                    return Ok(());
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn bound(mode: &str, status: Value) -> Bound {
        let spec = json!({"accessModes": [mode], "resources": {"requests": {"storage": "2Gi"}}});
        Bound {
            claim: json!({"spec": spec, "status": status}),
            volume: json!({"spec": {"capacity": {"storage": "3Gi"}}}),
        }
    }

    #[test]
    fn the_node_expands_what_is_handed_to_it_and_follows_other_nodes() {
        let due = |mode, status| bound(mode, status).expansion(Some(1 << 30)).map(|own| (own.size, own.is_reported));
        let state =
            |state| json!({"allocatedResourceStatuses": {"storage": state}, "allocatedResources": {"storage": "2Gi"}});
        assert_eq!(due("ReadWriteOnce", state("NodeResizePending")), Some(("2Gi".to_owned(), false)));
        assert_eq!(due("ReadWriteOnce", state("NodeResizeInfeasible")), None);
        assert_eq!(due("ReadWriteOnce", state("ControllerResizeInProgress")), None);
        let pending = json!({"conditions": [{"type": "FileSystemResizePending"}]});
        assert_eq!(due("ReadWriteOnce", pending), Some(("3Gi".to_owned(), false)));
        let done = |size| json!({"capacity": {"storage": size}});
        assert_eq!(due("ReadWriteMany", done("2Gi")), Some(("2Gi".to_owned(), true)));
        assert_eq!([due("ReadWriteMany", done("1Gi")), due("ReadWriteOnce", done("2Gi"))], [None, None]);
    }

    #[test]
    fn a_size_is_infeasible_if_the_driver_says_so_or_if_it_keeps_failing_and_is_no_longer_requested() {
        let state = |code, size, conditions: Value| {
            let error = CsiError::Rpc { method: "NodeExpandVolume", code, message: String::new() }.into();
            let status = bound("", json!({"conditions": conditions})).failed_status(size, &error, "now");
            assert_eq!(items(&status, "/conditions").len(), 1);
            text(&status, "/allocatedResourceStatuses/storage").to_owned()
        };
        assert_eq!(state(Code::OutOfRange, "2Gi", json!([])), "NodeResizeInfeasible");
        assert_eq!(state(Code::Internal, "3Gi", json!([])), IN_PROGRESS);
        assert_eq!(state(Code::Internal, "2Gi", json!([{"type": ERROR}])), IN_PROGRESS);
        assert_eq!(state(Code::Internal, "3Gi", json!([{"type": ERROR}])), "NodeResizeInfeasible");
    }
}

//! Carries the protocol's messages as annotations of the node's own Lease object, which the hub watches.
//!
//! So a node needs neither a route to the hub nor a credential for it, however its cluster has joined. A node may not
//! watch Leases, so it polls for the answer. Retry-After is not honoured here: a late renewal kills pods.

use std::sync::Arc;
use std::time::Duration;

use k8s_openapi::api::coordination::v1::Lease;
use kube::api::{Api, Patch, PatchParams};
use quorate_api::quorate::fencing::{ANSWER_ANNOTATION, FENCING_LABEL, REQUEST_ANNOTATION};
use serde_json::json;

use super::Shared;

const NAMESPACE: &str = "kube-node-lease";
/// A call that hangs on a dead API server must leave time for another one.
const CALL_TIMEOUT: Duration = Duration::from_secs(2);
const POLL_FIRST: Duration = Duration::from_millis(40);
const POLL_MAX: Duration = Duration::from_millis(300);

pub(super) async fn run(shared: Arc<Shared>, client: kube::Client, node: String) {
    let (api, clock) = (Api::<Lease>::namespaced(client, NAMESPACE), &shared.env.clock);
    let mut poll = POLL_FIRST;
    loop {
        let (due, is_waiting) = {
            let holder = &shared.state.lock().holder;
            (holder.due().map(|due| due.saturating_sub(shared.boottime())), holder.is_waiting())
        };
        let reply = match due {
            None => {
                shared.wake_renewal.notified().await;
                continue;
            }
            Some(left) if left.is_zero() => {
                poll = POLL_FIRST;
                let request = json!(shared.state.lock().holder.request(shared.boottime())).to_string();
                let metadata = json!({"labels": {FENCING_LABEL: "true"}, "annotations": {REQUEST_ANNOTATION: request}});
                let patch = Patch::Merge(json!({"metadata": metadata}));
                clock.timeout(CALL_TIMEOUT, Box::pin(api.patch(&node, &PatchParams::default(), &patch))).await
            }
            Some(left) if is_waiting => {
                clock.sleep(poll.min(left)).await;
                poll = (poll * 2).min(POLL_MAX);
                clock.timeout(CALL_TIMEOUT, Box::pin(api.get(&node))).await
            }
            Some(left) => {
                let _woken_or_due = clock.timeout(left, shared.wake_renewal.notified()).await;
                continue;
            }
        };
        let Ok(Ok(lease)) = reply else {
            tracing::debug!(?reply, "failed to exchange an at-most-one Lease message");
            continue;
        };
        let answer = lease.metadata.annotations.as_ref().and_then(|annotations| annotations.get(ANSWER_ANNOTATION));
        if let Some(answer) = answer.and_then(|text| serde_json::from_str(text).ok()) {
            let mut state = shared.state.lock();
            state.holder.accept(&answer, shared.boottime());
            shared.wake_supervisor.notify_one();
        }
    }
}

//! Keeps one mirror pod for each static pod, with its status. Nothing that happens to a mirror affects the pod.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use k8s_openapi::api::core::v1::{Pod, PodStatus};
use kube::api::{Api, DeleteParams, Patch, PatchParams, PostParams, Preconditions};
use kube::{Resource, ResourceExt};
use quorate_node_network::events::{Level, node_reference};
use serde_json::json;

use crate::connection::own_node::OwnNode;
use crate::pod::manager::is_over;
use crate::pod::run::PodRunner;
use crate::pod::shared::Shared;
use crate::pod::status::is_ready;
use crate::pod_spec::origin::{MIRROR_ANNOTATION, is_static};

const SYNC_PERIOD: Duration = Duration::from_millis(500);
const RETRY_PERIOD: Duration = Duration::from_secs(5);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);

struct Mirrors {
    runner: PodRunner,
    shared: Arc<Shared>,
    node: OwnNode,
    /// The status last written, by the uid of the mirror.
    written: BTreeMap<String, Option<PodStatus>>,
}

pub(crate) async fn run(runner: PodRunner, shared: Arc<Shared>, node: OwnNode) {
    let mut mirrors = Mirrors { runner, shared, node, written: BTreeMap::new() };

    loop {
        let has_failed = mirrors.shared.is_listed() && !Box::pin(mirrors.sync()).await;
        mirrors.runner.env.clock.sleep(if has_failed { RETRY_PERIOD } else { SYNC_PERIOD }).await;
    }
}

impl Mirrors {
    /// Returns whether all writes have succeeded.
    async fn sync(&mut self) -> bool {
        let mirrors = self.shared.mirrors.lock().clone();
        let mut pods = self.shared.pods.all();
        let mut is_synced = true;
        pods.retain(|pod| is_static(pod));
        self.written.retain(|uid, _| mirrors.contains_key(uid));

        for (uid, mirror) in &mirrors {
            let Some(pod) = pods.iter().find(|pod| shows(mirror, pod)) else {
                is_synced &= self.attempt(mirror, self.delete(mirror)).await;
                continue;
            };
            // The node controller marks the pods of a silent node as not ready.
            let is_current = self.written.get(uid) == Some(&pod.status) && is_ready(mirror) == is_ready(pod);
            if is_current || pod.status.is_none() {
                continue;
            }

            if self.attempt(pod, self.write_status(mirror, pod)).await {
                self.written.insert(uid.clone(), pod.status.clone());
            } else {
                is_synced = false;
            }
        }

        for pod in &pods {
            if !mirrors.values().any(|mirror| has_same_name(mirror, pod)) {
                is_synced &= self.attempt(pod, self.create(pod)).await;
            }
        }
        is_synced
    }

    async fn attempt(&self, pod: &Pod, request: impl Future<Output = kube::Result<()>>) -> bool {
        let outcome = self.runner.env.clock.timeout(REQUEST_TIMEOUT, request).await;

        if let Ok(Err(kube::Error::Api(refusal))) = &outcome
            && refusal.code < 500
        {
            let message = format!("cannot write the mirror pod {}: {}", pod.name_any(), refusal.message);
            let node = node_reference(&self.runner.config.name);
            self.runner.events.record(node, Level::Warning, "FailedMirrorPod", message);
        }
        matches!(outcome, Ok(Ok(())))
    }

    fn api(&self, pod: &Pod) -> Api<Pod> {
        Api::namespaced(self.runner.client.clone(), &pod.namespace().unwrap_or_default())
    }

    async fn create(&self, pod: &Pod) -> kube::Result<()> {
        let owner = self.node.borrow().as_ref().and_then(|node| node.controller_owner_ref(&()));
        let Some(mut owner) = owner else { return Ok(()) };
        owner.block_owner_deletion = None;

        let mut mirror = Pod { status: None, ..pod.clone() };
        let hash = mirror.metadata.uid.take().unwrap_or_default();
        mirror.annotations_mut().insert(MIRROR_ANNOTATION.to_owned(), hash);
        mirror.metadata.owner_references = Some(vec![owner]);

        self.api(pod).create(&PostParams::default(), &mirror).await.map(drop)
    }

    async fn delete(&self, mirror: &Pod) -> kube::Result<()> {
        let only_this = Preconditions { uid: mirror.uid(), resource_version: None };
        let parameters = DeleteParams::default().grace_period(0).preconditions(only_this);

        match self.api(mirror).delete(&mirror.name_any(), &parameters).await {
            Err(kube::Error::Api(status)) if status.is_not_found() => Ok(()),
            outcome => outcome.map(drop),
        }
    }

    async fn write_status(&self, mirror: &Pod, pod: &Pod) -> kube::Result<()> {
        // Admission may have given the mirror other resources, and its class cannot change.
        let status = PodStatus { qos_class: None, ..pod.status.clone().unwrap_or_default() };
        let patch = Patch::Merge(json!({"metadata": {"uid": mirror.uid()}, "status": status}));

        self.api(mirror).patch_status(&mirror.name_any(), &PatchParams::default(), &patch).await.map(drop)
    }
}

fn has_same_name(mirror: &Pod, pod: &Pod) -> bool {
    mirror.metadata.name == pod.metadata.name && mirror.metadata.namespace == pod.metadata.namespace
}

fn shows(mirror: &Pod, pod: &Pod) -> bool {
    // A pod in the API cannot leave a final phase.
    let has_restarted = is_over(mirror) && pod.status.is_some() && !is_over(pod);

    has_same_name(mirror, pod)
        && mirror.annotations().get(MIRROR_ANNOTATION) == pod.metadata.uid.as_ref()
        && mirror.metadata.deletion_timestamp.is_none()
        && !has_restarted
}

//! Takes pods that are done out of a claim's `reservedFor`, deallocates a claim that has lost its last one, and deletes
//! a generated claim whose pod has finished.

use std::collections::BTreeSet;
use std::sync::{Mutex, MutexGuard, PoisonError};

use futures::future::BoxFuture;
use k8s_openapi::api::core::v1::ObjectReference;
use kube::Api;
use quorate_api::name::ObjectKey;
use serde_json::json;

use super::{ACCOUNT, claims_of, is_done};
use crate::builtin::target;
use crate::control_loop::{Controller, Pass, PassError};
use crate::informer::{Cache, Change};
use crate::kind::Kind;
use crate::objects::devices::{Consumer, FINALIZER, ResourceClaim};
use crate::objects::{Pod, Projected};
use crate::plan::{Action, Delete, Plan};
use crate::settings::Settings;

pub(crate) struct Release {
    client: kube::Client,
    /// The claims that this has deallocated. Any other unallocated claim keeps its finalizer until it is deleted, since
    /// kube-scheduler adds the finalizer one write before the allocation.
    deallocated: Mutex<BTreeSet<ObjectKey>>,
}

impl Release {
    pub(crate) fn new(settings: &Settings) -> Self {
        Self { client: (settings.client_for)(ACCOUNT), deallocated: Mutex::default() }
    }

    fn deallocated(&self) -> MutexGuard<'_, BTreeSet<ObjectKey>> {
        self.deallocated.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The cache of pods may be behind the claim, and may still have an earlier pod of that name, so only the API can
    /// say that a pod is gone.
    async fn has_left(&self, cache: &Cache, namespace: &str, consumer: &Consumer) -> Result<bool, PassError> {
        if let Some(pod) = cache.pods.find(namespace, &consumer.name).filter(|pod| pod.uid() == consumer.uid) {
            return Ok(is_done(&pod));
        }
        if !quorate_api::validate::dns1123_subdomain(&consumer.name).is_empty() {
            return Ok(true);
        }
        let pod = Api::<Pod>::namespaced(self.client.clone(), namespace).get_opt(&consumer.name).await?;
        Ok(pod.is_none_or(|pod| pod.uid() != consumer.uid || is_done(&pod)))
    }
}

impl Controller for Release {
    fn name(&self) -> &'static str {
        "resource_claim_release"
    }

    fn account(&self) -> &'static str {
        ACCOUNT
    }

    fn subject(&self, cache: &Cache, key: &ObjectKey) -> Option<ObjectReference> {
        cache.reference(Kind::ResourceClaim, key)
    }

    fn wakes(&self, cache: &Cache, change: &Change) -> Vec<ObjectKey> {
        match change {
            Change::ResourceClaim(delta) => vec![delta.key.clone()],
            Change::Pod(delta) => {
                let has_ended = |pod: &Pod| delta.new.as_ref().is_none_or(|new| new.uid() != pod.uid() || is_done(new));
                delta.states().filter(|pod| has_ended(pod)).flat_map(|pod| claims_of(cache, pod)).collect()
            }
            _ => Vec::new(),
        }
    }

    fn pass(&self, pass: Pass, key: ObjectKey) -> BoxFuture<'_, Result<Plan, PassError>> {
        Box::pin(async move {
            let claim = pass.cache.device_claims.get(&key);
            let Some(claim) = claim.filter(|claim| claim.is_protected() || !claim.is_deleting()) else {
                self.deallocated().remove(&key);
                return Ok(Plan::nothing());
            };
            let mut remaining = Vec::new();
            for consumer in &claim.status.reserved_for {
                if !consumer.is_pod() || !self.has_left(&pass.cache, claim.namespace(), consumer).await? {
                    remaining.push(consumer);
                }
            }
            let mut deallocated = self.deallocated();
            if !remaining.is_empty() || !claim.is_protected() {
                deallocated.remove(&key);
            } else if !claim.status.reserved_for.is_empty() {
                deallocated.insert(key.clone());
            }
            Ok(Plan::of(next_step(&pass.cache, &claim, &remaining, deallocated.contains(&key)).into_iter().collect()))
        })
    }
}

/// One write at a time, each conditional on the version that it was decided on.
pub(super) fn next_step(
    cache: &Cache,
    claim: &ResourceClaim,
    remaining: &[&Consumer],
    was_deallocated: bool,
) -> Option<Action> {
    let (own, version) = (target(Kind::ResourceClaim, claim), claim.resource_version());
    let is_unused = claim.is_protected() && remaining.is_empty();
    let has_lost_pods = remaining.len() < claim.status.reserved_for.len();
    if has_lost_pods || (is_unused && claim.is_deleting() && claim.status.allocation.is_some()) {
        let mut status = json!({"reservedFor": remaining});
        if is_unused {
            status["allocation"] = json!(null);
        }
        return Some(Action::merge_status(own, json!({"metadata": {"resourceVersion": version}, "status": status})));
    }
    if is_unused && claim.status.allocation.is_none() && (was_deallocated || claim.is_deleting()) {
        let others: Vec<&String> = claim.metadata.finalizers.iter().flatten().filter(|own| *own != FINALIZER).collect();
        return Some(Action::merge(own, json!({"metadata": {"resourceVersion": version, "finalizers": others}})));
    }
    // The claim of a pod that is deleted is the garbage collector's.
    let owner = claim.controller().filter(|_| remaining.is_empty() && !claim.is_deleting())?;
    cache.pods.find(claim.namespace(), &owner.name).filter(|pod| pod.uid() == owner.uid && is_done(pod))?;
    Some(Action::Delete(Delete::of(own, Some(claim.uid().to_owned()))))
}

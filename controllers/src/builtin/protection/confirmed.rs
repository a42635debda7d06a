//! A claim loses its finalizer only after the API has confirmed that no pod uses it: the cache may not show the pod yet,
//! and the volume would be deleted under it.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use futures::future::BoxFuture;
use k8s_openapi::api::core::v1::ObjectReference;
use quorate_api::name::ObjectKey;
use quorate_env::Env;
use quorate_reflector::client::{Client, Resource};
use tokio::sync::Mutex;

use crate::control_loop::{Controller, Pass, PassError, Pure};
use crate::informer::{Cache, Change};
use crate::kind::Kind;
use crate::objects::{Pod, Projected};
use crate::plan::Plan;
use crate::settings::Settings;

const PODS: Resource = Resource::new("v1", "pods", "Pod");

pub(crate) struct ConfirmedClaims {
    cached: Pure,
    client: Client,
    lists_begun: AtomicU64,
    /// The passes that have waited for the same list share it.
    last: Mutex<Listed>,
}

#[derive(Default)]
struct Listed {
    number: u64,
    namespace: String,
    /// Those with claims.
    pods: Arc<[Pod]>,
}

impl ConfirmedClaims {
    pub(crate) fn new(settings: &Settings, env: &Env) -> Self {
        let cached = super::claims();
        let client = Client::new((settings.client_for)(cached.account), env.clone());
        Self { cached, client, lists_begun: AtomicU64::new(0), last: Mutex::default() }
    }

    /// From a list that has begun after this call.
    async fn pods(&self, namespace: &str) -> Result<Arc<[Pod]>, PassError> {
        let begun = self.lists_begun.load(Ordering::SeqCst);
        let mut last = self.last.lock().await;
        if last.number <= begun || last.namespace != namespace {
            let (number, mut pods) = (self.lists_begun.fetch_add(1, Ordering::SeqCst) + 1, Vec::new());
            let mut keep =
                |pod| pods.extend(serde_json::from_value(pod).ok().filter(|pod: &Pod| !pod.spec.volumes.is_empty()));
            self.client.list_each(&PODS, namespace, "", &mut keep).await.map_err(PassError::new)?;
            *last = Listed { number, namespace: namespace.to_owned(), pods: pods.into() };
        }
        Ok(Arc::clone(&last.pods))
    }
}

impl Controller for ConfirmedClaims {
    fn name(&self) -> &'static str {
        self.cached.name
    }

    fn account(&self) -> &'static str {
        self.cached.account
    }

    fn subject(&self, cache: &Cache, key: &ObjectKey) -> Option<ObjectReference> {
        cache.reference(Kind::PersistentVolumeClaim, key)
    }

    fn wakes(&self, cache: &Cache, change: &Change) -> Vec<ObjectKey> {
        self.cached.wakes(cache, change)
    }

    fn pass(&self, pass: Pass, key: ObjectKey) -> BoxFuture<'_, Result<Plan, PassError>> {
        Box::pin(async move {
            let plan = (self.cached.plan)(&pass, &key);
            let claim = pass.cache.claims.get(&key).filter(|claim| claim.is_deleting() && !plan.actions.is_empty());
            let Some(claim) = claim else { return Ok(plan) };
            if self.pods(claim.namespace()).await?.iter().any(|pod| super::uses(pod, &claim)) {
                // The watch may never show that pod, if it is deleted while the watch is interrupted.
                return Err(PassError::new("a pod that the cache does not show yet uses the claim"));
            }
            Ok(plan)
        })
    }
}

//! The pods that get a worker without the API: static pods, and those from the cache of the previous agent.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use k8s_openapi::api::core::v1::Pod;

use super::Manager;
use crate::pod::worker::Desired;
use crate::pod_spec::PodKey;
use crate::pod_spec::origin::is_static;
use crate::runtime::PodObservation;

/// How long deferred pods wait for the API: as long as a crashed container's first back-off.
pub(super) const LIST_TIMEOUT: Duration = Duration::from_secs(10);

impl Manager {
    pub(super) fn has_deferred(&self) -> bool {
        !self.shared.deferred.lock().is_empty()
    }

    pub(super) fn adopt_deferred(&mut self) {
        tracing::info!("the API has not listed the node's pods; managing the cached ones");
        self.shared.start_offline();

        let deferred = self.shared.deferred.lock().clone();
        for pod in deferred {
            if !self.workers.contains_key(&PodKey::of(&pod).uid) {
                self.adopt(pod);
            }
        }
        self.shared.deferred.lock().clear();
    }

    pub(super) fn adopt(&mut self, pod: Arc<Pod>) {
        let uid = PodKey::of(&pod).uid;

        self.shared.taken.lock().keep(&uid, &pod);
        self.pods.0.write().insert(uid.clone(), pod.clone());
        self.want(uid, Desired { pod, gone: false, leave: None, refused: None });
    }

    pub(super) fn has_manifest(&self, uid: &str) -> bool {
        self.shared.static_pods.lock().iter().flatten().any(|pod| pod.metadata.uid.as_deref() == Some(uid))
    }

    /// A changed pod starts only after its predecessor has stopped, since both use the same ports and host paths.
    pub(super) fn sync_static_pods(&mut self, observed: &BTreeMap<String, PodObservation>) {
        for pod in self.pods.all().iter().filter(|pod| is_static(pod)) {
            let uid = PodKey::of(pod).uid;
            if !self.has_manifest(&uid) {
                self.remove(&uid);
            }
        }

        let wanted = self.shared.static_pods.lock().clone().filter(|_| self.leaving.is_none());
        for pod in wanted.into_iter().flatten() {
            if !self.is_name_in_use(&PodKey::of(&pod), observed) {
                self.adopt(pod);
            }
        }
    }

    fn is_name_in_use(&self, key: &PodKey, observed: &BTreeMap<String, PodObservation>) -> bool {
        let is_same = |namespace: &str, name: &str| namespace == key.namespace && name == key.name;
        let mut workers = self.workers.values().map(|handle| PodKey::of(&handle.desired.borrow().pod));
        let mut sandboxes = observed.values().flat_map(|pod| &pod.sandboxes);

        self.workers.contains_key(&key.uid)
            || workers.any(|other| is_same(&other.namespace, &other.name))
            || sandboxes.any(|other| other.ready && other.uid != key.uid && is_same(&other.namespace, &other.name))
    }
}

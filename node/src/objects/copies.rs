//! The last copies of the Secrets and ConfigMaps that a container needs in order to restart.
//!
//! The API is always asked first, so a copy is used only in an outage. Volumes need none: they keep their files.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use k8s_openapi::api::core::v1::Pod;
use parking_lot::Mutex;
use quorate_env::Clock;
use quorate_env::clock::Instant;
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::ObjectError;
use super::followed::{Kind, Reference};
use crate::pod_spec::{containers, spec};

/// The total size of all copies. Containers that use further objects need the API to restart.
const BYTES_MAX: usize = 64 << 20;
/// How long the API is waited for if there is a copy.
const API_TIMEOUT: Duration = Duration::from_secs(3);
/// After a timeout, copies are used at once for this long: a container may have dozens of references.
const BREAKER_OPEN: Duration = Duration::from_secs(3);

/// JSON by [`key`]. It is `null` for an object that does not exist, which an optional reference accepts.
pub(crate) type Entries = Arc<BTreeMap<String, Arc<str>>>;

pub(crate) struct Copies {
    entries: Mutex<Entries>,
    timed_out_at: Mutex<Option<Instant>>,
    clock: Clock,
}

impl Copies {
    pub(crate) fn new(entries: Entries, clock: Clock) -> Self {
        Self { entries: Mutex::new(entries), timed_out_at: Mutex::default(), clock }
    }

    /// The same allocation until something changes.
    pub(crate) fn entries(&self) -> Entries {
        self.entries.lock().clone()
    }

    pub(crate) fn contains(&self, reference: &Reference) -> bool {
        self.entries.lock().contains_key(&key(reference))
    }

    pub(crate) fn retain(&self, used: &BTreeSet<Reference>) {
        let used: BTreeSet<String> = used.iter().map(key).collect();
        let mut entries = self.entries.lock();

        if !entries.keys().all(|key| used.contains(key)) {
            Arc::make_mut(&mut entries).retain(|key, _| used.contains(key));
        }
    }

    /// Records the API's answer. If there is none and the caller `accepts_stale`, returns the previous one.
    pub(super) async fn read<K: Serialize + DeserializeOwned>(
        &self,
        reference: &Reference,
        accepts_stale: bool,
        request: impl Future<Output = Result<Option<K>, ObjectError>>,
    ) -> Result<Option<K>, ObjectError> {
        let json = self.entries.lock().get(&key(reference)).filter(|_| accepts_stale).cloned();
        let Some(copy) = json.and_then(|json| serde_json::from_str::<Option<K>>(&json).ok()) else {
            return request.await.inspect(|object| self.record(reference, object));
        };
        if self.timed_out_at.lock().is_some_and(|at| self.clock.now() < at + BREAKER_OPEN) {
            return Ok(copy);
        }

        match self.clock.timeout(API_TIMEOUT, request).await {
            Ok(Err(error)) if is_outage(&error) => Ok(copy),
            Ok(answer) => answer.inspect(|object| self.record(reference, object)),
            Err(_elapsed) => {
                *self.timed_out_at.lock() = Some(self.clock.now());
                Ok(copy)
            }
        }
    }

    fn record(&self, reference: &Reference, object: &impl Serialize) {
        let key = key(reference);
        let json = serde_json::to_string(object).unwrap_or_default();
        let mut entries = self.entries.lock();
        if entries.get(&key).is_some_and(|known| **known == json) {
            return;
        }

        let entries = Arc::make_mut(&mut entries);
        entries.remove(&key);
        let fits = entries.values().map(|json| json.len()).sum::<usize>() + json.len() <= BYTES_MAX;
        if !fits {
            tracing::warn!(key, "the node's cache is full; containers that use this object need the API to restart");
        }
        // An empty entry is no copy, but keeps the object from being prefetched again.
        entries.insert(key, if fits { json.into() } else { Arc::default() });
    }
}

fn key(Reference { kind, namespace, name }: &Reference) -> String {
    format!("{kind:?}/{namespace}/{name}")
}

/// A refusal is an answer, and no copy overrides it.
fn is_outage(error: &ObjectError) -> bool {
    let ObjectError::Api { source, .. } = error else { return false };
    !matches!(&**source, kube::Error::Api(status) if status.code < 500 && status.code != 429)
}

/// The objects that are read at each start of one of the pod's containers.
pub(crate) fn references(pod: &Pod) -> Vec<Reference> {
    let namespace = pod.metadata.namespace.clone().unwrap_or_default();
    let reference = |kind, name: &String| Reference { kind, namespace: namespace.clone(), name: name.clone() };
    let mut found = Vec::new();

    found.extend(spec(pod).image_pull_secrets.iter().flatten().map(|secret| reference(Kind::Secret, &secret.name)));
    for (_, container) in containers(pod) {
        for source in container.env_from.iter().flatten() {
            found.extend(source.secret_ref.iter().map(|secret| reference(Kind::Secret, &secret.name)));
            found.extend(source.config_map_ref.iter().map(|map| reference(Kind::ConfigMap, &map.name)));
        }
        for source in container.env.iter().flatten().filter_map(|variable| variable.value_from.as_ref()) {
            found.extend(source.secret_key_ref.iter().map(|secret| reference(Kind::Secret, &secret.name)));
            found.extend(source.config_map_key_ref.iter().map(|map| reference(Kind::ConfigMap, &map.name)));
        }
    }

    found
}

#[cfg(test)]
mod tests {
    use std::future::{pending, ready};

    use super::*;

    fn failure(code: u16) -> Result<Option<u8>, ObjectError> {
        let status = serde_json::from_value(serde_json::json!({"code": code})).unwrap();
        Err(ObjectError::Api { kind: "secret", name: "s".into(), source: Box::new(kube::Error::Api(status)) })
    }

    #[tokio::test(start_paused = true)]
    async fn a_copy_replaces_only_a_missing_answer() {
        let copies = Copies::new(Entries::default(), Clock::simulated(jiff::Timestamp::UNIX_EPOCH));
        let secret = Reference { kind: Kind::Secret, namespace: "a".into(), name: "s".into() };
        let read = async |accepts_stale, answer| copies.read(&secret, accepts_stale, ready(answer)).await.ok();

        assert_eq!(read(true, failure(503)).await, None);
        for state in [Some(1), None, Some(2)] {
            assert_eq!(read(true, Ok(state)).await, Some(state));
            assert_eq!(read(true, failure(503)).await, Some(state));
        }
        assert_eq!(read(true, failure(403)).await, None);
        assert_eq!(read(false, failure(503)).await, None);
        assert_eq!(copies.read::<u8>(&secret, true, pending()).await.unwrap(), Some(2));

        copies.retain(&BTreeSet::new());
        assert_eq!(read(true, failure(503)).await, None);
    }
}

//! Keeps one copy of what replicas have in common, which is most of a pod's memory in the view.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use quorate_api::requests::Resources;
use serde_json::{Map, Value};

use super::PodInfo;

/// Replicas arrive close together, in a list and in a rollout, so few values are worth comparing.
const RECENT_MAX: usize = 8;

/// The parts of the pods that were seen last.
#[derive(Debug, Default)]
pub(crate) struct Sharing {
    labels: Recent<BTreeMap<String, String>>,
    requests: Recent<Resources>,
    images: Recent<BTreeSet<String>>,
    spec: Recent<Map<String, Value>>,
}

impl Sharing {
    /// Replaces each part of `pod` by an equal one that was seen lately.
    pub(crate) fn share(&mut self, pod: &mut PodInfo) {
        self.labels.share(&mut pod.labels);
        self.requests.share(&mut pod.requests);
        self.requests.share(&mut pod.assumed_requests);
        self.images.share(&mut pod.images);
        self.spec.share(&mut pod.spec);
    }
}

/// The most recently used first.
#[derive(Debug, Default)]
struct Recent<T>(VecDeque<Arc<T>>);

impl<T: PartialEq> Recent<T> {
    fn share(&mut self, own: &mut Arc<T>) {
        let position = self.0.iter().position(|known| known == own);
        if let Some(known) = position.and_then(|position| self.0.remove(position)) {
            *own = known;
        }

        self.0.truncate(RECENT_MAX - 1);
        self.0.push_front(Arc::clone(own));
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn equal_parts_are_shared_while_they_are_recent_and_no_pod_changes() {
        let mut sharing = Sharing::default();
        let mut seen = |app: usize| {
            let metadata = json!({"name": "a", "labels": {"app": app.to_string()}});
            let decoded = PodInfo::from_json(&json!({"metadata": metadata, "spec": {"tolerations": []}})).unwrap();
            let mut pod = decoded.clone();
            sharing.share(&mut pod);
            assert_eq!(pod, decoded);
            pod
        };

        let first = seen(0);
        (1..RECENT_MAX).for_each(|app| drop(seen(app)));
        assert!(Arc::ptr_eq(&seen(0).labels, &first.labels));

        (1..=RECENT_MAX).for_each(|app| drop(seen(100 + app)));
        let late = seen(0);
        assert_eq!([Arc::ptr_eq(&late.labels, &first.labels), Arc::ptr_eq(&late.spec, &first.spec)], [false, true]);
    }
}

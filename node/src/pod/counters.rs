//! What the pods' workers count for the node's metrics.

use std::collections::BTreeMap;
use std::sync::atomic::AtomicU64;

use k8s_openapi::api::core::v1::{ContainerStatus, PodStatus};
use parking_lot::Mutex;

/// Exit codes are the tenants' choice.
const SERIES_MAX: usize = 1024;

/// Container type, exit code and reason.
pub(crate) type Termination = (&'static str, i32, String);

#[derive(Debug, Default)]
pub(crate) struct Counters {
    /// Statuses that were written again because another client had changed them.
    pub status_repairs: AtomicU64,
    pub terminations: Mutex<BTreeMap<Termination, u64>>,
}

impl Counters {
    /// Counts the containers that `new` is the first to show as terminated.
    pub(crate) fn count_terminations(&self, old: Option<&PodStatus>, new: &PodStatus) {
        let known: Vec<_> = old.into_iter().flat_map(terminations).map(|(id, _)| id).collect();
        let mut counts = self.terminations.lock();
        for (_, labels) in terminations(new).filter(|(id, _)| !known.contains(id)) {
            if counts.len() < SERIES_MAX || counts.contains_key(&labels) {
                *counts.entry(labels).or_default() += 1;
            }
        }
    }
}

/// With the container's id. A container that is restarted at once shows its exit only as its last state.
fn terminations(status: &PodStatus) -> impl Iterator<Item = (&str, Termination)> {
    let lists: [(&'static str, &Option<Vec<ContainerStatus>>); 3] = [
        ("init_container", &status.init_container_statuses),
        ("container", &status.container_statuses),
        ("ephemeral_container", &status.ephemeral_container_statuses),
    ];
    lists.into_iter().flat_map(|(kind, list)| {
        let states = list.iter().flatten().flat_map(|container| container.state.iter().chain(&container.last_state));
        states.filter_map(move |state| {
            let end = state.terminated.as_ref()?;
            Some((end.container_id.as_deref()?, (kind, end.exit_code, end.reason.clone().unwrap_or_default())))
        })
    })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn an_exit_counts_once_though_it_moves_to_the_last_state() {
        let status = |field: &str| -> PodStatus {
            let end = json!({"terminated": {"exitCode": 139, "reason": "Error", "containerID": "a"}});
            serde_json::from_value(json!({"containerStatuses": [{"name": "c", field: end}]})).unwrap()
        };
        let counters = Counters::default();
        counters.count_terminations(None, &status("state"));
        counters.count_terminations(Some(&status("state")), &status("lastState"));
        assert_eq!(*counters.terminations.lock(), BTreeMap::from([(("container", 139, "Error".to_owned()), 1)]));
    }
}

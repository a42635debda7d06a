//! Bounds the reclaims for pods of other schedulers. Pure.
//!
//! The planner proves a reclaim with the built-in filters. Another scheduler may refuse the node for a reason of its own, and the
//! victims' replacements would then be evicted again and again, or wait for ever beside idle capacity.
//!
//! The count of reclaims is also a condition of the pod, from which the next leader takes it. Timers start again.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use quorate_api::condition;
use serde_json::Value;
use tokio::time::Instant;

use super::model::{Pod, RECLAIMS};
use super::units::Pods;
use crate::link::Reclaim;

/// The most reclaims for one pod or gang.
const MAX_RECLAIMS: u32 = 2;
/// The time to bind once the victims have gone. It allows for a scheduler's backoff, and for provisioning a volume.
pub(super) const BIND_LIMIT: Duration = Duration::from_secs(90);
/// How long an abandoned claimant holds no share.
pub(super) const REST: Duration = Duration::from_secs(600);

#[derive(Debug, Default)]
struct Claimant {
    reclaims: u32,
    /// Terminating pods that may hold its capacity.
    leaving: BTreeSet<String>,
    has_room_since: Option<Instant>,
}

/// All strings are the UIDs of pods; a gang is keyed by its first pod.
#[derive(Debug, Default)]
pub(super) struct Foreign(BTreeMap<String, Claimant>);

impl Foreign {
    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// `is_bound` has all pods that exist.
    pub(super) fn refresh(&mut self, is_bound: &BTreeMap<&String, bool>) {
        self.0.retain(|uid, claimant| {
            claimant.leaving.retain(|pod| is_bound.contains_key(pod));
            is_bound.get(uid) == Some(&false)
        });
    }

    /// Takes over the claimants of an earlier leader. Any pod that is terminating may be one of their victims.
    pub(super) fn adopt(&mut self, pods: &[Pods]) {
        let all = || pods.iter().flatten();
        for pod in all().filter(|pod| pod.reclaims > 0) {
            self.0.entry(pod.uid.clone()).or_insert_with(|| Claimant {
                reclaims: pod.reclaims,
                leaving: all().filter(|other| other.deleting).map(|other| other.uid.clone()).collect(),
                has_room_since: None,
            });
        }
    }

    /// The condition that the pod lacks for [`Self::adopt`], if any.
    pub(super) fn missing_condition(&self, pod: &Pod, now: String) -> Option<Value> {
        let reclaims = self.0.get(&pod.uid).map(|claimant| claimant.reclaims).filter(|own| *own > pod.reclaims)?;
        let message = format!("{reclaims} of at most {MAX_RECLAIMS} reclaims have been made for this pod");

        Some(condition::new(RECLAIMS, "True", "PodsEvicted", &message, now))
    }

    pub(super) fn may_evict(&self, uid: &str) -> bool {
        self.0.get(uid).is_none_or(|claimant| claimant.reclaims < MAX_RECLAIMS)
    }

    /// Offers no victims to a claimant that has had its reclaims.
    pub(super) fn limit(&self, mut request: Reclaim) -> Reclaim {
        if !request.members.iter().all(|pod| self.may_evict(&pod.uid)) {
            request.loans.clear();
        }
        request
    }

    /// A reclaim counts once it `is_complete`, so that refused evictions do not use up the limit.
    pub(super) fn note_reclaim(&mut self, uid: &str, is_complete: bool, leaving: BTreeSet<String>) {
        let claimant = self.0.entry(uid.to_owned()).or_default();
        *claimant =
            Claimant { reclaims: claimant.reclaims.saturating_add(is_complete.into()), leaving, has_room_since: None };
    }

    /// Whether a claimant has now left the capacity of a reclaim unused for too long. Its time then starts anew.
    pub(super) fn is_overdue(&mut self, uid: &str, is_admitted: bool, now: Instant) -> bool {
        let Some(claimant) = self.0.get_mut(uid) else { return false };
        let since = claimant.has_room_since.take().unwrap_or(now);
        let has_room = is_admitted && claimant.leaving.is_empty();
        let is_overdue = has_room && now >= since + BIND_LIMIT;
        claimant.has_room_since = (has_room && !is_overdue).then_some(since);
        is_overdue
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use quorate_env::Clock;
    use serde_json::json;

    use super::*;

    #[test]
    fn the_time_to_bind_starts_when_the_victims_have_gone() {
        let (mut foreign, start, [pod, victim]) =
            (Foreign::default(), Clock::real().now(), ["pod", "victim"].map(str::to_owned));
        let at = |foreign: &mut Foreign, is_admitted, limits| {
            foreign.is_overdue(&pod, is_admitted, start + BIND_LIMIT * limits)
        };
        assert_eq!(
            [at(&mut foreign, true, 0), at(&mut foreign, true, 1)],
            [false; 2],
            "its scheduler has nominated it"
        );
        foreign.note_reclaim(&pod, true, [victim.clone()].into());
        foreign.refresh(&[(&pod, false), (&victim, true)].into());
        assert_eq!([at(&mut foreign, true, 1), at(&mut foreign, true, 2)], [false; 2], "the victim is terminating");
        foreign.refresh(&[(&pod, false)].into());
        assert_eq!([at(&mut foreign, false, 2), at(&mut foreign, false, 3)], [false; 2], "the pool is still full");
        assert_eq!([4, 5, 6].map(|limits| at(&mut foreign, true, limits)), [false, true, false]);
    }

    #[test]
    fn a_new_leader_goes_on_counting_and_still_abandons_the_pod() {
        let pod = |conditions: Value| {
            let metadata = json!({"namespace": "a", "name": "p", "uid": "pod"});
            let object =
                json!({"metadata": metadata, "spec": {"containers": []}, "status": {"conditions": conditions}});
            Arc::new(Pod::from_json(&object).unwrap())
        };
        let (mut stored, start) = (pod(json!([])), Clock::real().now());

        for may_evict_again in [true, false] {
            let mut former = Foreign::default();
            former.adopt(&[vec![Arc::clone(&stored)]]);
            former.note_reclaim("pod", true, BTreeSet::new());
            stored = pod(json!([former.missing_condition(&stored, "2026-01-01T00:00:00Z".to_owned()).unwrap()]));

            let mut next = Foreign::default();
            next.adopt(&[vec![Arc::clone(&stored)]]);
            assert_eq!(next.may_evict("pod"), may_evict_again);
            assert_eq!([start, start + BIND_LIMIT].map(|now| next.is_overdue("pod", true, now)), [false, true]);
            assert_eq!(next.missing_condition(&stored, String::new()), None);
        }
    }

    #[test]
    fn a_pod_evicts_twice_and_is_forgotten_when_it_is_bound() {
        let (mut foreign, pod) = (Foreign::default(), "pod".to_owned());
        let may_evict = [true, false, true].map(|is_complete| {
            foreign.note_reclaim(&pod, is_complete, BTreeSet::new());
            foreign.refresh(&[(&pod, false)].into());
            foreign.may_evict(&pod)
        });
        assert_eq!(may_evict, [true, true, false]);
        assert!(foreign.may_evict("another"));
        foreign.refresh(&[(&pod, true)].into());
        assert!(foreign.is_empty());
    }
}

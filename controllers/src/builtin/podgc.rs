//! Pods that nobody else ends: those of nodes that no longer exist, those deleted before they were placed, and finished
//! ones when there are too many.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use futures::future::BoxFuture;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::ObjectReference;
use quorate_api::name::ObjectKey;
use serde_json::{Value, json};

use super::disruption_target;
use crate::control_loop::{Controller, Pass, PassError};
use crate::informer::{Cache, Change};
use crate::kind::Kind;
use crate::objects::{Node, Pod, Projected, condition};
use crate::plan::{Action, Delete, Patch, PatchKind, Plan, Target};

/// How long a node must be missing: one that registers anew keeps its pods.
const QUARANTINE: Duration = Duration::from_secs(40);
/// Finished pods that may stay (upstream's `--terminated-pod-gc-threshold`).
pub(crate) const TERMINATED_LIMIT: usize = 12_500;
/// How often finished pods are counted at most.
const COUNT_PERIOD: Duration = Duration::from_secs(20);
/// Finished pods that one pass deletes at most.
const BURST: usize = 500;
/// The key under which finished pods are counted. No pod has it: pods have a namespace.
const FINISHED: &str = "finished";
const OUT_OF_SERVICE: &str = "node.kubernetes.io/out-of-service";

/// Keys are pods, and one for all that have finished.
#[derive(Debug)]
pub(crate) struct PodCollector {
    terminated_limit: usize,
    /// Since when each node has been missing, by the grace clock; kept while a pod names the node.
    missing: Mutex<BTreeMap<String, Timestamp>>,
    counted: Mutex<Option<Timestamp>>,
}

impl Controller for PodCollector {
    fn name(&self) -> &'static str {
        "pod_garbage_collector"
    }

    fn account(&self) -> &'static str {
        "pod-garbage-collector"
    }

    fn subject(&self, cache: &Cache, key: &ObjectKey) -> Option<ObjectReference> {
        cache.reference(Kind::Pod, key)
    }

    fn wakes(&self, cache: &Cache, change: &Change) -> Vec<ObjectKey> {
        match change {
            Change::Pod(delta) => {
                if let (Some(gone), None) = (&delta.old, &delta.new) {
                    self.forget_if_unused(cache, &gone.spec.node_name);
                }
                let homeless = |pod: &Pod| {
                    if pod.spec.node_name.is_empty() {
                        pod.is_deleting()
                    } else {
                        let node = cache.nodes.get(&ObjectKey::cluster(&pod.spec.node_name));
                        node.is_none_or(|node| pod.is_deleting() && is_out_of_service(&node))
                    }
                };
                let finished = |pod: &Option<Arc<Pod>>| pod.as_ref().is_some_and(|pod| pod.is_finished());
                let counts = finished(&delta.new) && !finished(&delta.old);
                let one = delta.new.as_ref().filter(|pod| homeless(pod)).map(|pod| pod.key());
                one.into_iter().chain(counts.then(|| ObjectKey::cluster(FINISHED))).collect()
            }
            Change::Node(delta) => {
                let given_up = delta.new.as_deref().is_some_and(is_out_of_service);
                if delta.new.is_some() {
                    // Should it go again, its quarantine begins anew.
                    self.missing().remove(&*delta.key.name);
                }
                if delta.new.is_some() && !given_up {
                    return Vec::new();
                }
                cache.pods.on_node(&delta.key.name).iter().map(|pod| pod.key()).collect()
            }
            _ => Vec::new(),
        }
    }

    fn pass(&self, pass: Pass, key: ObjectKey) -> BoxFuture<'_, Result<Plan, PassError>> {
        Box::pin(async move {
            if key.namespace.is_none() {
                return Ok(self.count(&pass));
            }
            let Some(pod) = pass.cache.pods.get(&key) else { return Ok(Plan::nothing()) };
            let node = &pod.spec.node_name;
            let known = pass.cache.nodes.get(&ObjectKey::cluster(node));
            if pod.is_deleting() && known.as_deref().is_some_and(is_out_of_service) {
                return Ok(Plan::of(fail(&pod, json!([])).into_iter().chain([force_delete(&pod)]).collect()));
            }
            let now = pass.grace.now(pass.now);
            let since = self.missing_since(&pass.cache, &pod, now);
            let missing_for = since.map(|since| Duration::try_from(now.duration_since(since)).unwrap_or_default());
            Ok(pass.grace.awaited(plan(&pod, missing_for, pass.now)))
        })
    }
}

impl PodCollector {
    pub(crate) fn new(terminated_limit: usize) -> Self {
        Self { terminated_limit, missing: Mutex::default(), counted: Mutex::default() }
    }

    fn count(&self, pass: &Pass) -> Plan {
        let mut counted = self.counted.lock().unwrap_or_else(PoisonError::into_inner);
        let now = pass.grace.now(pass.now);
        let since = counted.map(|at| Duration::try_from(now.duration_since(at)).unwrap_or_default());
        if let Some(left) = since.and_then(|since| COUNT_PERIOD.checked_sub(since)).filter(|left| !left.is_zero()) {
            return Plan::waiting(left);
        }
        *counted = Some(now);
        surplus(pass.cache.pods.all(), self.terminated_limit)
    }

    fn missing(&self) -> MutexGuard<'_, BTreeMap<String, Timestamp>> {
        self.missing.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The cache is read under the lock, so that no entry is added after the change that removes it.
    fn missing_since(&self, cache: &Cache, pod: &Pod, now: Timestamp) -> Option<Timestamp> {
        let mut missing = self.missing();
        let node = &pod.spec.node_name;
        let is_missing = !node.is_empty() && cache.nodes.get(&ObjectKey::cluster(node)).is_none();
        (is_missing && cache.pods.get(&pod.key()).is_some()).then(|| *missing.entry(node.clone()).or_insert(now))
    }

    fn forget_if_unused(&self, cache: &Cache, node: &str) {
        let mut missing = self.missing();
        if missing.contains_key(node) && cache.pods.on_node(node).is_empty() {
            missing.remove(node);
        }
    }
}

/// The finished pods beyond the limit: evicted ones go first, then the oldest.
fn surplus(pods: Vec<Arc<Pod>>, limit: usize) -> Plan {
    let mut finished: Vec<Arc<Pod>> = pods.into_iter().filter(|pod| pod.is_finished()).collect();
    let surplus = finished.len().saturating_sub(limit);
    let evicted = |pod: &Pod| pod.status.phase == "Failed" && pod.status.reason == "Evicted";
    finished.sort_by_cached_key(|pod| (!evicted(pod), pod.created(), pod.name().to_owned()));
    let going = finished.iter().take(surplus.min(BURST));
    let actions = going.map(|pod| {
        let target = Target::namespaced(Kind::Pod.resource(), pod.namespace(), pod.name());
        Action::Delete(Delete { grace_seconds: Some(0), ..Delete::of(target, Some(pod.uid().to_owned())) })
    });
    let mut plan = Plan::of(actions.collect());
    if surplus > BURST {
        plan.look_again_in(COUNT_PERIOD);
    }
    plan
}

/// An administrator vouches for it that the machine is off: nobody will end the pods there.
fn is_out_of_service(node: &Node) -> bool {
    let ready = condition(&node.status.conditions, "Ready").is_some_and(|ready| ready.status == "True");
    !ready && node.spec.taints.iter().any(|taint| taint.key == OUT_OF_SERVICE)
}

fn force_delete(pod: &Pod) -> Action {
    let target = Target::namespaced(Kind::Pod.resource(), pod.namespace(), pod.name());
    Action::Delete(Delete { grace_seconds: Some(0), ..Delete::of(target, Some(pod.uid().to_owned())) })
}

fn plan(pod: &Pod, node_missing_for: Option<Duration>, now: Timestamp) -> Plan {
    let delete = force_delete(pod);
    if pod.spec.node_name.is_empty() {
        return if pod.is_deleting() { Plan::of(vec![delete]) } else { Plan::nothing() };
    }
    let Some(passed) = node_missing_for else { return Plan::nothing() };
    if passed < QUARANTINE {
        return Plan::waiting(QUARANTINE.saturating_sub(passed));
    }
    let message = "PodGC: node no longer exists";
    let why = json!([disruption_target(pod, "DeletionByPodGC", message, now)]);
    // The cache may not show a node that has registered again.
    let confirm = Action::ConfirmAbsent { target: Target::cluster(Kind::Node.resource(), &pod.spec.node_name) };
    Plan::of([confirm].into_iter().chain(fail(pod, why)).chain([delete]).collect())
}

/// Whoever waits for the pod's end must see one: nobody else will say that it has ended.
fn fail(pod: &Pod, conditions: Value) -> Option<Action> {
    let body = json!({"metadata": {"uid": pod.uid()}, "status": {"phase": "Failed", "conditions": conditions}});
    let target = Target::namespaced(Kind::Pod.resource(), pod.namespace(), pod.name());
    let patch = Patch { target, subresource: Some("status"), kind: PatchKind::Strategic, body: body.into() };
    (!pod.is_finished()).then_some(Action::Patch(patch))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn pod(node: &str, deleting: bool) -> Pod {
        let mut meta = json!({"name": "p", "namespace": "a", "uid": "u"});
        if deleting {
            meta["deletionTimestamp"] = json!("2026-01-01T00:00:00Z");
        }
        serde_json::from_value(json!({"metadata": meta, "spec": {"nodeName": node}})).unwrap()
    }

    #[test]
    fn a_pod_of_a_missing_node_goes_after_its_quarantine() {
        let start: Timestamp = "2026-01-01T00:00:00Z".parse().unwrap();
        let later = start.saturating_add(QUARANTINE).unwrap();
        assert_eq!(plan(&pod("n", false), None, later), Plan::nothing());
        let waiting = plan(&pod("n", false), Some(Duration::ZERO), start);
        assert_eq!((waiting.actions.len(), waiting.look_again), (0, Some(QUARANTINE)));
        assert_eq!(plan(&pod("n", false), Some(QUARANTINE), later).actions.len(), 3);
    }

    #[test]
    fn any_number_of_nodes_keep_their_quarantine_while_a_pod_names_them() {
        let (collector, cache) = (PodCollector::new(1), Cache::default());
        let on_node = |number: usize| -> Pod {
            let metadata = json!({"name": format!("p{number}"), "namespace": "a"});
            serde_json::from_value(json!({"metadata": metadata, "spec": {"nodeName": format!("n{number}")}})).unwrap()
        };
        let pods: Vec<Pod> = (0..5000).map(on_node).collect();
        for pod in &pods {
            cache.pods.put(pod.clone());
        }

        let start = Timestamp::UNIX_EPOCH;
        for now in [start, start.saturating_add(QUARANTINE).unwrap()] {
            assert!(pods.iter().all(|pod| collector.missing_since(&cache, pod, now) == Some(start)));
        }

        collector.forget_if_unused(&cache, "n0");
        collector.forget_if_unused(&Cache::default(), "n1");
        assert_eq!(["n0", "n1"].map(|node| collector.missing().contains_key(node)), [true, false]);
    }

    #[test]
    fn pods_of_a_node_that_is_out_of_service_do_not_wait_for_it() {
        let node = |ready: &str, taint: &str| -> Node {
            let status = json!({"conditions": [{"type": "Ready", "status": ready}]});
            let spec = json!({"taints": [{"key": taint, "effect": "NoExecute"}]});
            serde_json::from_value(json!({"metadata": {"name": "n"}, "spec": spec, "status": status})).unwrap()
        };
        let given_up = |ready, taint| is_out_of_service(&node(ready, taint));
        assert_eq!([given_up("Unknown", OUT_OF_SERVICE), given_up("True", OUT_OF_SERVICE)], [true, false]);
        assert!(!given_up("False", "other"));
    }

    #[test]
    fn a_pod_deleted_before_it_was_placed_goes_at_once() {
        let now = Timestamp::UNIX_EPOCH;
        assert_eq!(plan(&pod("", false), None, now), Plan::nothing());
        assert!(matches!(plan(&pod("", true), None, now).actions[..], [Action::Delete(_)]));
    }

    fn finished(name: &str, created: &str, reason: &str) -> Arc<Pod> {
        let metadata = json!({"name": name, "namespace": "a", "uid": name, "creationTimestamp": created});
        let status = json!({"phase": "Failed", "reason": reason});
        Arc::new(serde_json::from_value(json!({"metadata": metadata, "status": status})).unwrap())
    }

    #[test]
    fn finished_pods_beyond_the_limit_go_evicted_and_old_ones_first() {
        let pods = vec![
            finished("old", "2026-01-01T00:00:00Z", ""),
            finished("older", "2025-01-01T00:00:00Z", ""),
            finished("evicted", "2026-01-02T00:00:00Z", "Evicted"),
            Arc::new(pod("n", false)),
        ];
        assert_eq!(surplus(pods.clone(), 3), Plan::nothing());
        let gone = |limit: usize| -> Vec<String> {
            let actions = surplus(pods.clone(), limit).actions.into_iter();
            let names =
                actions.filter_map(|own| if let Action::Delete(own) = own { Some(own.target.name) } else { None });
            names.collect()
        };
        assert_eq!((gone(2), gone(1)), (vec!["evicted".to_owned()], vec!["evicted".to_owned(), "older".to_owned()]));
    }

    #[test]
    fn finished_pods_are_counted_now_and_then() {
        let collector = PodCollector::new(1);
        let cache = Arc::new(Cache::default());
        for name in ["x", "y"] {
            cache.pods.put(finished(name, "2026-01-01T00:00:00Z", "").as_ref().clone());
        }
        let start: Timestamp = "2026-01-01T00:00:00Z".parse().unwrap();
        let pass = |after: Duration| Pass {
            cache: Arc::clone(&cache),
            now: start.saturating_add(after).unwrap(),
            last_failure: None,
            is_retry: false,
            is_unfinished: false,
            grace: crate::grace::Grace::default(),
        };
        assert_eq!(collector.count(&pass(Duration::ZERO)).actions.len(), 1);
        let again = collector.count(&pass(Duration::from_secs(5)));
        assert_eq!((again.actions.len(), again.look_again), (0, Some(Duration::from_secs(15))));
        assert_eq!(collector.count(&pass(COUNT_PERIOD)).actions.len(), 1);
    }
}

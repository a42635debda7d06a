use serde_json::json;

use super::*;

fn now() -> Timestamp {
    "2026-01-01T00:10:00Z".parse().unwrap()
}

fn budget(spec: &Value, disrupted: &Value) -> Arc<PodDisruptionBudget> {
    let mut budget = json!({
        "metadata": {"name": "b", "namespace": "a", "uid": "b", "generation": 2, "resourceVersion": "9"},
        "spec": spec, "status": {"disruptedPods": disrupted},
    });
    budget["spec"]["selector"] = json!({});
    Arc::new(serde_json::from_value(budget).unwrap())
}

fn observed(budget: Arc<PodDisruptionBudget>, ready: usize, unready: usize, expected: Result<i32, String>) -> Observed {
    let cache = Cache::default();
    for index in 0..ready + unready {
        let status = if index < ready { "True" } else { "False" };
        let pod = json!({
            "metadata": {"name": format!("p{index}"), "namespace": "a"},
            "status": {"phase": "Running", "conditions": [{"type": "Ready", "status": status}]},
        });
        cache.pods.put(serde_json::from_value(pod).unwrap());
    }
    Observed { pods: Pods::of(&budget, &cache, &Tallies::default()), budget, expected }
}

fn status_of(spec: &Value, disrupted: &Value, ready: usize, unready: usize, expected: i32) -> Value {
    let observed = observed(budget(spec, disrupted), ready, unready, Ok(expected));
    let plan = plan(&observed, now());
    let Some(Action::Patch(patch)) = plan.actions.last() else { panic!("{plan:?}") };
    patch.body["status"].clone()
}

fn figures(status: &Value) -> [i64; 4] {
    ["currentHealthy", "desiredHealthy", "expectedPods", "disruptionsAllowed"]
        .map(|field| status[field].as_i64().unwrap())
}

#[test]
fn three_of_five_are_needed_and_four_are_healthy() {
    let status = status_of(&json!({"minAvailable": 3}), &json!({}), 4, 1, 5);
    assert_eq!(figures(&status), [4, 3, 5, 1]);
    assert_eq!(status["conditions"][0]["reason"], "SufficientPods");
    assert_eq!(status["observedGeneration"], 2);
}

#[test]
fn shares_are_of_what_the_managers_want_and_round_up() {
    assert_eq!(figures(&status_of(&json!({"minAvailable": "50%"}), &json!({}), 5, 0, 7)), [5, 4, 7, 1]);
    assert_eq!(figures(&status_of(&json!({"maxUnavailable": "30%"}), &json!({}), 7, 0, 7)), [7, 4, 7, 3]);
    assert_eq!(figures(&status_of(&json!({"maxUnavailable": 1}), &json!({}), 2, 1, 3)), [2, 2, 3, 0]);
}

#[test]
fn a_granted_eviction_counts_until_it_shows_or_times_out() {
    let recent = json!({"p0": "2026-01-01T00:09:00Z"});
    let status = status_of(&json!({"minAvailable": 1}), &recent, 3, 0, 3);
    assert_eq!(figures(&status), [2, 1, 3, 1]);
    assert_eq!(status["disruptedPods"], recent);
    let stale = json!({"p0": "2026-01-01T00:00:00Z", "gone": "2026-01-01T00:09:59Z"});
    let status = status_of(&json!({"minAvailable": 1}), &stale, 3, 0, 3);
    assert_eq!(figures(&status), [3, 1, 3, 2]);
    assert_eq!(status["disruptedPods"], json!({"p0": null, "gone": null}));
}

#[test]
fn an_unknown_manager_closes_the_budget() {
    let expected = Err("found no controllers for pod \"p0\"".to_owned());
    let observed = observed(budget(&json!({"maxUnavailable": 1}), &json!({})), 3, 0, expected);
    let plan = plan(&observed, now());
    let [Action::Patch(patch)] = &plan.actions[..] else { panic!("{plan:?}") };
    assert_eq!(patch.body["status"]["disruptionsAllowed"], 0);
    assert_eq!(patch.body["status"]["conditions"][0]["reason"], "SyncFailed");
    assert_eq!(patch.body["metadata"]["resourceVersion"], "9");
}

#[test]
fn only_what_decides_no_eviction_can_be_postponed() {
    let with_ready = |ready| {
        let budget = budget(&json!({"minAvailable": 2}), &json!({}));
        status(&observed(budget, ready, 4 - ready, Ok(4)), BTreeMap::new(), now())
    };

    assert!(!is_awaited(&with_ready(3), &with_ready(4)));
    assert!(is_awaited(&with_ready(4), &with_ready(3)), "an eviction too many would be granted");
    assert!(is_awaited(&with_ready(2), &with_ready(3)), "a drain waits for it");
    assert!(!is_awaited(&with_ready(0), &with_ready(1)));
    assert!(is_awaited(&with_ready(1), &with_ready(2)), "an unready pod may be evicted now");
    assert!(is_awaited(&with_ready(2), &with_ready(1)), "and no longer now");

    let evicted = BudgetStatus { disrupted_pods: [("p0".to_owned(), Time(now()))].into(), ..with_ready(3) };
    assert!(is_awaited(&evicted, &with_ready(3)), "the entry would count against the next pod of that name");
}

#[test]
fn a_workload_wakes_its_own_budgets_and_only_by_its_size() {
    fn decode<K: serde::de::DeserializeOwned>(name: &str, owner: &str, mut object: Value) -> K {
        let owners = json!([{"apiVersion": "apps/v1", "kind": "", "name": owner, "uid": owner, "controller": true}]);
        object["metadata"] =
            json!({"name": name, "namespace": "a", "uid": name, "labels": {"app": name}, "ownerReferences": owners});
        serde_json::from_value(object).unwrap()
    }
    let cache = Cache::default();
    for name in ["pod", "other"] {
        cache.budgets.put(decode(name, "none", json!({"spec": {"selector": {"matchLabels": {"app": name}}}})));
    }
    cache.replica_sets.put(decode("set", "web", json!({})));
    cache.pods.put(decode("pod", "set", json!({})));
    let woken = |replicas: i32, ready: i32| {
        let deployment =
            decode("web", "none", json!({"spec": {"replicas": replicas}, "status": {"readyReplicas": ready}}));
        wakes(&cache, &Change::Deployment(cache.deployments.put(deployment)))
    };

    assert_eq!(woken(1, 0), [ObjectKey::namespaced("a", "pod")]);
    assert_eq!(woken(1, 1), []);
    assert_eq!(woken(2, 1), [ObjectKey::namespaced("a", "pod")]);
}

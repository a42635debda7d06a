//! Counts a namespace's pods from the cache.
//!
//! A debit has the revision of its pod's write. So once the pods' watch has reached a quota's revision, the cache has every
//! pod that this version of the quota was debited for, and a count may replace its status under that revision.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use jiff::Timestamp;
use quorate_api::name::ObjectKey;
use quorate_api::object::Object;
use quorate_api::quantity::Quantity;
use quorate_api::quota::{Amounts, Devices, Metered, Scope};
use serde_json::json;

use super::plan::write;
use crate::builtin::tally::{Classes, Tallies};
use crate::informer::{Cache, Delta, parse_revision};
use crate::objects::{Pod, Projected, ResourceQuota};
use crate::plan::{Plan, Postponable};

/// Why the pods cannot be counted from the cache.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Unknown {
    /// The watch of the pods or of the quotas may be behind the other.
    Behind,
    /// A quota needs more than the cached pods.
    NotCached,
}

/// The pods of each namespace, by [what they use](Pod::metered).
#[derive(Default)]
pub(super) struct Census {
    tallies: Tallies<Vec<u8>>,
    /// The tallies show every change of a pod up to this revision.
    noted: AtomicU64,
}

/// One namespace. Its pods are at least as new as `seen`.
pub(super) struct Snapshot {
    quotas: Vec<Arc<ResourceQuota>>,
    seen: u64,
    /// One of each class, and their number.
    pub(super) pods: Vec<(Arc<Pod>, usize)>,
}

impl Census {
    /// For every change of a pod, from the task of their watch.
    pub(super) fn note(&self, cache: &Cache, delta: &Delta<Pod>) {
        self.tallies.note(&ObjectKey::cluster(delta.key.namespace.as_deref().unwrap_or_default()), delta);
        self.noted.store(cache.pods.revision(), Ordering::SeqCst);
    }

    pub(super) fn forget(&self, namespace: &str) {
        self.tallies.forget(&ObjectKey::cluster(namespace));
    }

    pub(super) fn read(&self, cache: &Cache, namespace: &str) -> Snapshot {
        // Each revision is read before the pods.
        let quotas = cache.quotas.select(namespace, |_| true);
        let mut seen = self.noted.load(Ordering::SeqCst);
        let all = || {
            seen = cache.pods.revision();
            cache.pods.select(namespace, |_| true)
        };

        let samples = |classes: &Classes<Vec<u8>>| {
            classes.values().filter_map(|pods| Some((Arc::clone(pods.values().next()?), pods.len()))).collect()
        };
        let pods = self.tallies.read((&ObjectKey::cluster(namespace), ""), all, |pod| Some(pod.metered()), samples);
        Snapshot { quotas, seen, pods }
    }
}

/// Also returns what the plan gives back.
pub(super) fn plan(Snapshot { quotas, seen, pods }: &Snapshot, now: Timestamp) -> Result<(Plan, Amounts), Unknown> {
    let mut given_back = Amounts::default();
    let mut plan = Plan { postponable: Postponable::All, ..Plan::nothing() };
    for quota in quotas {
        let whole = as_object(quota).ok_or(Unknown::NotCached)?;
        // A new limit waits for a count of all kinds.
        if Amounts::read(whole.get("/spec/hard")) != quota.status.hard {
            continue;
        }

        let counted = count(&quota.status.hard, &Scope::all_of(&whole), pods, now).ok_or(Unknown::NotCached)?;
        let shown = quota.status.used.clone().named_in(&counted);
        if counted == shown {
            continue;
        }
        if *seen < parse_revision(quota.resource_version()) || !counted.clone().beyond(&shown).is_empty() {
            return Err(Unknown::Behind);
        }

        if is_half_used(&quota.status.hard, &shown) {
            plan.postponable = Postponable::Nothing;
        }
        given_back.add(&shown.beyond(&counted));
        let mut used = quota.status.used.clone();
        used.replace_by(counted);
        plan.actions.push(write(whole, &quota.status.hard, &used));
    }
    Ok((plan, given_back))
}

/// Then a client may soon be refused, or be waiting already.
fn is_half_used(hard: &Amounts, used: &Amounts) -> bool {
    used.iter().any(|(name, amount)| !amount.is_zero() && Some(&amount.saturating_add(amount)) >= hard.get(name))
}

fn as_object(quota: &ResourceQuota) -> Option<Object> {
    Object::from_value(json!({"metadata": quota.metadata, "spec": quota.spec})).ok()
}

/// What the pods use of the limits that pods draw on.
fn count(hard: &Amounts, scopes: &[Scope], pods: &[(Arc<Pod>, usize)], now: Timestamp) -> Option<Amounts> {
    let metered = Metered::of("", "pods")?;
    let devices = Devices::default();
    let mut sum = Amounts::default();
    for name in hard.names().filter(|name| metered.draws_on(name, &devices)) {
        sum.set(name, Quantity::zero());
    }
    if sum.is_empty() {
        return Some(sum);
    }

    for (sample, number) in pods {
        let pod = Object::from_value(serde_json::from_slice(&sample.metered()).ok()?).ok()?;
        if scopes.iter().all(|scope| scope.holds(metered.measure, &pod)) {
            let mut usage = Amounts::default();
            for (name, amount) in metered.usage(&pod, &devices, now).named_in(hard).iter() {
                usage.set(name, amount.checked_mul(i64::try_from(*number).ok()?)?);
            }
            sum.add(&usage);
        }
    }
    Some(sum)
}

#[cfg(test)]
mod tests {
    use serde_json::Value;

    use super::*;
    use crate::plan::Action;

    fn now() -> Timestamp {
        "2026-01-01T00:10:00Z".parse().unwrap()
    }

    fn resources(cpu: &str, memory: &str) -> Value {
        json!({"requests": {"cpu": cpu, "ephemeral-storage": "1Gi", "hugepages-2Mi": "4Mi", "example.com/gpu": "1"}, "limits": {"memory": memory}})
    }

    /// Each differs from the one before it in one field that a quota reads.
    fn pods() -> Vec<Value> {
        let init = json!([
            {"name": "sidecar", "restartPolicy": "Always", "resources": resources("50m", "1Mi")},
            {"name": "init", "resources": resources("2", "1Gi")},
        ]);
        let elsewhere = json!([{"namespaces": ["b"]}]);
        let had = json!({"name": "c", "allocatedResources": {"cpu": "5"}, "resources": resources("4", "3Gi")});
        let shrinking = json!({"containerStatuses": [had]});
        let infeasible = json!({"conditions": [{"type": "PodResizePending", "reason": "Infeasible"}]});
        let changes = [
            json!({}),
            json!({}),
            json!({"spec": {"containers": [{"name": "c", "resources": resources("300m", "5Mi")}]}}),
            json!({"spec": {"initContainers": init}}),
            json!({"spec": {"overhead": {"cpu": "7m", "memory": "3Mi"}}}),
            json!({"spec": {"resources": resources("3", "2Gi")}}),
            json!({"spec": {"activeDeadlineSeconds": 60}}),
            json!({"spec": {"priorityClassName": "high"}}),
            json!({"status": {"qosClass": "BestEffort"}}),
            json!({"spec": {"affinity": {"podAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": [{}]}}}}),
            json!({"spec": {"affinity": {"podAntiAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": elsewhere}}}}),
            json!({"metadata": {"generation": 2}, "spec": {"resources": null, "initContainers": null}, "status": shrinking}),
            json!({"spec": {"containers": [{"name": "c", "resources": resources("90", "9Gi")}]}, "status": infeasible}),
            json!({"metadata": {"deletionTimestamp": "2026-01-01T00:09:00Z", "deletionGracePeriodSeconds": 90, "generation": 3}}),
            json!({"metadata": {"deletionGracePeriodSeconds": 30}}),
            json!({"metadata": {"deletionTimestamp": "2026-01-01T00:09:50Z"}}),
            json!({"status": {"phase": "Succeeded"}}),
        ];

        let mut pod = json!({
            "metadata": {"namespace": "a", "generation": 1, "resourceVersion": "5"},
            "spec": {"containers": [{"name": "c", "resources": resources("100m", "64Mi")}]},
            "status": {"phase": "Running", "qosClass": "Burstable"},
        });
        let next = |(number, change): (usize, &Value)| {
            pod = quorate_api::patch::merge::apply(&pod, change);
            pod["metadata"]["name"] = json!(format!("p{number:02}"));
            pod.clone()
        };
        changes.iter().enumerate().map(next).collect()
    }

    #[test]
    fn cached_pods_use_what_admission_has_debited_for_them() {
        let names = ["pods", "count/pods", "cpu", "limits.memory", "requests.ephemeral-storage", "hugepages-2Mi"];
        let names = names.into_iter().chain(["requests.example.com/gpu"]);
        let hard = Amounts::read(Some(&names.map(|name| (name, "1")).collect()));
        let metered = Metered::of("", "pods").unwrap();
        let cache = Cache::default();
        for pod in pods() {
            cache.pods.put(serde_json::from_value(pod).unwrap());
        }
        let cached = Census::default().read(&cache, "a").pods;

        let scopes = "Terminating NotTerminating BestEffort NotBestEffort PriorityClass CrossNamespacePodAffinity";
        for name in scopes.split(' ') {
            let scope = Scope { name: name.to_owned(), operator: "In".to_owned(), values: vec!["high".to_owned()] };
            let whole = pods().into_iter().map(|pod| Object::from_value(pod).unwrap());
            let mut debited = Amounts::default();
            for pod in whole.filter(|pod| scope.holds(metered.measure, pod)) {
                debited.add(&metered.usage(&pod, &Devices::default(), now()));
            }

            assert_eq!(count(&hard, &[scope], &cached, now()), Some(debited.named_in(&hard)), "{name}");
        }
    }

    /// With two pods, the newest of revision 5.
    fn planned(revision: &str, used: &str) -> Result<(Vec<Value>, Postponable), Unknown> {
        let cache = Cache::default();
        for pod in pods().into_iter().take(2) {
            cache.pods.put(serde_json::from_value(pod).unwrap());
        }
        let spec = json!({"hard": {"pods": "10", "secrets": "4"}});
        let quota = json!({
            "metadata": {"name": "q", "namespace": "a", "resourceVersion": revision},
            "spec": spec, "status": {"hard": spec["hard"], "used": {"pods": used, "secrets": "3"}},
        });
        cache.quotas.put(serde_json::from_value(quota).unwrap());

        let (plan, _) = plan(&Census::default().read(&cache, "a"), now())?;
        let written = plan.actions.iter().map(|action| match action {
            Action::Replace { body, .. } => json!([body["metadata"]["resourceVersion"], body["status"]["used"]]),
            other => panic!("{other:?}"),
        });
        Ok((written.collect(), plan.postponable))
    }

    #[test]
    fn nothing_is_given_back_that_a_pod_may_use_which_the_cache_lacks() {
        let given_back = vec![json!(["5", {"pods": "2", "secrets": "3"}])];
        assert_eq!(planned("5", "3"), Ok((given_back.clone(), Postponable::All)));
        assert_eq!(planned("5", "5"), Ok((given_back, Postponable::Nothing)), "half of it is in use");
        assert_eq!(planned("6", "3"), Err(Unknown::Behind), "revision 6 may have created a pod");
        assert_eq!(planned("4", "1"), Err(Unknown::Behind), "the second debit may be on its way");
        assert_eq!(planned("6", "2"), Ok((vec![], Postponable::All)));
    }

    #[test]
    fn a_kept_tally_vouches_only_for_the_changes_that_it_was_given() {
        let cache = Cache::default();
        let census = Census::default();
        let put = |revision: u64| {
            let metadata =
                json!({"name": format!("p{revision}"), "namespace": "a", "resourceVersion": revision.to_string()});
            cache.pods.put(serde_json::from_value(json!({"metadata": metadata})).unwrap())
        };
        let read = || {
            let snapshot = census.read(&cache, "a");
            (snapshot.seen, snapshot.pods.iter().map(|(_, number)| *number).collect::<Vec<_>>())
        };
        (1..=200).for_each(|revision| census.note(&cache, &put(revision)));
        assert_eq!(read(), (200, vec![200]));

        let delta = put(201);
        assert_eq!(read(), (200, vec![200]));
        census.note(&cache, &delta);
        assert_eq!(read(), (201, vec![201]));
    }
}

//! Disruption budgets: how many pods may be taken away right now.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::ObjectReference;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{OwnerReference, Time};
use quorate_api::int_or_string::IntOrString;
use quorate_api::name::ObjectKey;
use quorate_env::Env;
use serde_json::{Value, json};

use super::scale::Reader;
use super::tally::{Classes, Tallies};
use super::{reference, seconds};
use crate::body::Body;
use crate::control_loop::{Controller, Pass, PassError};
use crate::informer::{Cache, Change, Delta, required_by};
use crate::kind::Kind;
use crate::objects::autoscaling::ObjectRef;
use crate::objects::{BudgetStatus, Condition, Deployment, Pod, PodDisruptionBudget, Projected, ReplicaSet, condition};
use crate::plan::{Action, Event, Plan, Target};
use crate::settings::Settings;

#[cfg(test)]
mod tests;

/// How long an eviction that was granted may take to show.
const EVICTION_TIMEOUT: Duration = Duration::from_secs(120);
/// Custom resources are not watched, so their size is read again this often.
const SCALE_PERIOD: Duration = Duration::from_secs(30);
const ACCOUNT: &str = "disruption-controller";
const DISRUPTION_ALLOWED: &str = "DisruptionAllowed";

#[derive(Clone, Debug)]
struct Observed {
    budget: Arc<PodDisruptionBudget>,
    pods: Pods,
    /// Pods that the managers of these pods want, summed; or why that cannot be told.
    expected: Result<i32, String>,
}

/// What a budget's status needs of its pods.
#[derive(Clone, Debug)]
struct Pods {
    count: usize,
    healthy: usize,
    /// At least one of each manager.
    samples: Vec<Arc<Pod>>,
    /// Those that the status names as disrupted, and that are not terminating.
    evicted: BTreeMap<String, Arc<Pod>>,
}

/// The uid of a pod's manager, and whether the pod is healthy.
type Class = (Option<String>, bool);

pub(crate) struct Disruption {
    scales: Reader,
    tallies: Tallies<Class>,
}

impl Controller for Disruption {
    fn name(&self) -> &'static str {
        "disruption"
    }

    fn account(&self) -> &'static str {
        ACCOUNT
    }

    fn component(&self) -> &'static str {
        "controllermanager"
    }

    fn subject(&self, cache: &Cache, key: &ObjectKey) -> Option<ObjectReference> {
        cache.reference(Kind::PodDisruptionBudget, key)
    }

    fn wakes(&self, cache: &Cache, change: &Change) -> Vec<ObjectKey> {
        let budgets = wakes(cache, change);
        if let Change::Pod(delta) = change {
            for budget in &budgets {
                self.tallies.note(budget, delta);
            }
        }
        budgets
    }

    fn pass(&self, pass: Pass, key: ObjectKey) -> BoxFuture<'_, Result<Plan, PassError>> {
        Box::pin(async move {
            let Some(budget) = pass.cache.budgets.get(&key) else {
                self.tallies.forget(&key);
                return Ok(Plan::nothing());
            };
            let pods = Pods::of(&budget, &pass.cache, &self.tallies);

            let counted = if needs_sizes(&budget) { &pods.samples[..] } else { &[] };
            let is_polled = counted.iter().filter_map(|pod| pod.controller()).any(is_custom);
            let expected = self.expected(&pass.cache, counted).await;

            let mut plan = plan(&Observed { budget, pods, expected }, pass.now);
            if is_polled {
                plan.look_again_in(SCALE_PERIOD);
            }
            Ok(plan)
        })
    }
}

impl Disruption {
    pub(crate) fn new(settings: &Settings, env: &Env) -> Self {
        Self { scales: Reader::new((settings.client_for)(ACCOUNT), env.clock.clone()), tallies: Tallies::default() }
    }

    /// Each manager counts once, by the size it is asked for; pods without one do not count.
    async fn expected(&self, cache: &Cache, pods: &[Arc<Pod>]) -> Result<i32, String> {
        let by_owner: BTreeMap<_, _> = pods.iter().filter_map(|pod| Some((&pod.controller()?.uid, pod))).collect();

        let mut sizes = BTreeMap::new();
        for (pod, owner) in by_owner.into_values().filter_map(|pod| Some((pod, pod.controller()?))) {
            let found = match owner.kind.as_str() {
                _ if is_custom(owner) => self.custom_scale(pod.namespace(), owner).await?,
                "DaemonSet" => return Err("daemonsets.apps does not implement the scale subresource".to_owned()),
                "Job" => return Err("jobs.batch does not implement the scale subresource".to_owned()),
                _ => scale(cache, pod.namespace(), owner),
            };
            sizes.extend([found.ok_or_else(|| format!("found no controllers for pod \"{}\"", pod.name()))?]);
        }
        Ok(sizes.into_values().fold(0, i32::saturating_add))
    }

    async fn custom_scale(&self, namespace: &str, owner: &OwnerReference) -> Result<Option<(String, i32)>, String> {
        let OwnerReference { api_version, kind, name, uid, .. } = owner.clone();
        let scale = self.scales.scale(namespace, &ObjectRef { api_version, kind, name }).await;
        let scale = scale.map_err(|why| format!("cannot read the scale of {} {}: {why}", owner.kind, owner.name))?;

        Ok((scale.uid == uid).then(|| (uid, i32::try_from(scale.wanted).unwrap_or(i32::MAX))))
    }
}

impl Pods {
    fn of(budget: &Arc<PodDisruptionBudget>, cache: &Cache, tallies: &Tallies<Class>) -> Self {
        let selector = &budget.spec.selector;
        let all = || cache.pods.labelled(budget.namespace(), &required_by(selector), |labels| selector.matches(labels));

        let own = Arc::clone(budget);
        let classify = move |pod: &Pod| {
            let class = || (pod.controller().map(|owner| owner.uid.clone()), is_healthy(pod));
            own.spec.selector.matches(pod.labels()).then(class)
        };

        let version = format!("{}/{}", budget.uid(), budget.generation());
        tallies.read((&budget.key(), &version), all, classify, |classes| Self::sum_up(budget, classes))
    }

    fn sum_up(budget: &PodDisruptionBudget, classes: &Classes<Class>) -> Self {
        let evicted = budget.status.disrupted_pods.keys().filter_map(|name| {
            let pod = classes.values().find_map(|pods| pods.get(name)).filter(|pod| !pod.is_deleting())?;
            Some((name.clone(), Arc::clone(pod)))
        });
        Self {
            count: classes.values().map(BTreeMap::len).sum(),
            healthy: classes.iter().filter(|((_, is_healthy), _)| *is_healthy).map(|(_, pods)| pods.len()).sum(),
            samples: classes.values().filter_map(|pods| pods.values().next_back()).cloned().collect(),
            evicted: evicted.collect(),
        }
    }
}

fn is_healthy(pod: &Pod) -> bool {
    pod.is_ready() && !pod.is_deleting()
}

/// By its group, since operators have kinds such as `StatefulSet` too.
fn is_custom(owner: &OwnerReference) -> bool {
    owner.api_version.split_once('/').is_some_and(|(group, _)| !["apps", "batch", "extensions"].contains(&group))
}

fn needs_sizes(budget: &PodDisruptionBudget) -> bool {
    budget.spec.max_unavailable.is_some() || matches!(budget.spec.min_available, Some(IntOrString::String(_)))
}

fn wakes(cache: &Cache, change: &Change) -> Vec<ObjectKey> {
    let pods: Vec<Arc<Pod>> = match change {
        Change::PodDisruptionBudget(delta) => return vec![delta.key.clone()],
        Change::Pod(delta) => delta.labelled_states().cloned().collect(),
        Change::ReplicaSet(delta) => pods_if_resized(cache, delta, ReplicaSet::replicas),
        Change::ReplicationController(delta) => pods_if_resized(cache, delta, |own| own.spec.replicas.unwrap_or(1)),
        Change::Deployment(delta) => pods_if_resized(cache, delta, Deployment::replicas),
        Change::StatefulSet(delta) => pods_if_resized(cache, delta, |own| own.spec.replicas.unwrap_or(1)),
        _ => return Vec::new(),
    };

    let by_labels: BTreeMap<_, &Pod> = pods.iter().map(|pod| (pod.labels(), &**pod)).collect();
    let budgets = |(labels, pod)| cache.budgets.selecting(pod, |budget| budget.spec.selector.matches(labels));
    by_labels.into_iter().flat_map(budgets).collect()
}

/// The pods of a workload, also those of its ReplicaSets, if the change alters what [`scale`] finds for them.
fn pods_if_resized<K: Projected>(cache: &Cache, delta: &Delta<K>, size: fn(&K) -> i32) -> Vec<Arc<Pod>> {
    let is_same =
        |(old, new): (&K, &K)| size(old) == size(new) && old.uid() == new.uid() && old.controller() == new.controller();
    if delta.old.as_deref().zip(delta.new.as_deref()).is_some_and(is_same) {
        return Vec::new();
    }

    let mut pods = Vec::new();
    for workload in delta.states() {
        let sets = cache.replica_sets.controlled_by(workload.namespace(), workload.uid());
        let owners = sets.iter().map(|set| set.uid()).chain([workload.uid()]);
        pods.extend(owners.flat_map(|uid| cache.pods.controlled_by(workload.namespace(), uid)));
    }
    pods
}

fn scale(cache: &Cache, namespace: &str, owner: &OwnerReference) -> Option<(String, i32)> {
    let known = |uid: &str, size: i32| (uid == owner.uid).then(|| (uid.to_owned(), size));
    match owner.kind.as_str() {
        "ReplicaSet" => {
            let set = cache.replica_sets.find(namespace, &owner.name)?;
            let manager = set.controller().filter(|manager| manager.kind == "Deployment");
            let deployment = manager.and_then(|manager| cache.deployments.find(namespace, &manager.name));
            match deployment {
                Some(deployment) if set.uid() == owner.uid => {
                    Some((deployment.uid().to_owned(), deployment.replicas()))
                }
                Some(_) | None => known(set.uid(), set.replicas()),
            }
        }
        "ReplicationController" => {
            let own = cache.replication_controllers.find(namespace, &owner.name)?;
            known(own.uid(), own.spec.replicas.unwrap_or(1))
        }
        "StatefulSet" => {
            let own = cache.stateful_sets.find(namespace, &owner.name)?;
            known(own.uid(), own.spec.replicas.unwrap_or(1))
        }
        _ => None,
    }
}

fn plan(observed: &Observed, now: Timestamp) -> Plan {
    let budget = observed.budget.as_ref();
    let mut plan = Plan::nothing();
    let disrupted = still_disrupted(observed, now, &mut plan);
    let status = status(observed, disrupted, now);
    if status != budget.status {
        let target = Target::namespaced(Kind::PodDisruptionBudget.resource(), budget.namespace(), budget.name());
        plan.report(Action::merge_status(target, patch(budget, &status)), is_awaited(&budget.status, &status));
    }
    plan
}

/// Only what decides no eviction can wait: more pods are healthy where one is allowed already, or too few are still.
fn is_awaited(old: &BudgetStatus, new: &BudgetStatus) -> bool {
    let stays_short = [old, new].iter().all(|it| it.current_healthy < it.desired_healthy);
    (old.disruptions_allowed == 0 && !stays_short)
        || new.disruptions_allowed < old.disruptions_allowed
        || new.observed_generation != old.observed_generation
        || new.desired_healthy != old.desired_healthy
        || new.disrupted_pods != old.disrupted_pods
        || new.conditions != old.conditions
}

fn counts(observed: &Observed) -> Result<(i32, i32), String> {
    let spec = &observed.budget.spec;
    let scaled = |value: &IntOrString, total| value.scaled(total, true).map_err(|error| error.to_string());
    if let Some(unavailable) = &spec.max_unavailable {
        let expected = observed.expected.clone()?;
        return Ok((expected, (expected - scaled(unavailable, expected)?).max(0)));
    }
    match &spec.min_available {
        Some(IntOrString::Int(least)) => Ok((i32::try_from(observed.pods.count).unwrap_or(i32::MAX), *least)),
        Some(share @ IntOrString::String(_)) => {
            let expected = observed.expected.clone()?;
            Ok((expected, scaled(share, expected)?))
        }
        // It allows nothing.
        None => Ok((0, 0)),
    }
}

/// Evictions that were granted and have not shown yet count as if they had.
fn still_disrupted(observed: &Observed, now: Timestamp, plan: &mut Plan) -> BTreeMap<String, Time> {
    let mut kept = BTreeMap::new();
    for (name, since) in &observed.budget.status.disrupted_pods {
        let Some(pod) = observed.pods.evicted.get(name) else { continue };
        let until = since.0.saturating_add(EVICTION_TIMEOUT).unwrap_or(Timestamp::MAX);
        if until <= now {
            plan.actions.push(Action::Event(Event {
                about: reference(Kind::Pod, pod.as_ref()),
                warning: true,
                reason: "NotDeleted",
                action: "NotDeleted",
                text: format!(
                    "Pod was expected by PDB {}/{} to be deleted but it wasn't",
                    observed.budget.namespace(),
                    observed.budget.name()
                ),
            }));
        } else {
            plan.look_again_in(Duration::try_from(until.duration_since(now)).unwrap_or(EVICTION_TIMEOUT));
            kept.insert(name.clone(), since.clone());
        }
    }
    kept
}

fn status(observed: &Observed, disrupted: BTreeMap<String, Time>, now: Timestamp) -> BudgetStatus {
    let budget = observed.budget.as_ref();
    let (expected, desired) = match counts(observed) {
        Ok(counts) => counts,
        Err(why) => {
            let state = ("False", "SyncFailed", why);
            return BudgetStatus {
                disruptions_allowed: 0,
                observed_generation: budget.generation(),
                conditions: conditions(budget, state, now),
                ..budget.status.clone()
            };
        }
    };
    let going = observed.pods.evicted.iter().filter(|(name, pod)| disrupted.contains_key(*name) && is_healthy(pod));
    let current = i32::try_from(observed.pods.healthy - going.count()).unwrap_or(i32::MAX);
    let allowed = if expected > 0 { (current - desired).max(0) } else { 0 };
    let state = if allowed > 0 {
        ("True", "SufficientPods", String::new())
    } else {
        ("False", "InsufficientPods", String::new())
    };
    BudgetStatus {
        observed_generation: budget.generation(),
        disrupted_pods: disrupted,
        disruptions_allowed: allowed,
        current_healthy: current,
        desired_healthy: desired,
        expected_pods: expected,
        conditions: conditions(budget, state, now),
    }
}

fn conditions(budget: &PodDisruptionBudget, state: (&str, &str, String), now: Timestamp) -> Vec<Condition> {
    let (status, reason, message) = state;
    let current = condition(&budget.status.conditions, DISRUPTION_ALLOWED);
    if current.is_some_and(|own| own.status == status && own.reason == reason && own.message == message) {
        return budget.status.conditions.clone();
    }
    let mut conditions: Vec<Condition> =
        budget.status.conditions.iter().filter(|own| own.kind != DISRUPTION_ALLOWED).cloned().collect();
    conditions
        .push(Condition::new(DISRUPTION_ALLOWED, (status, reason, &message), now).after(&budget.status.conditions));
    conditions
}

/// The version guards against an eviction granted meanwhile: its debit must not be written over.
fn patch(budget: &PodDisruptionBudget, status: &BudgetStatus) -> Body {
    let names = budget.status.disrupted_pods.keys().chain(status.disrupted_pods.keys());
    let disrupted: BTreeMap<_, _> =
        names.map(|name| (name, status.disrupted_pods.get(name).map(|time| seconds(time.0)))).collect();
    let generation = budget.generation();
    let conditions: Vec<Value> = status
        .conditions
        .iter()
        .map(|own| {
            let mut json = own.to_json();
            json["observedGeneration"] = json!(generation);
            json
        })
        .collect();

    let fields = Body::new()
        .with("observedGeneration", status.observed_generation)
        .with("disruptedPods", disrupted)
        .with("disruptionsAllowed", status.disruptions_allowed)
        .with("currentHealthy", status.current_healthy)
        .with("desiredHealthy", status.desired_healthy)
        .with("expectedPods", status.expected_pods)
        .with("conditions", conditions);
    Body::at_version(budget.resource_version()).nest("status", &fields)
}

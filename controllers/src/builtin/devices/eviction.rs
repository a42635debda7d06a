//! Deletes the pods whose devices have a `NoExecute` taint, from a ResourceSlice or a DeviceTaintRule, that their claim
//! does not tolerate, and reports the progress in each rule's status.
//!
//! A key with a namespace is a claim's, and one without is a rule's.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use futures::future::BoxFuture;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::ObjectReference;
use quorate_api::condition;
use quorate_api::name::ObjectKey;
use quorate_api::placement;
use serde_json::json;

use super::claims_of;
use crate::builtin::{disruption_target, look_again_at, reference, seconds, target};
use crate::control_loop::{Controller, Pass, PassError};
use crate::informer::{Cache, Change, Delta};
use crate::kind::Kind;
use crate::objects::devices::{AllocatedDevice, DeviceTaint, DeviceTaintRule, ResourceClaim, ResourceSlice};
use crate::objects::{Pod, Projected};
use crate::plan::{Action, Delete, Event, Patch, PatchKind, Plan, Target};

const CONDITION: &str = "EvictionInProgress";

#[derive(Debug, Default)]
pub(crate) struct DeviceTaintEviction(Mutex<State>);

#[derive(Debug, Default)]
struct State {
    /// The slices that have a `NoExecute` taint. Nearly always none.
    tainted: BTreeMap<ObjectKey, Arc<ResourceSlice>>,
    /// By the UID of each pod whose deletion has been asked for: the rules that asked.
    evicting: BTreeMap<String, BTreeSet<ObjectKey>>,
    /// By rule.
    evicted: BTreeMap<ObjectKey, usize>,
}

impl Controller for DeviceTaintEviction {
    fn name(&self) -> &'static str {
        "device_taint_eviction"
    }

    fn account(&self) -> &'static str {
        "device-taint-eviction-controller"
    }

    fn subject(&self, cache: &Cache, key: &ObjectKey) -> Option<ObjectReference> {
        cache.reference(Kind::ResourceClaim, key).or_else(|| cache.reference(Kind::DeviceTaintRule, key))
    }

    fn wakes(&self, cache: &Cache, change: &Change) -> Vec<ObjectKey> {
        let holding = |is_meant: &dyn Fn(&AllocatedDevice) -> bool| -> Vec<ObjectKey> {
            let claims = cache.device_claims.all();
            claims.iter().filter(|claim| claim.devices().iter().any(is_meant)).map(|claim| claim.key()).collect()
        };
        match change {
            Change::ResourceSlice(delta) => {
                let mut state = self.state();
                let evicts = |slice: &&Arc<ResourceSlice>| {
                    slice.spec.devices.iter().flat_map(|device| &device.taints).any(DeviceTaint::evicts)
                };
                state.tainted.remove(&delta.key);
                state
                    .tainted
                    .extend(delta.new.as_ref().filter(evicts).map(|slice| (delta.key.clone(), Arc::clone(slice))));
                let pool = delta.latest().map(|slice| &slice.spec.pool.name);
                let is_tainted = state.tainted.values().any(|slice| Some(&slice.spec.pool.name) == pool);
                if is_tainted { holding(&|device| Some(&device.pool) == pool) } else { Vec::new() }
            }
            Change::DeviceTaintRule(Delta { key, new: None, .. }) => {
                self.state().evicted.remove(key);
                Vec::new()
            }
            Change::DeviceTaintRule(Delta { key, old, new: Some(rule) }) => {
                let is_new = rule.spec.taint.evicts() && old.as_ref().is_none_or(|old| old.spec != rule.spec);
                let claims = if is_new { holding(&|device| selects(rule, device)) } else { Vec::new() };
                claims.into_iter().chain([key.clone()]).collect()
            }
            Change::ResourceClaim(delta) => {
                let is_meant =
                    |rule: &DeviceTaintRule| delta.states().flat_map(|own| own.devices()).any(|it| selects(rule, it));
                let rules = cache.taint_rules.all();
                let mut keys: Vec<_> = rules.iter().filter(|rule| is_meant(rule)).map(|rule| rule.key()).collect();
                keys.extend((!keys.is_empty() || !self.state().tainted.is_empty()).then(|| delta.key.clone()));
                keys
            }
            Change::Pod(delta) => self.wakes_of_pod(cache, delta),
            _ => Vec::new(),
        }
    }

    fn pass(&self, pass: Pass, key: ObjectKey) -> BoxFuture<'_, Result<Plan, PassError>> {
        let plan = match key.namespace {
            Some(_) => pass.cache.device_claims.get(&key).map(|claim| self.evict(&pass, &claim)),
            None => pass.cache.taint_rules.get(&key).map(|rule| self.report(&pass, &rule)),
        };
        Box::pin(std::future::ready(Ok(plan.unwrap_or_default())))
    }
}

impl DeviceTaintEviction {
    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn wakes_of_pod(&self, cache: &Cache, delta: &Delta<Pod>) -> Vec<ObjectKey> {
        let mut state = self.state();
        let has_left =
            |old: &&Arc<Pod>| delta.new.as_ref().is_none_or(|new| new.uid() != old.uid() || new.is_deleting());
        let rules = delta.old.as_ref().filter(has_left).and_then(|old| state.evicting.remove(old.uid()));
        let mut keys: Vec<ObjectKey> =
            rules.into_iter().flatten().filter(|rule| cache.taint_rules.get(rule).is_some()).collect();
        for rule in &keys {
            *state.evicted.entry(rule.clone()).or_default() += 1;
        }
        let node = |pod: &Option<Arc<Pod>>| pod.as_ref().is_some_and(|pod| !pod.spec.node_name.is_empty());
        if let Some(pod) = delta.new.as_ref().filter(|_| node(&delta.new) && !node(&delta.old))
            && (!state.tainted.is_empty() || !cache.taint_rules.all().is_empty())
        {
            keys.extend(claims_of(cache, pod));
        }
        keys
    }

    /// The `NoExecute` taints that the device's slice gives it, if that is of its pool's newest generation.
    fn published_taints(&self, cache: &Cache, device: &AllocatedDevice) -> Vec<DeviceTaint> {
        let is_of_pool =
            |slice: &ResourceSlice| (&slice.spec.driver, &slice.spec.pool.name) == (&device.driver, &device.pool);
        let tainted: Vec<_> = self.state().tainted.values().filter(|slice| is_of_pool(slice)).cloned().collect();
        if tainted.is_empty() {
            return Vec::new();
        }
        let newest =
            cache.device_slices.all().iter().filter(|own| is_of_pool(own)).map(|own| own.spec.pool.generation).max();
        let current = tainted.iter().filter(|slice| Some(slice.spec.pool.generation) == newest);
        let published = current.flat_map(|slice| &slice.spec.devices).filter(|own| own.name == device.device);
        published.flat_map(|own| &own.taints).filter(|taint| taint.evicts()).cloned().collect()
    }

    fn evict(&self, pass: &Pass, claim: &ResourceClaim) -> Plan {
        let rules = pass.cache.taint_rules.all();
        let mut deadlines: Vec<(i64, Option<ObjectKey>)> = Vec::new();
        for device in claim.devices() {
            let published = self.published_taints(&pass.cache, device);
            deadlines.extend(published.iter().filter_map(|taint| Some((deadline(device, taint)?, None))));
            let rules = rules.iter().filter(|rule| rule.spec.taint.evicts() && selects(rule, device));
            deadlines.extend(rules.filter_map(|rule| Some((deadline(device, &rule.spec.taint)?, Some(rule.key())))));
        }
        let mut plan = Plan::nothing();
        match deadlines.iter().map(|(second, _)| *second).min() {
            Some(second) if second > pass.now.as_second() => look_again_at(&mut plan, second, pass.now),
            Some(_) => {
                for pod in running_pods(&pass.cache, claim) {
                    let rules = deadlines.iter().filter_map(|(_, rule)| rule.clone());
                    self.state().evicting.entry(pod.uid().to_owned()).or_default().extend(rules);
                    plan.actions.extend(deletion(&pod, pass.now));
                }
            }
            None => {}
        }
        plan
    }

    fn report(&self, pass: &Pass, rule: &DeviceTaintRule) -> Plan {
        let old = rule.status["conditions"].as_array().into_iter().flatten().find(|own| own["type"] == CONDITION);
        let effect = rule.spec.taint.effect.as_str();
        // A dry run is made once.
        if effect == "None" && old.is_some_and(|old| old["observedGeneration"] == rule.generation()) {
            return Plan::nothing();
        }
        let claims = pass.cache.device_claims.all();
        let is_doomed =
            |device: &AllocatedDevice| selects(rule, device) && deadline(device, &rule.spec.taint).is_some();
        let doomed = claims.iter().filter(|claim| claim.devices().iter().any(is_doomed));
        let pods: BTreeSet<ObjectKey> =
            doomed.flat_map(|own| running_pods(&pass.cache, own)).map(|pod| pod.key()).collect();
        let namespaces = match pods.iter().map(|pod| &pod.namespace).collect::<BTreeSet<_>>().len() {
            1 => "1 namespace".to_owned(),
            count => format!("{count} different namespaces"),
        };
        let evicted = self.state().evicted.get(&rule.key()).copied().unwrap_or(0);
        let (reason, mut message) = match (effect, pods.len()) {
            ("NoExecute", 0) => (if evicted > 0 { "Completed" } else { "NotStarted" }, String::new()),
            ("NoExecute", 1) => ("PodsPendingEviction", format!("1 pod needs to be evicted in {namespaces}.")),
            ("NoExecute", count) => {
                ("PodsPendingEviction", format!("{count} pods need to be evicted in {namespaces}."))
            }
            ("None", count) => (
                "NoEffect",
                dry_run(
                    &pass.cache,
                    rule,
                    &claims,
                    &format!("{} would be evicted in {namespaces}", counted(count, "pod")),
                ),
            ),
            _ => ("OtherEffect", "Eviction only happens for the NoExecute effect.".to_owned()),
        };
        if evicted > 0 {
            let gap = if message.is_empty() { "" } else { " " };
            message = format!("{message}{gap}{} evicted since starting the controller.", counted(evicted, "pod"));
        }
        let status = condition::status(reason == "PodsPendingEviction");
        let mut condition = condition::new(CONDITION, status, reason, &message, seconds(pass.now));
        condition["observedGeneration"] = json!(rule.generation());

        let compared = ["type", "status", "reason", "message", "observedGeneration"];
        if old.is_some_and(|old| compared.iter().all(|name| old[name] == condition[name])) {
            return Plan::nothing();
        }

        let body = json!({"metadata": {"uid": rule.uid()}, "status": {"conditions": [condition]}});
        let target = Target::cluster(Kind::DeviceTaintRule.resource(), rule.name());
        Plan::of(vec![Action::Patch(Patch {
            target,
            subresource: Some("status"),
            kind: PatchKind::Strategic,
            body: body.into(),
        })])
    }
}

fn dry_run(cache: &Cache, rule: &DeviceTaintRule, claims: &[Arc<ResourceClaim>], outcome: &str) -> String {
    let mut by_pool: BTreeMap<(String, String), BTreeMap<i64, usize>> = BTreeMap::new();
    for slice in cache.device_slices.all() {
        let (driver, pool) = (&slice.spec.driver, &slice.spec.pool);
        let selected =
            slice.spec.devices.iter().filter(|device| rule.selects(driver, &pool.name, &device.name)).count();
        *by_pool.entry((driver.clone(), pool.name.clone())).or_default().entry(pool.generation).or_default() +=
            selected;
    }
    let published = by_pool.values().filter_map(|by_generation| by_generation.values().next_back()).sum();
    let allocated = claims.iter().flat_map(|claim| claim.devices()).filter(|device| selects(rule, device)).count();
    format!(
        "{} selected. {} selected. {outcome} if the effect was NoExecute. This information will not be updated again. \
         Recreate the DeviceTaintRule to trigger an update.",
        counted(published, "published device"),
        counted(allocated, "allocated device"),
    )
}

fn counted(count: usize, noun: &str) -> String {
    format!("{count} {noun}{}", if count == 1 { "" } else { "s" })
}

fn selects(rule: &DeviceTaintRule, device: &AllocatedDevice) -> bool {
    rule.selects(&device.driver, &device.pool, &device.device)
}

/// When the taint, as `NoExecute`, ends the device's use, in Unix seconds. None if it is tolerated for ever. A
/// toleration without an effect counts, as it does for allocation; otherwise its pods would be evicted again and again.
pub(super) fn deadline(device: &AllocatedDevice, taint: &DeviceTaint) -> Option<i64> {
    let as_evicting = placement::Taint { key: &taint.key, value: &taint.value, effect: "NoExecute" };
    let tolerating = device.tolerations.iter().filter(|own| {
        let (key, operator, value, effect) = (&own.key, &own.operator, &own.value, &own.effect);
        placement::Toleration { key, operator, value, effect }.tolerates(as_evicting)
    });
    let limits: Option<Vec<i64>> = tolerating.map(|own| own.toleration_seconds).collect();
    let added = taint.time_added.as_ref().map_or(0, |time| time.0.as_second());
    Some(limits?.into_iter().min().map_or(added, |seconds| added.saturating_add(seconds.max(0))))
}

fn running_pods(cache: &Cache, claim: &ResourceClaim) -> Vec<Arc<Pod>> {
    let consumers = claim.status.reserved_for.iter().filter(|consumer| consumer.is_pod());
    let pods =
        consumers.filter_map(|own| cache.pods.find(claim.namespace(), &own.name).filter(|pod| pod.uid() == own.uid));
    pods.filter(|pod| pod.is_active() && !pod.spec.node_name.is_empty()).collect()
}

fn deletion(pod: &Pod, now: Timestamp) -> [Action; 3] {
    let message = "Device Taint manager: deleting due to NoExecute taint";
    let why = disruption_target(pod, "DeletionByDeviceTaintManager", message, now);
    let body = json!({"metadata": {"uid": pod.uid()}, "status": {"conditions": [why]}});
    let own = target(Kind::Pod, pod);
    [
        Action::Event(Event::normal(reference(Kind::Pod, pod), "DeviceTaintManagerEviction", "Marking for deletion")),
        Action::Patch(Patch {
            target: own.clone(),
            subresource: Some("status"),
            kind: PatchKind::Strategic,
            body: body.into(),
        }),
        Action::Delete(Delete::of(own, Some(pod.uid().to_owned()))),
    ]
}

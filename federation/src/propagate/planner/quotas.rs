//! Gives each cluster a part of a ResourceQuota that follows its use and need. The members enforce their parts.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use quorate_api::quantity::Quantity;
use quorate_api::quota::{Amounts, Devices, Metered};
use serde_json::Value;

use super::members::Peer;
use super::{Inputs, Planner, Unit};
use crate::client::items;
use crate::placement::decide::{Note, listed};
use crate::placement::quota::{Demand, Need, admit, divide};
use crate::propagate::decisions::render::Target;
use crate::propagate::decisions::usage::{self, Meter};
use crate::propagate::inputs::kinds::{self, ObjectKey, within};
use crate::propagate::inputs::template::Template;
use crate::propagate::link::{Entry, Want};
use crate::propagate::status::merge::count;

/// Of one copy, in pods; for a claim, in claims.
#[derive(Debug, Default)]
struct Counts {
    wanted: u64,
    existing: u64,
    /// The next pod of a rolling update.
    surge: u64,
    /// Those that stay only until a move has ended.
    leaving: u64,
    is_refused: bool,
}

impl Counts {
    fn of(entry: &Entry, target: Option<&Target>, template: &Template) -> Self {
        let (copy, spec) = (entry.copy.as_deref(), &template.body["spec"]);
        let status = copy.map_or(&Value::Null, |copy| &copy.status);
        let live = copy.and_then(|copy| copy.replicas).filter(|_| entry.is_applied() && entry.surplus.is_none());
        let (wanted, existing, updated) = match &*template.kind.id {
            kinds::CLAIM => (1, copy.is_some().into(), u64::MAX),
            "pod" | "job.batch" if template.finished => (0, 0, 0),
            "pod" => (1, copy.is_some().into(), u64::MAX),
            "job.batch" if spec["suspend"] == true => (0, count(status, "active"), 0),
            "job.batch" => {
                let left =
                    spec["completions"].as_u64().map_or(u64::MAX, |all| all.saturating_sub(count(status, "succeeded")));
                (spec["parallelism"].as_u64().unwrap_or(1).min(left), count(status, "active"), u64::MAX)
            }
            // Its Jobs' pods are not reported, so each active Job is given quota for one more.
            "cronjob.batch" => (items(status, "/active").len() as u64, items(status, "/active").len() as u64, 0),
            "daemonset.apps" => {
                (count(status, "desiredNumberScheduled"), count(status, "currentNumberScheduled"), u64::MAX)
            }
            kind => {
                let updated = if kind == "deployment.apps" { count(status, "updatedReplicas") } else { u64::MAX };
                (
                    live.or(target.and_then(|it| it.replicas)).unwrap_or_default().into(),
                    count(status, "replicas"),
                    updated,
                )
            }
        };
        let wanted = if target.is_some() { wanted } else { 0 };
        let is_moving = matches!(entry.want, Want::Wait(..)) || target.is_some_and(|target| target.holds_replicas);
        let is_failure = |it: &Value| it["type"] == "ReplicaFailure" && it["status"] == "True";
        Self {
            wanted,
            existing,
            surge: (updated < wanted && existing >= wanted).into(),
            leaving: if is_moving { existing.saturating_sub(wanted) } else { 0 },
            is_refused: target.is_some() && items(status, "/conditions").iter().any(is_failure),
        }
    }
}

#[derive(Debug)]
struct Shortage {
    each: Amounts,
    count: u64,
    /// The name, if it is a claim.
    claim: Option<Arc<str>>,
    /// The member has failed to create it, or has not tried so far.
    is_missing: bool,
}

/// One cluster's amounts, of all resources.
#[derive(Debug, Default)]
struct Load {
    planned: Amounts,
    used: Amounts,
    /// What it is about to create, and the part of that which fits.
    needs: Vec<Shortage>,
    needed: Amounts,
    leaving: Amounts,
    in_force: Amounts,
    /// The claims that its pods mount by name.
    mounted: BTreeSet<String>,
    is_short: bool,
    is_lost: bool,
    /// No failover or drain has taken its pods elsewhere.
    is_assigned: bool,
    /// This leader has seen its part, or that it has none.
    is_read: bool,
    is_enforcing: bool,
}

fn add_times(total: &mut Amounts, each: &Amounts, times: u64) {
    let mut all = Amounts::default();
    for (name, amount) in each.iter().filter(|_| times > 0) {
        let product = i64::try_from(times).ok().and_then(|times| amount.checked_mul(times));
        all.set(name, product.unwrap_or_else(|| Quantity::new(i64::MAX, amount.format())));
    }
    total.add(&all);
}

/// CPU is counted in thousandths, and all else in whole units.
fn is_cpu(name: &str) -> bool {
    matches!(name, "cpu" | "requests.cpu" | "limits.cpu")
}

fn units(amounts: &Amounts, name: &str) -> i64 {
    amounts.get(name).map_or(0, |it| if is_cpu(name) { it.milli_value() } else { it.value() }).max(0)
}

impl Load {
    /// Pods that a move will take away are not counted, so that their replacements fit.
    fn demand(&self, name: &str) -> Demand {
        if self.is_lost {
            let is_unread = self.is_assigned && !self.is_read;
            return Demand { used: self.kept_while_lost(name), is_lost: true, is_unread, ..Demand::default() };
        }
        let staying = |amounts| (units(amounts, name) - units(&self.leaving, name)).max(0);
        let (used, in_force, needed) = (staying(&self.used), staying(&self.in_force), units(&self.needed, name));
        Demand { used, needed, is_short: self.is_short, in_force, ..Demand::default() }
    }

    /// What it had when it was last seen, or what its limit lets it create of its share.
    fn kept_while_lost(&self, name: &str) -> i64 {
        let planned = units(&self.planned, name);
        if !self.is_assigned {
            return planned;
        }

        let limit = if self.is_enforcing { units(&self.in_force, name) } else { i64::MAX };
        planned.min(limit).max(units(&self.used, name))
    }
}

/// Sets what each cluster is to get for its needs. Returns the limits that keep a missing pod or claim out.
fn admit_needs(hard: &Amounts, loads: &mut [Load]) -> BTreeSet<String> {
    let spare = |loads: &[Load], name: &str| {
        let demands = loads.iter().map(|load| load.demand(name));
        demands.flat_map(|it| [it.used, it.needed]).fold(units(hard, name), i64::saturating_sub)
    };
    let need = |load: &Load, it: &Shortage| Need {
        each: hard.names().map(|name| units(&it.each, name)).collect(),
        count: it.count,
        can_wait: it.claim.as_ref().is_some_and(|claim| !load.mounted.contains(&**claim)),
    };
    let needs: Vec<_> = loads.iter().flat_map(|load| load.needs.iter().map(move |it| need(load, it))).collect();
    let admitted = admit(hard.names().map(|name| spare(loads, name)).collect(), &needs);
    // Unless all unused copies of a claim fit, one of them could take the quota of the cluster that will mount it.
    let all = loads.iter().flat_map(|load| &load.needs).zip(needs.iter().zip(&admitted));
    let crowded = all.filter(|(_, (need, count))| need.can_wait && **count == 0).filter_map(|(it, _)| it.claim.clone());
    let crowded: BTreeSet<_> = crowded.collect();
    let (mut admitted, mut refused) = (needs.iter().zip(admitted), Vec::new());
    for load in loads.iter_mut() {
        for (need, (Need { can_wait, .. }, count)) in std::mem::take(&mut load.needs).into_iter().zip(&mut admitted) {
            let count = if *can_wait && need.claim.as_ref().is_some_and(|it| crowded.contains(it)) { 0 } else { count };
            add_times(&mut load.needed, &need.each, count);
            load.is_short |= need.is_missing && count > 0;
            refused.extend((need.is_missing && count < need.count).then_some(need.each));
        }
    }
    let is_exhausted = |name: &&str| refused.iter().any(|each| units(each, name) > spare(loads, name).max(0));
    hard.names().filter(is_exhausted).map(str::to_owned).collect()
}

fn is_used_by_pods(limit: &str) -> bool {
    Metered::of("", "pods").is_some_and(|pods| pods.draws_on(limit, &Devices::default()))
}

fn divided_limits(quota: &Template) -> Amounts {
    Amounts::read(quota.body.pointer("/spec/hard")).only(usage::is_divided)
}

impl Inputs {
    /// `sizes` remembers the pod and the claims of each object, by the address of its template.
    fn cluster_load(
        &self,
        quota: &ObjectKey,
        peer: &Peer,
        meter: &Meter,
        sizes: &mut BTreeMap<usize, (Arc<Template>, [Amounts; 2])>,
    ) -> Load {
        let copies = peer.link.copies.lock();
        let is_read = copies.is_read() || copies.entries.get(quota).is_some_and(|entry| entry.copy.is_some());
        let mut load = Load { is_lost: !peer.member.is_reachable() || !copies.is_read(), is_read, ..Load::default() };
        for (key, entry) in within(&copies.entries, &quota.namespace) {
            let target = entry.target().map(|target| &**target);
            let template =
                target.map(|it| Arc::clone(&it.template)).or_else(|| self.store.get(key).map(|it| it.template));
            let Some(template) = template.filter(|it| it.is_workload() || &*key.kind == kinds::CLAIM) else { continue };
            let measure = || (Arc::clone(&template), [meter.pod(&template), meter.claims(&template)]);
            let (_, [pod, claims]) = sizes.entry(Arc::as_ptr(&template).addr()).or_insert_with(measure);
            let counts = Counts::of(entry, target, &template);
            let missing = counts.wanted.saturating_sub(counts.existing);
            for each in [&*pod, &*claims] {
                add_times(&mut load.planned, each, counts.wanted);
                add_times(&mut load.used, each, counts.existing);
                add_times(&mut load.leaving, each, counts.leaving);
            }
            let mut each = pod.clone();
            each.add(claims);
            let (count, is_missing) = (missing.saturating_add(counts.surge), counts.is_refused || missing > 0);
            if count > 0 && !load.is_lost && !each.is_empty() {
                let claim = (&*key.kind == kinds::CLAIM).then(|| Arc::clone(&key.name));
                load.needs.push(Shortage { each, count, claim, is_missing });
            }
            let mounted = usage::mounted_claims(&key.kind, &template.body).filter(|_| counts.wanted > 0);
            load.mounted.extend(mounted.map(str::to_owned));
        }
        if let Some(entry) = copies.entries.get(quota) {
            let status = entry.copy.as_ref().map_or(&Value::Null, |copy| &copy.status);
            load.used.replace_by(Amounts::read(status.get("used")));
            load.in_force = Amounts::read(status.get("hard"));
            load.is_enforcing = !load.in_force.is_empty();
            load.in_force.raise_to(&entry.target().map_or_default(|target| target.adaptation.limits.clone()));
        }
        load
    }

    fn loads(&self, quota: &Template, unit: &Unit, clusters: &[&str]) -> Vec<Load> {
        let meter = Meter::new(quota, &self.store.templates_of(&quota.key.namespace, "limitrange"));
        let mut sizes = BTreeMap::new();
        let load = |cluster: &&str| {
            let load = self.cluster_load(&quota.key, self.peers.get(*cluster)?, &meter, &mut sizes);
            Some(Load { is_assigned: unit.decision.as_ref().is_some_and(|it| it.assigns(cluster)), ..load })
        };
        clusters.iter().map(load).map(|load| load.unwrap_or(Load { is_lost: true, ..Load::default() })).collect()
    }

    /// The limits on pods and claims for each of these clusters; `None` for one that the hub has not read.
    pub(super) fn divide_quota(&self, quota: &Template, unit: &Unit, clusters: &[&str]) -> Vec<Option<Amounts>> {
        let (mut loads, hard) = (self.loads(quota, unit, clusters), divided_limits(quota));
        admit_needs(&hard, &mut loads);
        let mut parts = vec![Amounts::default(); clusters.len()];
        for (name, total) in hard.iter() {
            let demands: Vec<_> = loads.iter().map(|load| load.demand(name)).collect();
            for ((part, load), limit) in parts.iter_mut().zip(&loads).zip(divide(units(&hard, name), &demands)) {
                let limit = limit.saturating_add(if load.is_lost { 0 } else { units(&load.leaving, name) });
                // Any workload could take the room of leaving pods, as when a move is reversed.
                let limit = limit.min(units(&hard, name));
                let new = if is_cpu(name) { Quantity::from_milli } else { Quantity::new };
                part.set(name, new(limit, total.format()));
            }
        }
        parts.into_iter().zip(&loads).map(|(part, load)| load.is_read.then_some(part)).collect()
    }

    /// Names the limits that keep pods or claims from being created. A member's own message knows only its part.
    pub(super) fn exhausted_quotas(&self, namespace: &str, unit: &Unit) -> Option<Note> {
        let (_, record) = unit.settled().filter(|_| unit.behaviour.sums_quotas())?;
        let (clusters, mut exhausted) = (Vec::from_iter(record.involved()), Vec::new());
        let mut limits_pods = false;
        for quota in self.store.templates_of(namespace, kinds::QUOTA) {
            if self.claimants(&quota).first().is_none_or(|winner| winner.name != unit.name) {
                continue;
            }
            let hard = divided_limits(&quota);
            let names = admit_needs(&hard, &mut self.loads(&quota, unit, &clusters));
            limits_pods |= hard.names().any(|name| names.contains(name) && is_used_by_pods(name));
            let limits = hard.iter().filter(|(name, _)| names.contains(*name));
            exhausted.extend(limits.map(|(name, total)| format!("{name}={total} of {}", quota.key)));
        }
        if exhausted.is_empty() {
            return None;
        }

        // The clusters of later stages may have the quota that the present stage lacks.
        let advice = if limits_pods && self.stages_a_scale_down(namespace, unit) {
            format!(
                "raise it, or skip the stages for which a scale-down waits with \
                 `quorate federation rollout approve --all --namespace {namespace}`"
            )
        } else {
            "raise it or scale down".to_owned()
        };
        let message = format!("the clusters together need more than {}; {advice}", listed(&exhausted, ", "));
        Some(Note::new("QuotaExceeded", message))
    }
}

impl Planner {
    /// The parts change with the members' use, not only with the template.
    pub(super) fn replan_quotas(&mut self, namespace: &str) {
        if self.inputs.units_of(namespace).any(|unit| unit.behaviour.sums_quotas()) {
            for template in self.inputs.store.templates_of(namespace, kinds::QUOTA) {
                self.plan_object(&template.key);
            }
        }
    }
}

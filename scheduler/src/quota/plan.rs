//! Which pods of a pool may run: a pure function of the pool and its pods.
//!
//! Each tenant fills its share with its most important pods. What the shares leave over, because pods are lumpy, is lent by
//! priority. A bound pod is evicted only if a pod that was chosen needs its room. An evicted pod's replacement is pending and
//! younger, so it ranks below what displaced it and cannot displace that in turn.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::model::{Amounts, Group, Pod, Spec};
use super::share::{Claim, divide};

/// `pods` and `groups` have an entry for each tenant; the sets hold UIDs.
pub(super) struct Observed<'a> {
    pub(super) pods: &'a [Vec<Arc<Pod>>],
    pub(super) groups: &'a [BTreeMap<String, Group>],
    pub(super) evicted: &'a BTreeSet<String>,
    /// Pods that cannot be evicted now.
    pub(super) protected: &'a BTreeSet<String>,
    /// Pending pods that no node could hold.
    pub(super) unfit: &'a BTreeSet<String>,
}

#[derive(Debug, Default)]
pub(super) struct Plan {
    /// One for each tenant.
    pub(super) accounts: Vec<Account>,
    pub(super) admitted: Vec<Arc<Pod>>,
    pub(super) waiting: Vec<(Arc<Pod>, String)>,
    /// The pending units that were chosen.
    pub(super) claimants: Vec<Vec<Arc<Pod>>>,
    /// Least important first.
    pub(super) victims: Vec<Arc<Pod>>,
    /// A pod within its share waits for room that protected pods hold.
    pub(super) is_blocked: bool,
}

#[derive(Clone, Debug, Default)]
pub(super) struct Account {
    pub(super) demand: Amounts,
    pub(super) share: Amounts,
    pub(super) used: Amounts,
    pub(super) limit: Amounts,
    pub(super) waiting: usize,
}

/// What is admitted or evicted as a whole: a pod, the first `minCount` pods of a gang, or all bound pods of a group that leaves together.
struct Unit {
    tenant: usize,
    pods: Vec<Arc<Pod>>,
    /// Further pods of a pending gang. They wait with it, and become units once it is bound.
    followers: Vec<Arc<Pod>>,
    amounts: Amounts,
    bound: bool,
    protected: bool,
    /// The resource in which it exceeds its tenant's share.
    beyond: Option<usize>,
    /// What the tenant would use with this unit and those before it, relative to its weight.
    level: i128,
    chosen: bool,
}

impl Unit {
    fn rank(&self) -> (Reverse<i64>, bool) {
        (Reverse(self.pods[0].priority), !self.bound)
    }
}

pub(super) fn plan(pool: &str, spec: &Spec, observed: &Observed<'_>) -> Plan {
    let zero = vec![0; spec.resources.len()];
    let empty = Account { demand: zero.clone(), used: zero.clone(), limit: zero, ..Account::default() };
    let mut plan = Plan { accounts: vec![empty; spec.tenants.len()], ..Plan::default() };
    let mut units = Vec::new();
    for tenant in 0..spec.tenants.len() {
        plan.accounts[tenant].used = sum(spec, observed.pods[tenant].iter().filter(|pod| pod.bound));
        for unit in units_of(spec, tenant, observed, &mut plan.admitted) {
            if let Some(at) = lacking(&unit.amounts, &spec.capacity).filter(|_| !unit.bound) {
                plan.wait(&unit, &format!("it needs more {} than QuotaPool {pool} has in all", spec.resources[at]));
                continue;
            }
            // It holds no share, and the scheduler reports what it lacks.
            if !unit.bound && observed.unfit.contains(&unit.pods[0].uid) {
                plan.admitted.extend(unit.pods);
                continue;
            }
            add(&mut plan.accounts[tenant].demand, &sum(spec, unit.pods.iter().chain(&unit.followers)), 1);
            units.push(unit);
        }
    }
    for (at, capacity) in spec.capacity.iter().enumerate() {
        let claims: Vec<Claim> = (spec.tenants.iter().zip(&plan.accounts))
            .map(|(own, account)| Claim {
                demand: account.demand[at],
                guarantee: own.guarantee[at],
                weight: own.weight,
            })
            .collect();
        for (account, share) in plan.accounts.iter_mut().zip(divide(*capacity, &claims)) {
            account.share.push(share);
        }
    }
    fill_shares(spec, &plan.accounts, &mut units);
    choose(spec, &mut units);
    plan.victims = victims(spec, &units);
    plan.claimants = units.iter().filter(|unit| unit.chosen && !unit.bound).map(|unit| unit.pods.clone()).collect();
    plan.admit(pool, spec, &units);
    plan
}

impl Plan {
    fn wait(&mut self, unit: &Unit, why: &str) {
        self.accounts[unit.tenant].waiting += unit.pods.len() + unit.followers.len();
        self.waiting.extend(unit.pods.iter().chain(&unit.followers).map(|pod| (Arc::clone(pod), why.to_owned())));
    }

    /// Admits the chosen pods for which there is room now: terminating pods still hold theirs.
    fn admit(&mut self, pool: &str, spec: &Spec, units: &[Unit]) {
        let mut room = spec.capacity.clone();
        for account in &mut self.accounts {
            add(&mut room, &account.used, -1);
            account.limit.clone_from(&account.used);
        }
        let any_protected = units.iter().any(|unit| unit.protected);
        for unit in units.iter().filter(|unit| !unit.bound) {
            if unit.chosen && lacking(&unit.amounts, &room).is_none() {
                add(&mut room, &unit.amounts, -1);
                add(&mut self.accounts[unit.tenant].limit, &unit.amounts, 1);
                self.admitted.extend(unit.pods.iter().cloned());
            } else if let Some(at) = unit.beyond.filter(|_| !unit.chosen) {
                let (namespace, resource) = (&spec.tenants[unit.tenant].namespace, &spec.resources[at]);
                self.wait(
                    unit,
                    &format!("namespace {namespace} would exceed its share of {resource} in QuotaPool {pool}"),
                );
            } else {
                self.is_blocked |= !unit.chosen && any_protected;
                self.wait(unit, &format!("QuotaPool {pool} is reclaiming resources for it"));
            }
        }
        for account in &mut self.accounts {
            account.limit = account.limit.iter().zip(&account.share).map(|(limit, share)| *limit.max(share)).collect();
        }
    }
}

/// A tenant's units, most important first. The pods of a gang that cannot bind, for lack of pods or of its PodGroup, hold
/// no share: they go to `passed`, so that the scheduler reports what is wrong.
fn units_of(spec: &Spec, tenant: usize, observed: &Observed<'_>, passed: &mut Vec<Arc<Pod>>) -> Vec<Unit> {
    let live = observed.pods[tenant].iter().filter(|pod| !pod.deleting && !observed.evicted.contains(&pod.uid));
    let mut live: Vec<&Arc<Pod>> = live.collect();
    live.sort_by_key(|pod| (!pod.bound, &pod.created, &pod.key));
    let (mut parts, mut gangs) = (Vec::new(), BTreeMap::<&String, Vec<Arc<Pod>>>::new());
    for pod in live {
        match &pod.group {
            Some(group) => gangs.entry(group).or_default().push(Arc::clone(pod)),
            None => parts.push((vec![Arc::clone(pod)], Vec::new())),
        }
    }
    for (name, mut pods) in gangs {
        let group = observed.groups[tenant].get(name);
        let count = group.map_or(usize::MAX, |group| group.min_count);
        let is_complete = pods.len() >= count;
        let together = pods.iter().filter(|pod| pod.bound && group.is_some_and(|group| group.leaves_together));
        let count = count.max(together.count());
        let further = pods.split_off(count.min(pods.len()));
        let (bound, pending): (Vec<_>, Vec<_>) = pods.into_iter().partition(|pod| pod.bound);
        parts.push((bound, Vec::new()));
        if !is_complete {
            passed.extend(pending);
        } else if pending.is_empty() {
            parts.extend(further.into_iter().map(|pod| (vec![pod], Vec::new())));
        } else {
            parts.push((pending, further));
        }
    }
    let unit = |(pods, followers): (Vec<Arc<Pod>>, _)| Unit {
        tenant,
        amounts: sum(spec, pods.iter()),
        bound: pods[0].bound,
        protected: pods.iter().any(|pod| observed.protected.contains(&pod.uid)),
        pods,
        followers,
        beyond: None,
        level: 0,
        chosen: false,
    };
    let mut units: Vec<Unit> = parts.into_iter().filter(|(pods, _)| !pods.is_empty()).map(unit).collect();
    units.sort_by(|a, b| {
        (!a.protected, a.rank(), &a.pods[0].created).cmp(&(!b.protected, b.rank(), &b.pods[0].created))
    });
    units
}

/// Marks the units that their tenant's share does not cover.
fn fill_shares(spec: &Spec, accounts: &[Account], units: &mut [Unit]) {
    for units in units.chunk_by_mut(|a, b| a.tenant == b.tenant) {
        let tenant = units[0].tenant;
        let (mut left, mut total) = (accounts[tenant].share.clone(), vec![0; spec.resources.len()]);
        let mut left_for_pending = left.clone();
        for unit in units {
            unit.beyond = lacking(&unit.amounts, if unit.bound { &left } else { &left_for_pending });
            // What a running pod leaves of the share, because it exceeds that, is no claim against that pod.
            if unit.beyond.is_none() || unit.bound {
                add(&mut left_for_pending, &unit.amounts, -1);
            }
            if unit.beyond.is_none() || unit.protected {
                add(&mut left, &unit.amounts, -1);
            }
            add(&mut total, &unit.amounts, 1);
            let parts =
                total.iter().zip(&spec.capacity).map(|(own, all)| (i128::from(*own) << 40) / i128::from(*all).max(1));
            unit.level = parts.max().unwrap_or(0) / i128::from(spec.tenants[tenant].weight);
        }
    }
}

/// Orders the units by their claim to the capacity, and chooses those that it holds.
fn choose(spec: &Spec, units: &mut [Unit]) {
    let stays = |unit: &Unit| unit.protected || (unit.bound && unit.beyond.is_none());
    units.sort_by_key(|unit| (!stays(unit), unit.beyond.is_some(), unit.rank(), unit.level));
    let mut free = spec.capacity.clone();
    for unit in units {
        unit.chosen = stays(unit) || lacking(&unit.amounts, &free).is_none();
        if unit.chosen {
            add(&mut free, &unit.amounts, -1);
        }
    }
}

/// The bound pods that were not chosen, but for those that still fit beside the chosen.
fn victims(spec: &Spec, units: &[Unit]) -> Vec<Arc<Pod>> {
    let (mut free, mut wanted) = (spec.capacity.clone(), vec![0; spec.capacity.len()]);
    for unit in units.iter().filter(|unit| unit.chosen) {
        add(&mut free, &unit.amounts, -1);
        add(&mut wanted, &unit.amounts, i64::from(!unit.bound));
    }
    // A pool that is over its capacity evicts only for a resource that a pending pod needs.
    let mut free: Amounts =
        free.iter().zip(&wanted).map(|(free, wanted)| if *wanted > 0 { *free } else { i64::MAX }).collect();
    let mut victims = Vec::new();
    for unit in units.iter().filter(|unit| unit.bound && !unit.chosen) {
        match lacking(&unit.amounts, &free) {
            None => add(&mut free, &unit.amounts, -1),
            Some(_) => victims.extend(unit.pods.iter().cloned()),
        }
    }
    victims.reverse();
    victims
}

fn sum<'a>(spec: &Spec, pods: impl Iterator<Item = &'a Arc<Pod>>) -> Amounts {
    let mut total = vec![0_i64; spec.resources.len()];
    for pod in pods {
        for (own, name) in total.iter_mut().zip(&spec.resources) {
            *own = own.saturating_add(pod.requests.get(name));
        }
    }
    total
}

pub(super) fn add(total: &mut [i64], amounts: &[i64], times: i64) {
    for (own, amount) in total.iter_mut().zip(amounts) {
        *own = own.saturating_add(amount * times);
    }
}

/// The first resource of which `amounts` needs more than is `free`.
fn lacking(amounts: &[i64], free: &[i64]) -> Option<usize> {
    amounts.iter().zip(free).position(|(amount, free)| *amount > 0 && amount > free)
}

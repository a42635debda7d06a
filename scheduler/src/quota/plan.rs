//! Which pods of a pool may run: a pure function of the pool and its pods.
//!
//! Each tenant fills its share with its most important pods. What the shares leave over, because pods are lumpy, is lent by
//! priority. The plan names no victims: for a chosen pod that lacks room it says whom the planner may evict. An evicted pod's
//! replacement is pending and younger, so it ranks below what displaced it and cannot displace that in turn.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::model::{Amounts, Invalid, Pod, Spec, add, lacking};
use super::share::{Claim, divide};
use super::units::{Cut, Observed, Outlook, Pods, Unit, cut};
use crate::link::{Loan, Reclaim, Standing};
use crate::pod::PodKey;

/// Ends the message of a pod for which others have been evicted.
pub(super) const RECLAIMING: &str = "is reclaiming resources for it";

#[derive(Debug, Default)]
pub(super) struct Plan {
    /// One for each tenant.
    pub(super) accounts: Vec<Account>,
    pub(super) admitted: Pods,
    pub(super) waiting: Vec<(Arc<Pod>, String)>,
    /// In the order of their claim to the capacity.
    pub(super) units: Vec<Unit>,
    /// What is left of gangs whose eviction has begun.
    pub(super) doomed: Pods,
    leaving: BTreeSet<PodKey>,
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

pub(super) fn plan(pool: &str, spec: &Spec, observed: &Observed<'_>) -> Plan {
    let Some(Invalid(_, cause)) = &spec.invalid else { return divide_capacity(pool, spec, observed) };

    // An invalid spec cannot say who has the better claim, so every running pod stays.
    let protected = &observed.pods.iter().flatten().filter(|pod| pod.bound).map(|pod| pod.uid.clone()).collect();
    let mut plan = divide_capacity(pool, spec, &Observed { protected, ..*observed });
    for (_, why) in &mut plan.waiting {
        *why = format!("{why}; the pool is invalid: {cause}");
    }
    plan
}

fn divide_capacity(pool: &str, spec: &Spec, observed: &Observed<'_>) -> Plan {
    let zero = vec![0; spec.resources.len()];
    let (mut plan, mut units, mut idle) = (Plan::default(), Vec::new(), spec.capacity.clone());
    for pods in observed.pods {
        let used = spec.sum(pods.iter().filter(|pod| pod.bound));
        add(&mut idle, &used, -1);
        plan.accounts.push(Account { demand: zero.clone(), limit: used.clone(), used, ..Account::default() });
        let leaving = pods.iter().filter(|pod| pod.bound && (pod.deleting || observed.evicted.contains(&pod.uid)));
        plan.leaving.extend(leaving.map(|pod| pod.key.clone()));
    }
    for tenant in 0..spec.tenants.len() {
        let Cut { units: own, passed, doomed } = cut(spec, tenant, observed, &idle);
        plan.admitted.extend(passed);
        plan.doomed.extend(doomed);
        for unit in own {
            if let Some(at) = lacking(&unit.amounts, &spec.capacity).filter(|_| !unit.bound) {
                plan.wait(&unit, &format!("it needs more {} than QuotaPool {pool} has in all", spec.resources[at]));
            } else if unit.outlook == Outlook::Unfit {
                // The scheduler reports what it lacks.
                plan.admitted.extend(unit.pods);
            } else {
                let pods = unit.pods.iter().chain(unit.followers.iter().filter(|_| !unit.bound));
                add(&mut plan.accounts[tenant].demand, &spec.sum(pods), 1);
                units.push(unit);
            }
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
    for own in units.chunk_by_mut(|a, b| a.tenant == b.tenant) {
        fill_share(spec, &plan.accounts[own[0].tenant].share, own, observed.now);
    }
    choose(spec, &mut units);
    plan.admit(pool, spec, &units, idle);
    let is_held_up =
        |unit: &Unit| !unit.bound && unit.beyond.is_none() && (!unit.chosen || unit.outlook == Outlook::Blocked);
    plan.is_blocked = !observed.protected.is_empty() && units.iter().any(is_held_up);
    Plan { units, ..plan }
}

impl Plan {
    fn wait(&mut self, unit: &Unit, why: &str) {
        self.accounts[unit.tenant].waiting += unit.pods.len() + unit.followers.len();
        self.waiting.extend(unit.pods.iter().chain(&unit.followers).map(|pod| (Arc::clone(pod), why.to_owned())));
    }

    /// Admits the chosen pods for which there is `room` now: terminating pods still hold theirs.
    fn admit(&mut self, pool: &str, spec: &Spec, units: &[Unit], mut room: Amounts) {
        for unit in units.iter().filter(|unit| !unit.bound) {
            let is_admitted = unit.chosen && lacking(&unit.amounts, &room).is_none();
            if is_admitted || unit.outlook == Outlook::Promised {
                add(&mut room, &unit.amounts, -1);
            }
            if is_admitted {
                add(&mut self.accounts[unit.tenant].limit, &unit.amounts, 1);
                self.admitted.extend(unit.pods.iter().cloned());
                continue;
            }
            let namespace = &spec.tenants[unit.tenant].namespace;
            let why = match (&unit.behind, unit.beyond) {
                _ if unit.outlook == Outlook::Promised => format!("QuotaPool {pool} {RECLAIMING}"),
                _ if unit.chosen => format!("terminating pods still hold its resources in QuotaPool {pool}"),
                (Some(group), _) => {
                    format!(
                        "the share of namespace {namespace} in QuotaPool {pool} is held for the older PodGroup {group}"
                    )
                }
                (None, Some(at)) => {
                    format!(
                        "namespace {namespace} would exceed its share of {} in QuotaPool {pool}",
                        spec.resources[at]
                    )
                }
                (None, None) => {
                    format!("QuotaPool {pool} is full, and no eviction that is allowed would make room for it")
                }
            };
            self.wait(unit, &why);
        }
        for account in &mut self.accounts {
            account.limit = account.limit.iter().zip(&account.share).map(|(limit, share)| *limit.max(share)).collect();
        }
    }

    /// The pending units that may run.
    pub(super) fn claimants(&self) -> impl Iterator<Item = &Unit> {
        self.units.iter().filter(|unit| unit.chosen && !unit.bound)
    }

    /// What the planner needs to make room for a claimant.
    pub(super) fn reclaim(&self, spec: &Spec, claimant: &Unit) -> Reclaim {
        let level = |unit: &Unit| {
            let is_lower = unit.priority < claimant.priority && !claimant.never_preempts();
            match (claimant.standing(), unit.standing()) {
                (_, Standing::Borrowed) if is_lower => Some(0),
                _ if unit.tenant == claimant.tenant => None,
                (Standing::Share | Standing::Guarantee, Standing::Borrowed) => Some(0),
                (Standing::Guarantee, Standing::Share) => Some(1),
                _ => None,
            }
        };
        let evictable = || self.units.iter().rev().filter(|unit| unit.bound && !unit.protected);
        let lenders: BTreeSet<usize> =
            evictable().filter(|unit| level(unit).is_some()).map(|unit| unit.tenant).collect();
        let loan = |unit: &Unit| {
            let all = || unit.pods.iter().chain(&unit.followers);
            Loan {
                namespace: spec.tenants[unit.tenant].namespace.clone(),
                priority: unit.priority,
                pods: unit
                    .pods
                    .iter()
                    .map(|pod| (pod.key.clone(), pod.uid.clone(), spec.sum([pod].into_iter())))
                    .collect(),
                companions: (all().count() > 1).then(|| all().map(|pod| pod.key.clone()).collect()),
                level: level(unit),
            }
        };
        Reclaim {
            members: claimant.pods.iter().filter_map(|pod| pod.placement.as_deref().cloned()).collect(),
            standing: claimant.standing(),
            is_promised: claimant.outlook == Outlook::Promised,
            deficit: claimant.deficit.clone(),
            leaving: self.leaving.iter().chain(self.doomed.iter().map(|pod| &pod.key)).cloned().collect(),
            loans: evictable().filter(|unit| lenders.contains(&unit.tenant)).map(loan).collect(),
        }
    }
}

/// The tenant's oldest gang that waits for its own pods to end.
struct Collector {
    group: String,
    /// The resources that it lacks.
    lacks: Vec<usize>,
    /// The Unix second by which it has them, if deadlines say so.
    starts_by: Option<i64>,
}

impl Collector {
    /// None unless `gang` fits once pods of `earlier` have ended by themselves.
    fn of(gang: &Unit, earlier: &[Unit], left: &[i64]) -> Option<Self> {
        let group = gang.pods.get(1)?.group.as_ref()?.0.clone();
        let lacks = (0..left.len()).filter(|at| gang.amounts[*at] > left[*at].max(0)).collect();
        let ending = earlier.iter().filter(|unit| unit.bound && unit.pods.iter().all(|pod| pod.lifetime.is_some()));
        let stop = |unit: &Unit| unit.pods.iter().map(|pod| pod.stops_at.unwrap_or(i64::MAX)).max();
        let mut ending: Vec<&Unit> =
            ending.filter(|unit| unit.pods[0].group.as_ref().is_none_or(|own| own.0 != group)).collect();
        ending.sort_by_key(|unit| stop(unit));
        let mut left = left.to_vec();
        let last = ending.into_iter().find(|unit| {
            add(&mut left, &unit.amounts, 1);
            lacking(&gang.amounts, &left).is_none()
        })?;
        Some(Self { group, lacks, starts_by: stop(last).filter(|stop| *stop < i64::MAX) })
    }

    /// The resource in which the unit would delay the gang. A pod that does not end is never held up: it may be a service's.
    fn delayed_by(&self, unit: &Unit, now: i64) -> Option<usize> {
        let passes = |pod: &Arc<Pod>| pod.lifetime.is_none_or(|own| own.ends_by(now, self.starts_by));
        let is_held = !unit.bound && unit.outlook != Outlook::Promised && !unit.pods.iter().all(passes);
        self.lacks.iter().copied().find(|at| is_held && unit.amounts[*at] > 0)
    }
}

/// Marks which of one tenant's units its share and its guarantee cover.
fn fill_share(spec: &Spec, share: &[i64], units: &mut [Unit], now: i64) {
    let tenant = &spec.tenants[units[0].tenant];
    let (mut left, mut left_for_pending, mut total) = (share.to_vec(), share.to_vec(), vec![0; share.len()]);
    let (mut guarantee, mut collector) = (tenant.guarantee.clone(), None::<Collector>);
    for at in 0..units.len() {
        let (earlier, [unit, ..]) = units.split_at_mut(at) else { break };
        unit.beyond = lacking(&unit.amounts, if unit.bound { &left } else { &left_for_pending });
        if let Some(collector) = &collector {
            if let Some(resource) = collector.delayed_by(unit, now) {
                (unit.beyond, unit.behind) = (Some(resource), Some(collector.group.clone()));
            }
        } else if !unit.bound && unit.beyond.is_some() && lacking(&unit.amounts, share).is_none() {
            collector = Collector::of(unit, earlier, &left_for_pending);
        }
        let mut covered = (0..share.len()).filter(|at| tenant.guarantee[*at] > 0 && unit.amounts[*at] > 0).peekable();
        unit.guaranteed =
            unit.beyond.is_none() && covered.peek().is_some() && covered.all(|at| unit.amounts[at] <= guarantee[at]);
        if unit.guaranteed || unit.bound {
            add(&mut guarantee, &unit.amounts, -1);
        }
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
        unit.level = parts.max().unwrap_or(0) / i128::from(tenant.weight);
    }
}

/// Orders the units by their claim to the capacity, and chooses those that it holds.
fn choose(spec: &Spec, units: &mut [Unit]) {
    let stays =
        |unit: &Unit| unit.protected || unit.outlook == Outlook::Promised || (unit.bound && unit.beyond.is_none());
    units.sort_by_key(|unit| (!stays(unit), unit.beyond.is_some(), unit.rank(), unit.level));
    // What the chosen units leave; what they and all bound units leave; and what is not lent, because a gang waits for it.
    let (mut free, mut idle, mut held) = (spec.capacity.clone(), spec.capacity.clone(), vec![0; spec.capacity.len()]);
    units.iter().filter(|unit| unit.bound).for_each(|unit| add(&mut idle, &unit.amounts, -1));
    let mut starting = BTreeSet::new();
    for unit in units {
        let borrows = !unit.bound && unit.beyond.is_some();
        let displaces = unit.outlook != Outlook::Blocked && !(borrows && unit.never_preempts());
        let mut room = if displaces { free.clone() } else { idle.clone() };
        add(&mut room, &held, -i64::from(borrows));
        let is_next = unit.behind.as_ref().is_none_or(|group| starting.contains(&(unit.tenant, group.clone())));
        unit.chosen = stays(unit) || (is_next && lacking(&unit.amounts, &room).is_none());
        if unit.chosen {
            add(&mut free, &unit.amounts, -1);
        } else if unit.outlook == Outlook::Blocked && !borrows && unit.pods.len() > 1 {
            add(&mut held, &unit.amounts, 1);
        }
        if unit.chosen && !unit.bound {
            add(&mut idle, &unit.amounts, -1);
            // A pool that is over its capacity evicts only for a resource that the unit needs.
            unit.deficit = idle
                .iter()
                .zip(&unit.amounts)
                .map(|(idle, own)| if *own > 0 { idle.saturating_neg() } else { 0 })
                .collect();
            starting.extend(unit.pods[0].group.as_ref().map(|(group, _)| (unit.tenant, group.clone())));
        }
    }
}

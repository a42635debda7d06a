//! QuotaPools: namespaces share a capacity by weight, above their guarantees.
//!
//! [`plan::plan`] is the pure centre. This shell has the scheduler's planner prove each reclaim and carries it out; writes the
//! limits into the pool's status, where the binding's transaction reads them; passes the admitted pods to the scheduler; and
//! gives waiting pods their reason.

mod devices;
mod foreign;
mod limits;
mod memory;
mod model;
mod plan;
mod reclaim;
mod share;
mod status;
#[cfg(test)]
mod tests;
mod units;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use quorate_api::condition;
use quorate_env::Scope;
use quorate_env::contain::{Panic, Quarantine};
use quorate_reflector::client::Client;
use quorate_reflector::events::Severity;
use serde_json::{Value, json};
use tokio::sync::Notify;
use tokio::time::Instant;

use crate::api::{self, BUDGETS, POD_GROUPS, PODS, POOLS, Subject};
use crate::gang::Rules;
use crate::link::{Admission, Link};
use crate::mirror::Mirror;
use limits::Budget;
use memory::Memory;
pub(crate) use model::is_resource_name;
pub use model::validate_pool;
use model::{Pod, Pool, Spec};
use plan::Plan;
use reclaim::Round;
pub(crate) use status::quantity;
use units::{Outlook, Pods};

/// The reason of the condition `PodScheduled` on a pod that its pool has not admitted.
pub(crate) const WAITING: &str = "WaitingForQuota";
/// Between rounds, so that a burst of pods shares one write of the status.
const PAUSE: Duration = Duration::from_millis(25);
/// After a failed write, and while time alone may change a plan.
const RETRY: Duration = Duration::from_secs(1);
/// So long do pools with gangs wait for the list of PodGroups, which a server may not serve at all.
const GROUPS_LIMIT: Duration = Duration::from_secs(10);
/// Requests in flight at once; also the conditions that are written per pool and round.
const WRITES_AT_ONCE: usize = 64;

struct Controller {
    client: Client,
    /// The names of the built-in scheduler.
    schedulers: Vec<String>,
    wake: Arc<Notify>,
    pods: Mirror<Pod>,
    budgets: Mirror<Budget>,
    groups: Mirror<(String, Rules)>,
    started: Instant,
    /// Watched from the first pod that has one.
    claims: Option<devices::Claims>,
    scope: Scope,
    /// By pool.
    memory: BTreeMap<String, Memory>,
    /// By UID. A pool whose plan has panicked admits no pod, and loses its memory.
    quarantine: Arc<Quarantine<String>>,
}

/// Ends only by being dropped.
pub(crate) async fn run(client: Client, link: Link, schedulers: Vec<String>, scope: Scope) {
    let wake = Arc::default();
    let pools = Mirror::start(&client, &scope, (POOLS, None), |pool| Some(Pool::from_json(pool)), &wake);
    let (mut controller, mut is_settled) = (None, true);
    loop {
        tokio::select! {
            () = wake.notified() => {}
            () = client.env().clock.sleep(RETRY), if !is_settled => {}
        }
        let Some(all) = pools.snapshot() else { continue };
        if all.is_empty() {
            (controller, is_settled) = (None, true);
            link.admit(Admission::default());
            continue;
        }
        let controller = controller.get_or_insert_with(|| Controller {
            pods: Mirror::start(&client, &scope, (PODS, None), Pod::from_json, &wake),
            budgets: Mirror::start(&client, &scope, (BUDGETS, None), Budget::from_json, &wake),
            client: client.clone(),
            schedulers: schedulers.clone(),
            wake: Arc::clone(&wake),
            groups: Mirror::start(&client, &scope, (POD_GROUPS, None), |group| Some(model::group(group)), &wake),
            started: client.env().clock.now(),
            claims: None,
            scope: scope.clone(),
            memory: BTreeMap::new(),
            quarantine: Arc::new(Quarantine::new("quota pools", &client.env().clock)),
        });
        is_settled = controller.round(all.into_values().collect(), &link).await;
        client.env().clock.sleep(PAUSE).await;
    }
}

impl Controller {
    /// Returns whether nothing is left to retry.
    async fn round(&mut self, pools: Vec<Arc<Pool>>, link: &Link) -> bool {
        let quarantine = Arc::clone(&self.quarantine);
        quarantine.release_due();
        self.memory.retain(|uid, _| pools.iter().any(|pool| pool.uid == *uid));
        let (mut admission, mut plans, mut is_settled) = (Admission::default(), Vec::new(), true);
        for (pool, spec) in model::in_force(&pools) {
            let spec = spec.as_ref();
            admission
                .namespaces
                .extend(spec.tenants.iter().map(|tenant| (tenant.namespace.clone(), pool.key.1.clone())));
            let mut memory = self.memory.remove(&pool.uid).unwrap_or_default();
            let planned = quarantine.run_async(&pool.uid, Box::pin(self.plan(pool, spec, link, &mut memory))).await;
            if let Err(panic) = planned {
                let subject = Subject(POOLS, &pool.key, &pool.uid);
                api::record(&self.client, subject.event(Severity::Warning, Panic::REASON, &panic.to_string())).await;
            }
            let Ok(Some(Some((plan, is_waiting)))) = planned else {
                is_settled = false;
                continue;
            };
            let refusal = memory.protected.values().next().map(|(_, why)| why.as_str());
            is_settled &=
                self.publish(pool, status::of(pool, spec, &plan, refusal, &self.client.now())).await && !is_waiting;
            admission.pods.extend(plan.admitted.iter().map(|pod| pod.uid.clone()));
            for unit in &plan.units {
                let uids = || unit.pods.iter().map(|pod| pod.uid.clone());
                admission.standing.extend(uids().map(|uid| (uid, unit.standing())));
                admission.promised.extend(uids().filter(|_| unit.outlook == Outlook::Promised));
            }
            plans.push((pool, plan, memory));
        }
        link.admit(admission);
        for (pool, plan, mut memory) in plans {
            is_settled &= self.report(&plan, &mut memory).await;
            self.memory.insert(pool.uid.clone(), memory);
        }
        is_settled
    }

    /// Reclaims what is due. Also returns whether time alone may change the plan. None until everything has been listed.
    async fn plan(&mut self, pool: &Pool, spec: &Spec, link: &Link, memory: &mut Memory) -> Option<(Plan, bool)> {
        let mut pods =
            spec.tenants.iter().map(|tenant| self.pods.within(&tenant.namespace)).collect::<Option<Vec<_>>>()?;
        let clock = &self.client.env().clock;
        let (now, wall) = (clock.now(), clock.wall().as_second());
        for (tenant, pods) in spec.tenants.iter().zip(&mut pods) {
            pods.retain(|pod| pod.overdue_at.is_none_or(|overdue| wall <= overdue));
            if devices::are_needed(spec, pods) {
                let claims = self
                    .claims
                    .get_or_insert_with(|| devices::Claims::start(&self.client, &self.scope, &self.wake, link.tried()));
                claims.charge(&tenant.namespace, pods, &memory.evicted)?;
            }
        }
        let (groups, budgets) =
            (&self.groups(spec, &pods, now)?, &self.budgets.snapshot()?.into_values().collect::<Vec<_>>());
        let (client, schedulers, pool, evicted) = (&self.client, &self.schedulers, &pool.key.1, Vec::new());
        let (plan, is_due) =
            Round { client, link, schedulers, pool, spec, pods: &pods, groups, budgets, memory, now, evicted }
                .run()
                .await;
        memory.note_admitted(&plan, now);
        if is_due {
            self.wake.notify_one();
        }
        let is_waiting =
            memory.is_waiting() || plan.claimants().next().is_some() || pods.iter().flatten().any(|pod| pod.deleting);
        Some((plan, is_waiting))
    }

    /// None while gangs wait for the list: without its PodGroup, a gang would lose its place and the capacity reclaimed for it.
    fn groups(&self, spec: &Spec, pods: &[Pods], now: Instant) -> Option<Vec<BTreeMap<String, Rules>>> {
        let waits = now < self.started + GROUPS_LIMIT && pods.iter().flatten().any(|pod| pod.group.is_some());
        let of = |namespace: &str| self.groups.within(namespace).or_else(|| (!waits).then(Vec::new));
        let rules = |groups: Vec<Arc<(String, Rules)>>| groups.iter().map(|own| (**own).clone()).collect();
        spec.tenants.iter().map(|tenant| of(&tenant.namespace).map(rules)).collect()
    }

    async fn publish(&self, pool: &Pool, status: Value) -> bool {
        if pool.object["status"] == status {
            return true;
        }
        let written = Subject(POOLS, &pool.key, &pool.uid).set_status(&self.client, &status).await;
        written.inspect_err(|error| tracing::warn!(%error, pool = pool.key.1, "cannot write the pool's status")).is_ok()
    }

    async fn report(&self, plan: &Plan, memory: &mut Memory) -> bool {
        let waiting: BTreeSet<&String> = plan.waiting.iter().map(|(pod, _)| &pod.uid).collect();
        memory.reported.retain(|uid, _| waiting.contains(uid));
        let is_new =
            |(pod, why): &&(Arc<Pod>, String)| pod.reported != *why && memory.reported.get(&pod.uid) != Some(why);
        let new: Vec<&(Arc<Pod>, String)> = plan.waiting.iter().filter(is_new).take(WRITES_AT_ONCE).collect();
        let (client, mut writes) = (&self.client, Vec::new());
        for (pod, why) in &new {
            let condition = condition::new("PodScheduled", "False", WAITING, why, client.now());
            // The version guards a pod that has been bound since.
            let patch = json!({"metadata": {"resourceVersion": pod.version}, "status": {"conditions": [condition]}});
            writes.push(async move {
                api::patch_status(client, &PODS, &pod.key, &patch).await.ok()?;
                api::record(client, Subject(PODS, &pod.key, &pod.uid).event(Severity::Normal, WAITING, why)).await;
                Some((pod.uid.clone(), why.clone()))
            });
        }
        memory.reported.extend(join_all(writes).await.into_iter().flatten());
        new.is_empty()
    }
}

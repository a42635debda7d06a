//! QuotaPools: namespaces share a capacity by weight, above their guarantees.
//!
//! [`plan::plan`] is the pure centre. This shell writes the limits into the pool's status, where the binding's transaction
//! reads them; then passes the admitted pods to the scheduler, evicts what is reclaimed, and gives waiting pods their reason.

mod limits;
mod model;
mod plan;
mod share;
mod status;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use quorate_env::Scope;
use quorate_reflector::client::{Client, Error};
use quorate_reflector::events::Severity;
use serde_json::{Value, json};
use tokio::sync::Notify;
use tokio::time::Instant;

use crate::api::{self, BUDGETS, NODES, POD_GROUPS, PODS, POOLS, Subject};
use crate::link::{Admission, Link};
use crate::mirror::Mirror;
use crate::node::NodeInfo;
use crate::view::View;
use limits::Budget;
pub(crate) use model::is_resource_name;
use model::{Group, Pod, Pool, Spec};
use plan::{Observed, Plan};
pub(crate) use status::quantity;

/// The reason of the condition `PodScheduled` on a pod that its pool has not admitted.
pub(crate) const WAITING: &str = "WaitingForQuota";
/// Between rounds, so that a burst of pods shares one write of the status.
const PAUSE: Duration = Duration::from_millis(25);
/// After a failed write, and while an eviction is refused.
const RETRY: Duration = Duration::from_secs(1);
/// A pod whose eviction was refused is passed over for so long.
const PROTECTED_FOR: Duration = Duration::from_secs(2);
/// Evictions, and conditions on waiting pods, per pool and round.
const WRITES_PER_ROUND: usize = 64;

struct Controller {
    client: Client,
    wake: Arc<Notify>,
    pods: Mirror<Pod>,
    budgets: Mirror<Budget>,
    nodes: Mirror<NodeInfo>,
    /// The nodes without any pod, with the version of `nodes` that it shows.
    empty: Option<(u64, View)>,
    /// Watched from the first pod that names one.
    groups: Option<Mirror<(String, Group)>>,
    scope: Scope,
    /// By pool.
    memory: BTreeMap<String, Memory>,
}

/// What the watch does not show yet, or at all. Keys are the UIDs of pods.
#[derive(Default)]
struct Memory {
    evicted: BTreeSet<String>,
    /// When and why the eviction was refused.
    protected: BTreeMap<String, (Instant, String)>,
    /// Whether the empty nodes could hold the unit that this pending pod leads, and that unit's size.
    fits: BTreeMap<String, (bool, usize)>,
    /// The message last written. Another scheduler may overwrite the condition; the two must not take turns.
    reported: BTreeMap<String, String>,
}

/// Ends only by being dropped.
pub(crate) async fn run(client: Client, link: Link, scope: Scope) {
    let wake = Arc::default();
    let pools = Mirror::start(&client, &scope, (POOLS, None), |pool| Some(Pool::from_json(pool)), &wake);
    let (mut controller, mut is_settled) = (None, true);
    loop {
        tokio::select! {
            () = wake.notified() => {}
            () = client.env().clock.sleep(RETRY), if !is_settled => {}
        }
        let Some(all) = pools.all() else { continue };
        if all.is_empty() {
            (controller, is_settled) = (None, true);
            link.admit(Admission::default());
            continue;
        }
        let controller = controller.get_or_insert_with(|| Controller {
            pods: Mirror::start(&client, &scope, (PODS, None), Pod::from_json, &wake),
            budgets: Mirror::start(&client, &scope, (BUDGETS, None), Budget::from_json, &wake),
            nodes: Mirror::start(&client, &scope, (NODES, None), |node| NodeInfo::from_json(node).ok(), &wake),
            empty: None,
            client: client.clone(),
            wake: Arc::clone(&wake),
            groups: None,
            scope: scope.clone(),
            memory: BTreeMap::new(),
        });
        is_settled = controller.round(all.into_values().collect(), &link).await;
        client.env().clock.sleep(PAUSE).await;
    }
}

impl Controller {
    /// Returns whether nothing is left to retry.
    async fn round(&mut self, pools: Vec<Arc<Pool>>, link: &Link) -> bool {
        self.memory.retain(|uid, _| pools.iter().any(|pool| pool.uid == *uid));
        self.follow_nodes();
        let (mut admission, mut plans, mut is_settled) = (Admission::default(), Vec::new(), true);
        for (pool, spec) in model::in_force(&pools) {
            let spec = match spec {
                Ok(spec) => spec,
                Err(invalid) => {
                    is_settled &= self.publish(pool, status::invalid(pool, &invalid, &self.client.now())).await;
                    continue;
                }
            };
            admission.namespaces.extend(spec.tenants.iter().map(|tenant| tenant.namespace.clone()));
            let mut memory = self.memory.remove(&pool.uid).unwrap_or_default();
            let Some(plan) = self.plan(pool, spec, &mut memory).await else { continue };
            let refusal = memory.protected.values().next().map(|(_, why)| why.as_str());
            is_settled &= self.publish(pool, status::valid(pool, spec, &plan, refusal, &self.client.now())).await;
            admission.pods.extend(plan.admitted.iter().map(|pod| pod.uid.clone()));
            plans.push((pool, plan, memory));
        }
        link.admit(admission);
        for (pool, plan, mut memory) in plans {
            is_settled &= self.reclaim(pool, &plan, &mut memory).await;
            is_settled &= self.report(&plan, &mut memory).await && memory.protected.is_empty();
            self.memory.insert(pool.uid.clone(), memory);
        }
        is_settled
    }

    fn follow_nodes(&mut self) {
        let version = self.nodes.version();
        if self.empty.as_ref().is_none_or(|(shown, _)| *shown != version)
            && let Some(nodes) = self.nodes.all()
        {
            let mut view = View::default();
            for node in nodes.into_values() {
                view.put_node(NodeInfo::clone(&node));
            }
            self.empty = Some((version, view));
            self.memory.values_mut().for_each(|memory| memory.fits.clear());
        }
    }

    /// Plans until every victim's eviction would be allowed, so that no pod is evicted for room that cannot be completed.
    /// None until everything has been listed.
    async fn plan(&mut self, pool: &Pool, spec: &Spec, memory: &mut Memory) -> Option<Plan> {
        let pods = spec.tenants.iter().map(|tenant| self.pods.within(&tenant.namespace)).collect::<Option<Vec<_>>>()?;
        let (groups, budgets) = (self.groups(spec, &pods), self.budgets.all()?.into_values().collect::<Vec<_>>());
        let (_, empty) = self.empty.as_mut()?;
        if !memory.evicted.is_empty() || !memory.fits.is_empty() {
            let is_bound: BTreeMap<&String, bool> = pods.iter().flatten().map(|pod| (&pod.uid, pod.bound)).collect();
            memory.evicted.retain(|uid| is_bound.contains_key(uid));
            // Other members, or another minCount, may make a gang fit.
            memory.fits.retain(|uid, (fits, size)| is_bound.get(uid) == Some(&false) && (*fits || *size == 1));
        }
        let now = self.client.env().clock.now();
        memory.protected.retain(|_, (since, _)| now < *since + PROTECTED_FOR);
        let mut allowed = BTreeSet::new();
        loop {
            let protected = memory.protected.keys().cloned().collect();
            let unfit = &memory.fits.iter().filter(|(_, (fits, _))| !fits).map(|(uid, _)| uid.clone()).collect();
            let observed =
                Observed { pods: &pods, groups: &groups, evicted: &memory.evicted, protected: &protected, unfit };
            let plan = plan::plan(&pool.key.1, spec, &observed);
            if !memory.could_fit(empty, &plan.claimants) {
                continue;
            }
            let over_budget = limits::over_budget(&plan.victims, &pods, &budgets);
            if !over_budget.is_empty() {
                memory.protected.extend(over_budget.into_iter().map(|(uid, why)| (uid, (now, why))));
                continue;
            }
            let untried: Vec<&Arc<Pod>> = plan.victims.iter().filter(|pod| allowed.insert(pod.uid.clone())).collect();
            if untried.is_empty() {
                return Some(plan);
            }
            for some in untried.chunks(WRITES_PER_ROUND) {
                let tries: Vec<_> = some.iter().map(|pod| api::evict(&self.client, &pod.key, &pod.uid, true)).collect();
                for (pod, answer) in some.iter().zip(join_all(tries).await) {
                    memory.note(pod, answer, now, true);
                }
            }
        }
    }

    fn groups(&mut self, spec: &Spec, pods: &[Vec<Arc<Pod>>]) -> Vec<BTreeMap<String, Group>> {
        if self.groups.is_none() && pods.iter().flatten().any(|pod| pod.group.is_some()) {
            self.groups = Some(Mirror::start(&self.client, &self.scope, (POD_GROUPS, None), model::group, &self.wake));
        }
        let of = |namespace: &str| self.groups.as_ref().and_then(|groups| groups.within(namespace)).unwrap_or_default();
        spec.tenants.iter().map(|tenant| of(&tenant.namespace).iter().map(|own| (**own).clone()).collect()).collect()
    }

    async fn publish(&self, pool: &Pool, status: Value) -> bool {
        if pool.object["status"] == status {
            return true;
        }
        let written = Subject(POOLS, &pool.key, &pool.uid).set_status(&self.client, &status).await;
        written.inspect_err(|error| tracing::warn!(%error, pool = pool.key.1, "cannot write the pool's status")).is_ok()
    }

    async fn reclaim(&self, pool: &Pool, plan: &Plan, memory: &mut Memory) -> bool {
        let (client, victims) = (&self.client, &plan.victims[..plan.victims.len().min(WRITES_PER_ROUND)]);
        let message =
            &format!("Evicted to give its resources to a pod with a better claim in QuotaPool {}", pool.key.1);
        let mut evictions = Vec::new();
        for pod in victims {
            evictions.push(async move {
                api::evict(client, &pod.key, &pod.uid, false).await?;
                let event = Subject(PODS, &pod.key, &pod.uid).event(Severity::Normal, "QuotaReclaimed", message);
                api::record(client, event).await;
                Ok(())
            });
        }
        for (pod, answer) in victims.iter().zip(join_all(evictions).await) {
            memory.note(pod, answer, client.env().clock.now(), false);
        }
        victims.is_empty()
    }

    async fn report(&self, plan: &Plan, memory: &mut Memory) -> bool {
        let waiting: BTreeSet<&String> = plan.waiting.iter().map(|(pod, _)| &pod.uid).collect();
        memory.reported.retain(|uid, _| waiting.contains(uid));
        let is_new =
            |(pod, why): &&(Arc<Pod>, String)| pod.reported != *why && memory.reported.get(&pod.uid) != Some(why);
        let new: Vec<&(Arc<Pod>, String)> = plan.waiting.iter().filter(is_new).take(WRITES_PER_ROUND).collect();
        let (client, mut writes) = (&self.client, Vec::new());
        for (pod, why) in &new {
            let condition = json!({
                "type": "PodScheduled", "status": "False", "reason": WAITING, "message": why, "lastTransitionTime": client.now(),
            });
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

impl Memory {
    /// Whether all units could fit; each is tried once.
    fn could_fit(&mut self, empty: &mut View, units: &[Vec<Arc<Pod>>]) -> bool {
        let mut all = true;
        for unit in units {
            let known =
                self.fits.entry(unit[0].uid.clone()).or_insert_with(|| (limits::could_fit(empty, unit), unit.len()));
            all &= known.0;
        }
        all
    }

    fn note(&mut self, pod: &Pod, answer: Result<(), Error>, now: Instant, dry_run: bool) {
        match answer {
            Ok(()) if dry_run => {}
            Err(error) if !error.is_not_found() && !error.is_conflict() => {
                let why = format!("cannot evict pod {}/{}: {error}", pod.key.0, pod.key.1);
                self.protected.insert(pod.uid.clone(), (now, why));
            }
            _ => drop(self.evicted.insert(pod.uid.clone())),
        }
    }
}

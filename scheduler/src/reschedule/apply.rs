//! Carries a plan out. For each wave: await its budgets, prove it again, reserve the targets, evict, await the replacements.
//!
//! Nothing is evicted before every target of the wave is held. If this process dies, the reservations expire.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use quorate_api::time::Time;
use quorate_env::Backoff;
use quorate_reflector::client::{self, Client, text};
use quorate_reflector::events::Severity;
use serde_json::{Value, json};
use tokio::time::Instant;

use super::cluster::{Budget, Cluster, Facts, is_ready, owner_of};
use super::plan::{Move, Plan};
use super::{Error, Progress, Report, Request, goals, history};
use crate::api::{self, ApiError, BUDGETS, NODES, PODS, RESERVATIONS, Subject};
use crate::pod::{PodInfo, PodKey};
use crate::quota::quantity;
use crate::reservation::{HELD, NO_SCHEDULER};

const POLL_FIRST: Duration = Duration::from_millis(20);
const POLL_MAX: Duration = Duration::from_secs(1);
/// For the leader to confirm the reservations.
const CONFIRM_LIMIT: Duration = Duration::from_secs(30);
/// Of a pod's grace period, a wave waits so much at most.
const MAX_GRACE_SECONDS: u64 = 86_400;

pub(super) async fn check_installed(client: &Client) -> Result<(), Error> {
    if api::each(client, &RESERVATIONS, "", &mut |_| {}).await? { Ok(()) } else { Err(Error::NotInstalled) }
}

pub(super) async fn cordon(client: &Client, nodes: Vec<&String>, report: Report<'_>) -> Result<(), Error> {
    let cordon = json!({"spec": {"unschedulable": true}});
    for node in nodes {
        match client.request(&client::Request::strategic_patch(&NODES.path("", node), &cordon)).await {
            Ok(_) => report(Progress::Cordoned(node)),
            Err(error) if error.is_not_found() => {}
            Err(error) => return Err(error.into()),
        }
    }
    Ok(())
}

pub(super) async fn apply(client: &Client, request: &Request, plan: &Plan, report: Report<'_>) -> Result<(), Error> {
    let long_ago = client.env().clock.wall().as_second().saturating_sub(request.limits.budget_event_after_seconds);
    for (key, budget) in &plan.blocking {
        if budget.blocked_since.is_some_and(|since| since.as_second() <= long_ago) {
            warn_of(client, key, budget).await;
        }
    }
    for moves in &plan.waves {
        await_budgets(client, request, moves).await?;
        let mut cluster = Cluster::read(client).await?;
        goals::verify(&mut cluster, request, moves).map_err(Error::Stale)?;
        let mut wave = Wave::new(client, request, moves, &cluster.facts);
        drop(cluster);
        let outcome = wave.run(request).await;
        wave.release().await;
        for own in moves.iter().take(wave.replaced) {
            report(Progress::Moved { pod: &own.name(), node: &own.to });
        }
        outcome?;
    }
    Ok(())
}

async fn warn_of(client: &Client, key: &PodKey, budget: &Budget) {
    let message = "It allows no eviction, which keeps the rescheduler from moving its pods";
    let event = Subject(BUDGETS, key, &budget.uid).event(Severity::Warning, "BlocksRescheduling", message);
    api::record(client, event.named(format!("{}.blocksrescheduling", budget.uid))).await;
}

/// Paces a loop up to a deadline.
struct Poll<'a>(&'a Client, Backoff, Instant);

impl<'a> Poll<'a> {
    fn new(client: &'a Client, limit: Duration) -> Self {
        Self(client, Backoff::new(POLL_FIRST, POLL_MAX, client.env().random.clone()), client.env().clock.now() + limit)
    }

    async fn again(&mut self) -> bool {
        self.0.env().clock.sleep(self.1.next_delay()).await;
        self.0.env().clock.now() < self.2
    }
}

/// A budget recovers from the wave before a moment after its replacements are ready.
async fn await_budgets(client: &Client, request: &Request, moves: &[Move]) -> Result<(), Error> {
    let mut needed: BTreeMap<&PodKey, i64> = BTreeMap::new();
    for key in moves.iter().filter_map(|own| own.budget.as_ref()) {
        *needed.entry(key).or_default() += 1;
    }
    let mut poll = Poll::new(client, request.limits.timeout());
    for (key, needed) in needed {
        while let Some(budget) = client.get(&BUDGETS.path(&key.0, &key.1)).await?.as_ref().map(Budget::from_json)
            && budget.allowed < needed
        {
            if !poll.again().await {
                warn_of(client, key, &budget).await;
                let why =
                    format!("disruption budget {}/{} allows {} of {needed} evictions", key.0, key.1, budget.allowed);
                return Err(Error::Blocked(why));
            }
        }
    }
    Ok(())
}

struct Wave<'a> {
    client: &'a Client,
    moves: &'a [Move],
    /// The UIDs of the pods that the wave's namespaces had before it.
    earlier: BTreeSet<String>,
    /// The timeout, beyond the longest grace period.
    limit: Duration,
    /// How many of the moves, from the first, have come so far.
    reserved: usize,
    evicted: usize,
    replaced: usize,
}

fn reservation_path(own: &Move) -> String {
    RESERVATIONS.path(&own.pod.key.0, &format!("move-{}", own.pod.uid))
}

/// A StatefulSet replaces a pod under the same name.
fn next_name(pod: &PodInfo) -> Option<&str> {
    pod.controller.as_ref().filter(|owner| owner.kind == "StatefulSet").map(|_| pod.key.1.as_str())
}

fn lost(own: &Move, how: &str) -> Error {
    Error::ReservationLost(format!("the reservation on node {} for pod {} {how}", own.to, own.name()))
}

impl<'a> Wave<'a> {
    fn new(client: &'a Client, request: &Request, moves: &'a [Move], facts: &Facts) -> Self {
        let near = facts.pods.iter().filter(|(key, _)| moves.iter().any(|own| own.pod.key.0 == key.0));
        let grace = moves.iter().filter_map(|own| facts.pods.get(&own.pod.key)).map(|pod| pod.grace_seconds).max();
        let limit = request.limits.timeout() + Duration::from_secs(grace.unwrap_or(0).min(MAX_GRACE_SECONDS));
        Self {
            client,
            moves,
            earlier: near.map(|(_, pod)| pod.uid.clone()).collect(),
            limit,
            reserved: 0,
            evicted: 0,
            replaced: 0,
        }
    }

    async fn run(&mut self, request: &Request) -> Result<(), Error> {
        self.reserve().await?;
        self.await_confirmation().await?;
        history::debit(self.client, self.moves.len(), request.limits.max_moves_per_hour).await?;
        let evicted = self.evict().await;
        // Also after a refusal: the pods that are evicted need their reservations.
        self.await_replacements().await?;
        evicted
    }

    async fn reserve(&mut self) -> Result<(), Error> {
        let expires = self.client.env().clock.wall().checked_add(self.limit).map_err(ApiError::local)?;
        let expires = Time::from_timestamp(expires).to_string();
        for own in self.moves {
            let (pod, (_, kind, name)) = (&own.pod, owner_of(&own.pod).unwrap_or_default());
            let requests: BTreeMap<&str, String> =
                pod.requests.iter().map(|(name, by)| (name, quantity(name, by))).collect();
            let ports = pod
                .host_ports
                .iter()
                .map(|own| json!({"hostPort": own.port, "protocol": own.protocol, "hostIP": own.ip}));
            let reservation = json!({
                "apiVersion": RESERVATIONS.api_version, "kind": RESERVATIONS.kind, "metadata": {"name": format!("move-{}", pod.uid)},
                "spec": {
                    "nodeName": own.to, "owner": {"kind": kind, "name": name}, "podName": next_name(pod), "replaces": pod.key.1,
                    "schedulerName": pod.scheduler_name, "priority": pod.priority, "expirationTime": expires,
                    "requests": requests, "ports": ports.collect::<Value>(),
                },
            });
            let created = self.client.create(&RESERVATIONS.collection(&pod.key.0), &reservation).await;
            // One whose fate is unknown is released too.
            self.reserved += usize::from(!created.as_ref().is_err_and(client::Error::is_refused));
            match created {
                Err(error) if error.is_conflict() => return Err(Error::Stale(error.to_string())),
                created => drop(created?),
            }
        }
        Ok(())
    }

    async fn await_confirmation(&self) -> Result<(), Error> {
        let mut poll = Poll::new(self.client, CONFIRM_LIMIT);
        for own in self.moves {
            loop {
                match self
                    .client
                    .get(&reservation_path(own))
                    .await
                    .map(|found| found.map(|own| own["status"]["phase"].clone()))
                {
                    Ok(None) => return Err(lost(own, "was lost before the eviction")),
                    Ok(Some(phase)) if phase == HELD => break,
                    Ok(Some(phase)) if phase == NO_SCHEDULER => {
                        return Err(lost(own, "has no built-in scheduler to use it"));
                    }
                    _ if poll.again().await => {}
                    _ => return Err(lost(own, "was not confirmed by the leader")),
                }
            }
        }
        Ok(())
    }

    async fn evict(&mut self) -> Result<(), Error> {
        for own in self.moves {
            // A replacement may have used a sibling's reservation, so only the first of an owner can be checked.
            let is_first = !self.moves[..self.evicted].iter().any(|other| owner_of(&other.pod) == owner_of(&own.pod));
            if is_first && self.client.get(&reservation_path(own)).await?.is_none() {
                return Err(lost(own, "was lost before the eviction"));
            }
            let answer = api::evict(self.client, &own.pod.key, &own.pod.uid, false).await;
            self.evicted += usize::from(!answer.as_ref().is_err_and(client::Error::is_refused));
            answer.map_err(|error| Error::Blocked(format!("cannot evict pod {}: {error}", own.name())))?;
            let message = format!("Evicted to move from node {} to node {}: {}", own.pod.node_name, own.to, own.reason);
            let event = Subject(PODS, &own.pod.key, &own.pod.uid).event(Severity::Normal, "Rescheduled", &message);
            api::record(self.client, event).await;
        }
        Ok(())
    }

    async fn await_replacements(&mut self) -> Result<(), Error> {
        let mut poll = Poll::new(self.client, self.limit);
        loop {
            let awaited = match self.awaited().await {
                Ok(None) => break,
                Ok(Some(awaited)) => awaited,
                // As during a change of leader.
                Err(Error::Api(error)) => error.message,
                Err(error) => return Err(error),
            };
            if !poll.again().await {
                return Err(Error::TimedOut(format!("after {}s, {awaited}", self.limit.as_secs())));
            }
        }
        self.replaced = self.evicted;
        Ok(())
    }

    /// What the evicted pods' moves still lack.
    async fn awaited(&self) -> Result<Option<String>, Error> {
        let (moves, mut is_held, mut pods) = (&self.moves[..self.evicted], Vec::new(), Vec::<(PodInfo, bool)>::new());
        // Reservations first: one that a binding has consumed is then explained by the pods.
        for own in moves {
            is_held.push(self.client.get(&reservation_path(own)).await?.is_some());
        }
        for namespace in moves.iter().map(|own| own.pod.namespace()).collect::<BTreeSet<_>>() {
            let mut note = |pod: &Value| {
                let uid = text(pod, "/metadata/uid");
                if !self.earlier.contains(uid) || moves.iter().any(|own| own.pod.uid == uid) {
                    let is_up = is_ready(pod) || text(pod, "/status/phase") == "Succeeded";
                    pods.extend(PodInfo::from_json(pod).ok().map(|info| (info, is_up)));
                }
            };
            api::each(self.client, &PODS, namespace, &mut note).await?;
        }
        let (old, mut new): (Vec<_>, Vec<_>) = pods.into_iter().partition(|(pod, _)| self.earlier.contains(&pod.uid));
        new.retain(|(pod, _)| !pod.node_name.is_empty());
        let replaces = |own: &Move, pod: &PodInfo| {
            owner_of(pod) == owner_of(&own.pod) && next_name(&own.pod).is_none_or(|name| name == pod.key.1)
        };
        let (mut awaited, mut unplaced) = (None, Vec::new());
        for own in moves {
            let found = new.iter().position(|(pod, _)| replaces(own, pod) && pod.node_name == own.to);
            match found.map(|at| new.swap_remove(at).1) {
                None => unplaced.push(own),
                Some(false) if own.awaits_ready => {
                    awaited = Some(format!("the replacement of pod {} is not ready", own.name()));
                }
                Some(_) if old.iter().any(|(pod, _)| pod.uid == own.pod.uid && !pod.finished) => {
                    awaited = Some(format!("pod {} has not terminated", own.name()));
                }
                Some(_) => {}
            }
        }
        for own in unplaced {
            if let Some((pod, _)) = new.iter().find(|(pod, _)| replaces(own, pod)) {
                return Err(lost(own, &format!("was not used: the replacement is on node {}", pod.node_name)));
            }
            // Those of one owner on one node are interchangeable.
            let is_alike = |other: &Move| other.to == own.to && owner_of(&other.pod) == owner_of(&own.pod);
            if !moves.iter().zip(&is_held).any(|(other, is_held)| *is_held && is_alike(other)) {
                return Err(lost(own, "has expired, was deleted, or has yielded to a higher priority"));
            }
            awaited = Some(format!("pod {} has no replacement", own.name()));
        }
        Ok(awaited)
    }

    async fn release(&self) {
        for own in &self.moves[..self.reserved] {
            if let Err(error) = self.client.delete(&reservation_path(own), None).await {
                tracing::debug!(%error, pod = own.name(), "a reservation is left to expire");
            }
        }
    }
}

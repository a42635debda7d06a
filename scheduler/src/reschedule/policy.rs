//! Runs each ReschedulePolicy at its interval, and at once when it has changed.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use jiff::Timestamp;
use quorate_env::Scope;
use quorate_env::contain::contain_async;
use quorate_reflector::client::{Client, text};
use quorate_reflector::events::Severity;
use serde_json::{Value, json};
use tokio::sync::Semaphore;

use super::{Progress, Request, Schedulers};
use crate::api::{self, POLICIES, Subject, key, next_condition};
use crate::mirror::Mirror;

/// Lines of a plan in the status.
const SHOWN: usize = 50;
/// Each run holds a reading of the cluster. Reservations keep concurrent ones apart.
const RUNS_AT_ONCE: usize = 4;

/// Ends only by being dropped. A policy that is changed or deleted stops where it is.
pub(crate) async fn run(client: Client, schedulers: Schedulers, scope: Scope) {
    let (wake, turn) = (Arc::default(), Arc::new(Semaphore::new(RUNS_AT_ONCE)));
    let policies = Mirror::start(&client, &scope, (POLICIES, None), |policy| Some(policy.clone()), &wake);
    let mut running: BTreeMap<(String, Option<i64>), Scope> = BTreeMap::new();
    loop {
        wake.notified().await;
        let Some(all) = policies.snapshot() else { continue };
        let mut earlier = std::mem::take(&mut running);
        for policy in all.into_values().filter(|policy| policy["spec"]["suspend"] != true) {
            let id = (text(&policy, "/metadata/uid").to_owned(), policy["metadata"]["generation"].as_i64());
            let part = earlier.remove(&id).unwrap_or_else(|| {
                let (part, policy) = (scope.child("policy"), Value::clone(&policy));
                part.spawn_until_cancelled("run", keep(client.clone(), policy, schedulers.clone(), Arc::clone(&turn)));
                part
            });
            running.insert(id, part);
        }
        for part in earlier.into_values() {
            part.cancel();
        }
    }
}

async fn keep(client: Client, mut policy: Value, schedulers: Schedulers, turn: Arc<Semaphore>) {
    let interval = Duration::from_secs(policy["spec"]["intervalSeconds"].as_u64().unwrap_or(600));
    loop {
        let is_current = policy["status"]["observedGeneration"] == policy["metadata"]["generation"];
        if let (true, Ok(last)) = (is_current, text(&policy, "/status/lastRunTime").parse::<Timestamp>()) {
            let passed = Duration::try_from(client.env().clock.wall().duration_since(last)).unwrap_or_default();
            client.env().clock.sleep(interval.saturating_sub(passed)).await;
        }
        let _turn = turn.acquire().await;
        let status = once(&client, &policy, &schedulers).await;
        if let Err(error) =
            Subject(POLICIES, &key(&policy), text(&policy, "/metadata/uid")).set_status(&client, &status).await
        {
            tracing::warn!(%error, policy = key(&policy).1, "cannot write the policy's status");
        }
        policy["status"] = status;
    }
}

/// Gives the status after the run.
async fn once(client: &Client, policy: &Value, schedulers: &Schedulers) -> Value {
    let (started, dry_run) = (client.now(), policy["spec"]["dryRun"] == true);
    let (mut lines, mut planned, mut moved) = (Vec::new(), 0, 0_usize);
    let mut note = |progress: Progress<'_>| match progress {
        Progress::Planned { plan, .. } => {
            (lines, planned) = (plan.to_string().lines().take(SHOWN).map(str::to_owned).collect(), plan.moves());
        }
        Progress::Moved { .. } => moved += 1,
        Progress::Cordoned(_) => {}
    };
    let outcome = match Request::from_json(&policy["spec"], schedulers.clone()) {
        Ok(request) => {
            let run = super::run(client.kube().clone(), &request, !dry_run, client.env().clone(), &mut note);
            contain_async("rescheduler", &key(policy), run).await.unwrap_or_else(|panic| Err(panic.into()))
        }
        Err(error) => Err(error),
    };
    let (is_complete, reason, message) = match outcome {
        Ok(plan) if !plan.is_complete() => (false, "GoalNotReached", plan.unmet.join("; ")),
        Ok(plan) if plan.moves() == 0 && !plan.blocking.is_empty() => {
            let budgets: Vec<String> =
                plan.blocking.keys().take(SHOWN).map(|(namespace, name)| format!("{namespace}/{name}")).collect();
            (false, "Blocked", format!("disruption budgets allow no eviction: {}", budgets.join(", ")))
        }
        Ok(_) => (true, if dry_run { "DryRun" } else { "Applied" }, String::new()),
        Err(error) => (false, error.reason(), error.to_string()),
    };
    if !is_complete && text(policy, "/status/conditions/0/message") != message {
        let event =
            Subject(POLICIES, &key(policy), text(policy, "/metadata/uid")).event(Severity::Warning, reason, &message);
        api::record(client, event).await;
    }
    json!({
        "observedGeneration": policy["metadata"]["generation"], "lastRunTime": started, "planned": planned, "moved": moved,
        "plan": lines, "conditions": [next_condition(policy, "Complete", is_complete, (reason, &message), &client.now())],
    })
}

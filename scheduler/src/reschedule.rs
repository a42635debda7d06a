//! Moves pods to where they fit better: plans with the scheduler's own filters, reserves each target, then evicts.
//!
//! Flow: [`Request`] → `cluster` (one reading) → `goals` on a `planner` (pure) → [`Plan`] → `apply`, wave by wave. A dry run is
//! [`run`] without its last step. `policy` calls it at an interval.

mod apply;
mod cluster;
mod goals;
mod history;
mod plan;
mod planner;
pub(crate) mod policy;
mod replacement;
mod request;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::time::Duration;

use futures::future::BoxFuture;
use quorate_env::Env;
use quorate_env::contain::Panic;
use quorate_reflector::client::{self, Client, escape};

use crate::api::{self, ApiError};
use cluster::Cluster;
pub use cluster::validate_pod_annotation;
pub use plan::Plan;
pub use request::{Request, Schedulers, validate_policy};

/// Plans that are made in one run, each without the controllers that the last one found unable to replace a pod.
const MAX_PLANS: usize = 8;

/// Why a run ended early. Moves that were complete by then stay.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("{0}")]
    Invalid(String),
    #[error("the cluster does not serve Reservations: run `quorate install rescheduler`")]
    NotInstalled,
    #[error("the plan is stale: {0}; plan again")]
    Stale(String),
    #[error("the plan has stopped: {0}")]
    ReservationLost(String),
    #[error("the plan has stopped: {0}")]
    Blocked(String),
    #[error("the plan has stopped: {0}")]
    TimedOut(String),
    #[error(transparent)]
    Api(#[from] ApiError),
    #[error(transparent)]
    Panicked(#[from] Panic),
}

impl From<client::Error> for Error {
    fn from(error: client::Error) -> Self {
        Self::Api(error.into())
    }
}

impl Error {
    /// For conditions and events.
    fn reason(&self) -> &'static str {
        match self {
            Self::Invalid(_) => "Invalid",
            Self::NotInstalled => "NotInstalled",
            Self::Stale(_) => "Stale",
            Self::ReservationLost(_) => "ReservationLost",
            Self::Blocked(_) => "Blocked",
            Self::TimedOut(_) => "TimedOut",
            Self::Api(_) => "RequestFailed",
            Self::Panicked(_) => Panic::REASON,
        }
    }
}

/// What a run reports as it goes.
#[derive(Debug)]
pub enum Progress<'a> {
    Cordoned(&'a str),
    Planned {
        plan: &'a Plan,
        reading: Duration,
        planning: Duration,
    },
    /// The pod, as `NAMESPACE/NAME`, has been replaced on the node.
    Moved {
        pod: &'a str,
        node: &'a str,
    },
}

/// Receives the progress of a run.
pub type Report<'a> = &'a mut (dyn FnMut(Progress<'_>) + Send);

/// Plans, and with `apply` carries the plan out. Without it nothing is written.
pub fn run<'a>(
    client: kube::Client,
    request: &'a Request,
    apply: bool,
    env: Env,
    report: Report<'a>,
) -> BoxFuture<'a, Result<Plan, Error>> {
    Box::pin(async move {
        let client = api::client(client, env);
        if apply {
            apply::check_installed(&client).await?;
            // The plan that counts is made after the cordon, so that no pod arrives that it does not know.
            if !request.goals.empty_nodes.is_empty() {
                let draft = make_plan(&client, request, &mut |_| {}).await?;
                let empties = |node: &&String| draft.waves.iter().flatten().any(|own| own.pod.node_name == **node);
                apply::cordon(&client, request.goals.empty_nodes.iter().filter(empties).collect(), report).await?;
            }
        }
        let plan = make_plan(&client, request, report).await?;
        if apply {
            apply::apply(&client, request, &plan, report).await?;
        }
        Ok(plan)
    })
}

async fn make_plan(client: &Client, request: &Request, report: Report<'_>) -> Result<Plan, Error> {
    let mut doubts = BTreeMap::new();
    for _ in 0..MAX_PLANS {
        let started = client.env().clock.now();
        let mut cluster = Cluster::read(client).await?;
        cluster.facts.doubts.extend(doubts.clone());
        let (read, own) = (client.env().clock.now(), request.clone());
        let mut plan = quorate_env::blocking(move || goals::plan(&mut cluster, &own)).await;
        let (planning, new) = (client.env().clock.now() - read, replacement::doubts(client, &plan).await?);
        if new.is_empty() {
            for name in &request.namespaces {
                if client.get(&format!("/api/v1/namespaces/{}", escape(name))).await?.is_none() {
                    plan.unmet.push(format!("namespace {name} does not exist"));
                }
            }
            report(Progress::Planned { plan: &plan, reading: read - started, planning });
            return Ok(plan);
        }
        doubts.extend(new);
    }
    let why = doubts.into_values().next().unwrap_or_default();
    Err(Error::Blocked(format!("too many controllers cannot replace their pods; of one pod, {why}")))
}

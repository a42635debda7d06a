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
mod request;
#[cfg(test)]
mod tests;

use std::time::Duration;

use futures::future::BoxFuture;
use quorate_env::Env;

use crate::tenancy::ApiError;
use crate::tenancy::rest::Rest;
use cluster::Cluster;
pub use plan::Plan;
pub use request::Request;

/// Why a run ended early. Moves that were complete by then stay.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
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
        }
    }
}

/// What a run reports as it goes.
#[derive(Debug)]
#[non_exhaustive]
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
        let rest = Rest::new(client, env);
        if apply {
            apply::prepare(&rest, request, report).await?;
        }
        let started = rest.env.clock.now();
        let mut cluster = Cluster::read(&rest).await?;
        let (read, own) = (rest.env.clock.now(), request.clone());
        let plan = quorate_env::blocking(move || goals::plan(&mut cluster, &own)).await;
        report(Progress::Planned { plan: &plan, reading: read - started, planning: rest.env.clock.now() - read });
        if apply {
            apply::apply(&rest, request, &plan, report).await?;
        }
        Ok(plan)
    })
}

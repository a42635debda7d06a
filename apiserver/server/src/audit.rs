//! Audit: who asked for what, and what came of it.
//!
//! The [`Policy`] gives a request its level; its `Trail` gathers what there is to tell and writes each stage as a line of
//! JSON into the bounded queue of every sink, whose task takes the lines to a file or a webhook.

mod event;
mod file;
mod policy;
mod queue;
mod response;
mod sink;
mod trail;

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use prometheus::{IntCounter, Registry};
use quorate_apiserver_outbound::{ConfigError, Outbound};
use quorate_apiserver_storage::metrics::{Maker, MetricsError};
use quorate_env::{Clock, Env, Scope};

pub(crate) use policy::Level;
pub use policy::{Policy, PolicyError};
use queue::Queue;
use sink::{Destination, Sink};
pub(crate) use trail::Trail;

#[derive(Clone, Debug)]
pub struct Config {
    pub policy: Policy,
    pub log: Option<(Log, Delivery)>,
    pub webhook: Option<(Webhook, Delivery)>,
}

/// A limit of 0 is none.
#[derive(Clone, Debug, Default)]
pub struct Log {
    /// `-` is standard output.
    pub path: PathBuf,
    /// A line of text for each event in place of JSON.
    pub legacy_format: bool,
    pub max_bytes: u64,
    pub max_backups: usize,
    pub max_age: Duration,
    pub compress: bool,
}

#[derive(Clone, Debug)]
pub struct Webhook {
    pub kubeconfig: PathBuf,
    pub initial_backoff: Duration,
}

/// How events get to a sink.
#[derive(Clone, Copy, Debug)]
pub struct Delivery {
    pub mode: Mode,
    /// Events that may wait; further ones are lost, and counted.
    pub buffer: usize,
    pub batch: usize,
    /// How long an event waits for others to fill its batch.
    pub wait: Duration,
    pub throttle: Option<Throttle>,
    pub truncate: Option<Truncate>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mode {
    Batch,
    /// A request waits for its events, within a budget.
    Blocking,
    /// It also fails unless the event of its arrival was delivered.
    BlockingStrict,
}

#[derive(Clone, Copy, Debug)]
pub struct Throttle {
    /// Between batches, on average.
    pub pause: Duration,
    pub burst: u32,
}

#[derive(Clone, Copy, Debug)]
pub struct Truncate {
    pub event_bytes: usize,
    pub batch_bytes: usize,
}

#[derive(Debug, thiserror::Error)]
pub enum StartError {
    #[error("opening the audit log {}", .0.display())]
    Log(PathBuf, #[source] std::io::Error),
    #[error("reading the configuration of the audit webhook")]
    Webhook(#[from] ConfigError),
    #[error(transparent)]
    Metrics(#[from] MetricsError),
}

#[derive(Debug)]
pub(crate) struct Auditor {
    policy: Policy,
    queues: Vec<Arc<Queue>>,
    clock: Clock,
    events: IntCounter,
    rejected: IntCounter,
    levels: [IntCounter; Level::ALL.len()],
}

impl Auditor {
    pub(crate) fn start(
        config: &Config,
        outbound: &Outbound,
        env: &Env,
        scope: &Scope,
        registry: &Registry,
    ) -> Result<Arc<Self>, StartError> {
        let mut destinations = Vec::new();
        if let Some((log, delivery)) = &config.log {
            let file = file::Rotating::open(log.clone()).map_err(|error| StartError::Log(log.path.clone(), error))?;
            destinations.push(("log", Destination::File(Arc::new(file.into())), *delivery));
        }
        if let Some((webhook, delivery)) = &config.webhook {
            // The last events are posted after the server has ended.
            let (outbound, guard) = outbound.outliving();
            let (client, backoff) = (outbound.kubeconfig(&webhook.kubeconfig)?, webhook.initial_backoff);
            destinations.push(("webhook", Destination::Webhook { client, backoff, _connections: guard }, *delivery));
        }
        let make = Maker { registry, prefix: "apiserver_audit_" };
        let lost = make.counters("error_total", "Events that were lost.", &["plugin"])?;
        let levels = make.counters("level_total", "Requests by the level that the policy gave them.", &["level"])?;
        let start = |(name, destination, delivery): (&'static str, Destination, Delivery)| {
            let queue = Arc::new(Queue::new(name, delivery, lost.with_label_values(&[name])));
            let sink = Sink { queue: Arc::clone(&queue), destination, env: env.clone(), ending: scope.token() };
            scope.spawn("audit", sink.run());
            queue
        };
        Ok(Arc::new(Self {
            policy: config.policy.clone(),
            clock: env.clock.clone(),
            events: make.counter("event_total", "Events that were made.")?,
            rejected: make.counter("requests_rejected_total", "Requests refused because they could not be audited.")?,
            levels: Level::ALL.map(|level| levels.with_label_values(&[level.as_str()])),
            queues: destinations.into_iter().map(start).collect(),
        }))
    }
}

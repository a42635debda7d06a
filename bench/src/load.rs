//! Closed-loop load: each client sends its next request when it has the answer to the last.

use std::time::{Duration, Instant};

use anyhow::{Context, Result, anyhow};
use tokio::task::JoinSet;

use crate::connection::{Call, Client, Pool};
use crate::latency::Latencies;

/// A client that is refused this often has nothing more to show.
pub(crate) const MAX_ERRORS_PER_CLIENT: usize = 100;
/// Requests made ready before the clock runs, at most (about a kilobyte each).
pub(crate) const MAX_PREPARED: usize = 400_000;

/// Where a client takes its next request from; `None` ends it.
pub type Source = Box<dyn FnMut() -> Option<Call> + Send>;

/// What came of a run.
#[derive(Debug, Default)]
pub struct Outcome {
    pub latencies: Latencies,
    pub errors: usize,
    /// What the first failure said.
    pub first_error: Option<String>,
    pub elapsed: Duration,
}

impl Outcome {
    /// Successful requests each second.
    pub fn rate(&self) -> f64 {
        count(self.latencies.count()) / self.elapsed.as_secs_f64()
    }
}

#[expect(clippy::cast_precision_loss, reason = "counts of a run are far below 2^52")]
pub fn count(number: usize) -> f64 {
    number as f64
}

/// One client in a closed loop.
pub trait Caller: Send + 'static {
    /// Send the next request and read the whole answer; returns how long that took, or `None` to end.
    fn call(&mut self) -> impl Future<Output = Option<Result<Duration>>> + Send;
}

/// A client of an API server.
struct Requester {
    client: Client,
    source: Source,
}

impl Caller for Requester {
    async fn call(&mut self) -> Option<Result<Duration>> {
        let answer = self.client.send((self.source)()?).await;
        Some(answer.and_then(|answer| {
            if answer.status.is_success() {
                Ok(answer.elapsed)
            } else {
                Err(anyhow!("{}: {}", answer.status, answer.text()))
            }
        }))
    }
}

/// Drives one client for each of `sources` until `duration` is over or the sources are dry.
pub async fn drive(pool: &Pool, sources: Vec<Source>, duration: Duration) -> Result<Outcome> {
    let requester = |(number, source)| Requester { client: pool.client(number), source };
    drive_all(sources.into_iter().enumerate().map(requester), duration).await
}

/// Drives all callers at once until `duration` is over or they end.
#[expect(clippy::disallowed_methods, reason = "it measures real time")]
pub(crate) async fn drive_all(callers: impl IntoIterator<Item: Caller>, duration: Duration) -> Result<Outcome> {
    let started = Instant::now();
    let mut clients = JoinSet::new();
    for caller in callers {
        clients.spawn(run(caller, started, duration));
    }
    let mut outcome = Outcome::default();
    while let Some(one) = clients.join_next().await {
        let one = one.context("a client ended early")?;
        outcome.latencies.absorb(one.latencies);
        outcome.errors += one.errors;
        outcome.first_error = outcome.first_error.or(one.first_error);
    }
    outcome.elapsed = started.elapsed();
    Ok(outcome)
}

async fn run(mut caller: impl Caller, started: Instant, duration: Duration) -> Outcome {
    let mut outcome = Outcome::default();
    while started.elapsed() < duration && outcome.errors < MAX_ERRORS_PER_CLIENT {
        match caller.call().await {
            None => break,
            Some(Ok(elapsed)) => outcome.latencies.record(elapsed),
            Some(Err(error)) => {
                outcome.errors += 1;
                outcome.first_error.get_or_insert_with(|| format!("{error:#}"));
            }
        }
    }
    outcome
}

//! Carries out a plan. A step that fails stops only those that need it, and a second run does what is left.
//!
//! The steps are tried in passes. One that meets an `obstacle`, such as a webhook whose pods the same undo brings back, is
//! left for the next pass, together with those that `order` puts behind it.

mod obstacle;
mod order;
mod service;
mod volume;
mod write;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use futures::{StreamExt, stream};
use quorate_reflector::client::{Client, Error, Request};
use serde_json::Value;
use tokio::time::Instant;

use super::facts::PARALLEL;
use super::object::{Rank, Wanted, owners};
use super::plan::{Action, Plan, Step};
use super::stash::{Stash, batch_len};
use obstacle::Obstacle;
use order::{Order, Turn};
use write::Written;

const MANAGER: &str = "quorate-restore";
/// For a webhook in the namespace that is being restored. Its pods may have to pull their images.
const OWN_WEBHOOK_WAIT: Duration = Duration::from_mins(5);
/// For an obstacle that this undo does nothing to remove.
const OTHER_WAIT: Duration = Duration::from_secs(30);
const PAUSE: Duration = Duration::from_secs(1);

#[derive(Debug, Default)]
pub struct Outcome {
    pub restored: usize,
    pub notes: Vec<String>,
    pub failures: Vec<String>,
}

/// Receives a line whenever the undo begins to wait for something.
pub type Progress<'a> = &'a (dyn Fn(&str) + Sync);

pub fn run<'a>(client: &'a Client, plan: Plan, progress: Progress<'a>) -> BoxFuture<'a, Outcome> {
    Box::pin(async move {
        let Plan { steps, uids, stash, options, .. } = plan;
        let mut run = Run {
            client,
            progress,
            stash,
            uids,
            services: steps.iter().filter(|step| step.wanted.is_service()).map(|step| step.wanted.clone()).collect(),
            reverts_limits: steps.iter().any(|it| it.stage.0 == Rank::Limits && matches!(it.action, Action::Update(_))),
            order: Order::new(options.allow_missing_policies),
            obstacles: BTreeSet::new(),
            deadline: client.env().clock.now(),
            is_last_pass: false,
            outcome: Outcome::default(),
        };

        if let Err(error) = run.all(steps).await {
            run.outcome.failures.push(format!("{error:#}"));
        }
        run.outcome
    })
}

/// A step with outlines, and what an earlier attempt at it has written.
struct Task {
    step: Step,
    written: Option<Value>,
}

struct Run<'a> {
    client: &'a Client,
    progress: Progress<'a>,
    stash: Arc<Stash>,
    uids: BTreeMap<String, String>,
    services: Vec<Wanted>,
    /// Today's quotas and limits may refuse what comes before their update, so such a step gets a second attempt.
    reverts_limits: bool,
    order: Order,
    /// The names of those that were met.
    obstacles: BTreeSet<String>,
    deadline: Instant,
    /// No step waits any more.
    is_last_pass: bool,
    outcome: Outcome,
}

impl Run<'_> {
    async fn all(&mut self, steps: Vec<Step>) -> anyhow::Result<()> {
        for held in steps.iter().filter(|step| step.action == Action::Hold && step.wanted.restricts_pods()) {
            self.order.miss(&self.stash.whole_wanted(&held.wanted)?);
        }
        let has_work =
            |step: &Step| step.writes() || (step.action == Action::Keep && !owners(&step.wanted.object).is_empty());
        let mut writes: VecDeque<Task> =
            steps.into_iter().filter(has_work).map(|step| Task { step, written: None }).collect();

        let mut links = VecDeque::new();
        while !writes.is_empty() {
            writes = self.write_pass(writes, &mut links).await?;
            self.reverts_limits = false;
            self.pause(&writes).await;
        }
        while !links.is_empty() {
            links = self.link_pass(links).await?;
            self.pause(&links).await;
        }
        Ok(())
    }

    async fn pause(&mut self, waiting: &VecDeque<Task>) {
        let clock = &self.client.env().clock;
        if !waiting.is_empty() {
            clock.sleep(PAUSE).await;
            self.is_last_pass = !self.obstacles.is_empty() && clock.now() >= self.deadline;
        }
    }

    /// Takes the next tasks of one stage, each with its whole step.
    fn next_batch(&self, tasks: &mut VecDeque<Task>) -> anyhow::Result<Vec<(Task, Step)>> {
        let stage = tasks.front().map(|task| task.step.stage);
        let same_stage = tasks.iter().take_while(|task| Some(task.step.stage) == stage);
        let count = batch_len(same_stage.map(|task| &task.step.wanted.object));

        tasks.drain(..count).map(|task| task.step.whole(&self.stash).map(|whole| (task, whole))).collect()
    }

    /// Returns the tasks that wait.
    async fn write_pass(
        &mut self,
        mut tasks: VecDeque<Task>,
        links: &mut VecDeque<Task>,
    ) -> anyhow::Result<VecDeque<Task>> {
        let mut waiting = VecDeque::new();
        self.order.begin_pass();

        while !tasks.is_empty() {
            let mut batch = self.next_batch(&mut tasks)?;
            let attempts = batch.iter_mut().map(|(task, step)| attempt(self.client, self.order.turn(step), step, task));
            let attempts: Vec<_> = attempts.collect();
            let results: Vec<_> = stream::iter(attempts).buffered(PARALLEL).collect().await;

            for ((task, step), result) in batch.into_iter().zip(results) {
                match result {
                    Ok(Some(Written { uid, to_link, note })) => {
                        self.outcome.notes.extend(note.map(|note| format!("{}: {note}", step.wanted)));
                        self.outcome.restored += usize::from(step.writes());
                        self.uids.insert(step.wanted.uid().to_owned(), uid);
                        links.extend(to_link.map(|object| Task { step: task.step, written: Some(object) }));
                    }
                    Err(error) if !self.waits(&step, &error)? => {
                        self.fail(&step, &error);
                        // A namespace of that name may exist by now, and be another tenant's.
                        if step.creates_namespace() {
                            return Ok(VecDeque::new());
                        }
                    }
                    Ok(None) | Err(_) => {
                        self.order.postpone(&step);
                        waiting.push_back(task);
                    }
                }
            }
        }
        Ok(waiting)
    }

    async fn link_pass(&mut self, mut tasks: VecDeque<Task>) -> anyhow::Result<VecDeque<Task>> {
        let mut waiting = VecDeque::new();

        while !tasks.is_empty() {
            let batch = self.next_batch(&mut tasks)?;
            let links = batch.iter().map(|(task, step)| {
                write::link(self.client, step, task.written.as_ref().unwrap_or(&step.body), &self.uids)
            });
            let links: Vec<_> = links.collect();
            let results: Vec<_> = stream::iter(links).buffered(PARALLEL).collect().await;

            for ((task, step), result) in batch.into_iter().zip(results) {
                match result {
                    Ok(()) => {}
                    Err(error) if self.waits(&step, &error)? => waiting.push_back(task),
                    Err(error) => self.fail(&step, &error),
                }
            }
        }
        Ok(waiting)
    }

    /// Whether the step gets another attempt. Each new obstacle extends the deadline.
    fn waits(&mut self, step: &Step, error: &Error) -> anyhow::Result<bool> {
        let Some(Obstacle { name, service }) = Obstacle::of(error) else {
            return Ok(self.reverts_limits && step.stage.0 < Rank::Limits && error.code() == Some(403));
        };
        if !self.obstacles.insert(name.clone()) {
            return Ok(!self.is_last_pass);
        }

        let is_it =
            |own: &&Wanted| service.as_ref().is_some_and(|it| (&*it.0, &*it.1) == (own.name(), own.namespace()));
        let own = self.services.iter().find(is_it);
        if let Some(own) = own {
            self.order.await_service(&self.stash.whole_wanted(own)?);
        }

        let wait = if own.is_some() { OWN_WEBHOOK_WAIT } else { OTHER_WAIT };
        self.deadline = self.deadline.max(self.client.env().clock.now() + wait);
        (self.progress)(&format!("{} waits up to {} s for the {name}", step.wanted, wait.as_secs()));
        Ok(true)
    }

    fn fail(&mut self, step: &Step, error: &Error) {
        self.outcome.failures.push(format!("{}: {}", step.wanted, describe(error)));
        self.order.fail(step);
    }
}

/// None if it is not the step's turn yet.
async fn attempt(client: &Client, turn: Turn, step: &Step, task: &mut Task) -> Result<Option<Written>, Error> {
    match turn {
        Turn::Now => write::write(client, step, &mut task.written).await.map(Some),
        Turn::Later => Ok(None),
        Turn::Never(why) => Err(conflict(why)),
    }
}

fn conflict(message: impl Into<String>) -> Error {
    Error::status(409, message)
}

fn describe(error: &Error) -> String {
    match error.code() {
        Some(404) => format!("{}; if its CustomResourceDefinition was deleted, restore that first", error.message()),
        Some(_) => error.message().to_owned(),
        None => error.to_string(),
    }
}

async fn send(client: &Client, request: Request) -> Result<Value, Error> {
    client.attempt(&request.query("fieldManager", MANAGER)).await
}

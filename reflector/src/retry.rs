//! Runs the list-and-watch protocol for ever, and waits after each failure.

use std::time::Duration;

use bytes::Bytes;
use quorate_env::clock::Instant;
use quorate_env::{Env, Random};

use crate::client::{Error, typed};
use crate::health::Health;
use crate::item::{Event, Failure, Stage};
use crate::raw::{Source, State, Step};

/// An attempt that outlasts the deadline of a remote request has worked, and resets the back-off.
const STABLE_AFTER: Duration = Duration::from_secs(18);
/// A watch that stays open for this long has recovered, even if nothing changes.
const RECOVERED_AFTER: Duration = Duration::from_secs(5);

/// A watch that ends this soon after the one before it, without an event, has failed.
const FUTILE_WITHIN: Duration = Duration::from_secs(1);

/// The delays between attempts. The server's Retry-After is added to them.
#[derive(Clone, Copy, Debug)]
pub struct Retry {
    /// The delay doubles from this with each failure in a row.
    pub initial: Duration,
    pub max: Duration,
    /// Takes the place of `max` after a failed list.
    pub list_max: Duration,
    /// Up to this fraction of a delay is added at random.
    pub jitter: f64,
    /// A fixed delay after a 403 or 404.
    pub refused: Option<Duration>,
}

impl Retry {
    pub(crate) const DEFAULT: Self = Self::between(Duration::from_millis(100), Duration::from_secs(5));

    pub const fn between(initial: Duration, max: Duration) -> Self {
        Self { initial, max, list_max: max, jitter: 0.1, refused: None }
    }

    pub const fn every(delay: Duration) -> Self {
        Self { jitter: 0.0, ..Self::between(delay, delay) }
    }

    fn delay(&self, earlier_attempts: u32, failure: Option<&Failure>, random: &Random) -> Duration {
        if let Some(delay) = self.refused.filter(|_| failure.is_some_and(Failure::is_refusal)) {
            return delay;
        }

        let is_list = failure.is_some_and(|failure| failure.stage == Stage::List);
        let max = if is_list { self.list_max } else { self.max };
        random.jitter(self.initial.saturating_mul(2_u32.saturating_pow(earlier_attempts)).min(max), self.jitter)
    }
}

/// A running watch. It is not generic, so that all kinds share one copy of its code.
pub(crate) struct Retrying {
    pub(crate) source: Source,
    pub(crate) retry: Retry,
    pub(crate) relist_if: fn(&Failure) -> bool,
    pub(crate) health: Health,
    state: State,
    /// Since the back-off was last reset.
    attempts: u32,
    attempt_started: Instant,
    /// It has got 410 Gone since the last event of a watch.
    has_expired: bool,
    /// When the server last ended the watch, unless an event has come since.
    last_end: Option<Instant>,
    /// To wait before the next step, so that the consumer learns of a failure first.
    delay: Option<Duration>,
    env: Env,
}

impl Retrying {
    pub(crate) fn new(source: Source, env: &Env) -> Self {
        Self {
            health: Health::new(&source.request.url_path),
            source,
            retry: Retry::DEFAULT,
            relist_if: |_| false,
            state: State::Start,
            attempts: 0,
            attempt_started: env.clock.now(),
            has_expired: false,
            last_end: None,
            delay: None,
            env: env.clone(),
        }
    }

    pub(crate) async fn next(&mut self) -> Result<Event<Bytes>, Failure> {
        loop {
            if let Some(delay) = self.delay.take() {
                self.env.clock.sleep(delay).await;
                self.attempt_started = self.env.clock.now();
            }

            match self.step().await {
                Step::Event(event) => {
                    self.note_progress(&event);
                    self.last_end = None;
                    return Ok(event);
                }
                Step::Ended => self.ended(),
                Step::Advanced => {}
                Step::Failed(failure) => return Err(self.fail(failure).await),
            }
        }
    }

    fn note_progress(&mut self, event: &Event<Bytes>) {
        // A remote server that lists but refuses to watch must not be listed ten times a second.
        if self.source.is_remote() {
            return;
        }

        match event {
            Event::Init => {}
            // An overloaded server's lists expire before their watches start. If a list reset the back-off, by its
            // success or by its duration, the clients would keep that server overloaded.
            Event::InitApply(_) | Event::InitDone if self.has_expired => self.attempt_started = self.env.clock.now(),
            Event::InitApply(_) | Event::InitDone => self.attempts = 0,
            Event::Apply(_) | Event::Delete(_) => (self.attempts, self.has_expired) = (0, false),
        }
    }

    /// A server or proxy that ends every watch at once would otherwise be asked without a pause, and leave a stale cache unnoticed.
    fn ended(&mut self) {
        let now = self.env.clock.now();
        let previous = self.last_end.replace(now);
        let is_futile = previous.is_some_and(|end| now - end.max(self.attempt_started) < FUTILE_WITHIN);

        if is_futile {
            let error = Error::NoAnswer("the server ends the watch at once".to_owned());
            self.health.fail(&Failure { stage: Stage::Read, error }, now);
        }
        if is_futile || self.source.is_remote() {
            self.delay = Some(self.back_off(None));
        }
    }

    /// Only an open watch shows recovery: a server may list and still refuse every watch.
    async fn step(&mut self) -> Step {
        let may_recover = self.health.is_failing() && matches!(self.state, State::Watching(..));
        let mut pending = std::pin::pin!(self.source.step(std::mem::take(&mut self.state)));

        let (step, state) = if may_recover {
            let early = self.env.clock.timeout(RECOVERED_AFTER, pending.as_mut()).await;
            if !matches!(early, Ok((Step::Failed(_) | Step::Ended, _))) {
                self.health.recover(self.env.clock.now());
            }
            match early {
                Ok(outcome) => outcome,
                Err(_still_open) => pending.await,
            }
        } else {
            pending.await
        };

        self.state = state;
        step
    }

    /// Fails the attempt because of the event that it has just delivered, and lists again.
    pub(crate) async fn reject(&mut self, stage: Stage, cause: &serde_json::Error) -> Failure {
        self.state = State::Start;
        let error = self.source.invalid(cause);
        self.fail(Failure { stage, error }).await
    }

    /// Reports the failure, and schedules the next attempt.
    async fn fail(&mut self, failure: Failure) -> Failure {
        self.health.fail(&failure, self.env.clock.now());
        self.has_expired |= failure.is_expired();
        if (self.relist_if)(&failure) {
            self.state = State::Start;
        }

        // After a 5xx a local client reaches another member, so only a remote one heeds its Retry-After.
        let mut retry_after = Duration::ZERO;
        if self.source.is_remote() {
            failure.error.clone().wait(&self.env).await;
        } else if let Error::Status(status) = &failure.error {
            retry_after = typed::throttled_for(status).unwrap_or_default();
        }

        self.delay = Some(retry_after + self.back_off(Some(&failure)));
        failure
    }

    fn back_off(&mut self, failure: Option<&Failure>) -> Duration {
        if self.env.clock.now() - self.attempt_started > STABLE_AFTER {
            self.attempts = 0;
        }

        let delay = self.retry.delay(self.attempts, failure, &self.env.random);
        self.attempts = self.attempts.saturating_add(1);
        delay
    }
}

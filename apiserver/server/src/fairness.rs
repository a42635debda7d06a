//! API priority and fairness (KEP-1040): who is served first when more is asked than can be served.
//!
//! [`rules`] turn the FlowSchemas and PriorityLevelConfigurations into a level and a flow for each request; [`cost`] knows
//! what requests like it took; the pure [`dispatcher`] seats, queues or sheds it; the [`throttle`] seats fewer while
//! the processors are overloaded. This file is the shell around them.
//! What differs from upstream's algorithm, and why: `docs/decisions/0011-fairness.md`.

mod cost;
mod dispatcher;
mod dump;
mod events;
mod metrics;
mod rules;
mod schema;
mod throttle;
mod turnstile;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use http::header::{CONTENT_LENGTH, RETRY_AFTER};
use http::{HeaderValue, Response, StatusCode};
use parking_lot::Mutex;
use quorate_api::resource::Verb;
use quorate_api::status::Status;
use quorate_apiserver_outbound::body::Body;
use quorate_apiserver_registry::flow_control::defaults::ADMINISTRATORS;
use quorate_apiserver_storage::metrics::MetricsError;
use quorate_apiserver_storage::reflector::Source;
use quorate_env::Clock;
use quorate_env::clock::Instant;
use tokio::sync::oneshot;

use crate::request::Head;
use crate::respond;
use crate::wake::when_woken;
use cost::{Costs, Likeness, Stopwatch};
use dispatcher::{Dispatcher, Request, Shed, Ticket, Verdict};
use dump::Listed;
pub(crate) use rules::Class;
use rules::{Objects, Rules};
use throttle::Throttle;
pub(crate) use turnstile::Turnstile;

/// Upstream's `--max-requests-inflight` and `--max-mutating-requests-inflight` together.
pub(crate) const DEFAULT_SEATS: u32 = 600;
/// A request may spend this part of its deadline in a queue, as upstream.
const QUEUED_PART: u32 = 4;
/// The longest wait of a client that does not send `timeout=`. Nodes give up after 5 s, and a 429 must reach them first.
const QUEUED_MAX: Duration = Duration::from_secs(3);
const MAX_RETRY_AFTER_SECONDS: u64 = 32;
/// For each connection. A node's own backlog is short, but thousands that return after a second would keep the member busy
/// with refusing them.
const NODE_RETRY_MILLISECONDS_EACH: u64 = 1;

#[derive(Debug)]
pub struct Fairness {
    objects: Arc<Objects>,
    seating: Mutex<Seating>,
    throttle: Mutex<Throttle>,
    events: Mutex<events::Allowance>,
    turnstile: Turnstile,
    costs: Costs,
    clock: Clock,
}

#[derive(Debug, Default)]
struct Seating {
    /// Those whose limits the dispatcher has.
    rules: Arc<Rules>,
    dispatcher: Dispatcher,
    waiting: BTreeMap<u64, oneshot::Sender<Result<(), Shed>>>,
    /// Those that the dispatcher has.
    listed: BTreeMap<u64, Listed>,
}

impl Seating {
    fn tell(&mut self, verdicts: impl IntoIterator<Item = Verdict>, clock: &Clock) {
        for Verdict { id, outcome } in verdicts {
            if let Some(listed) = self.listed.get_mut(&id) {
                listed.started = outcome.ok().map(|()| clock.wall());
            }
            if let Some(waiter) = self.waiting.remove(&id) {
                // One that has just given up returns its seat when its `Seat` is dropped.
                waiter.send(outcome).unwrap_or_default();
            }
        }
    }
}

impl Fairness {
    pub(crate) fn start(source: Source<'_>, seats: u32, registry: &prometheus::Registry) -> Result<Self, MetricsError> {
        let objects = Objects::follow(source, seats, metrics::Families::register(registry)?);
        let (seating, throttle, events, turnstile, costs) = Default::default();
        Ok(Self { objects, seating, throttle, events, turnstile, costs, clock: source.env.clock.clone() })
    }

    /// Resolves when a schema or a level has changed since it last did. For one caller.
    pub async fn changed(&self) {
        self.objects.changed.notified().await;
    }

    pub(crate) fn turnstile(&self) -> &Turnstile {
        &self.turnstile
    }

    /// Refuses the write of an Event if its node has written very many, or if the member is busy and has had very many.
    pub(crate) fn admit_event(&self, head: &Head<'_>) -> Result<(), Status> {
        const MESSAGE: &str = "the member is busy, and sheds Events first; send fewer of them, or try again later";
        let info = head.info;
        let is_event = info.resource == "events" && matches!(info.group.as_str(), "" | "events.k8s.io");
        let is_write = matches!(info.action.verb(), Some(Verb::Create | Verb::Patch | Verb::Update));
        if !is_event || !is_write {
            return Ok(());
        }

        let (mut allowance, now) = (self.events.lock(), self.clock.now());
        if let Some(node) = head.identity.node_name().filter(|node| !allowance.admits_from_node(node, now)) {
            let message = format!("node {node:?} has written too many Events; send fewer of them, or try again later");
            return Err(Status::too_many_requests(message, events::RETRY_AFTER_SECONDS));
        }
        if allowance.admits(now) {
            return Ok(());
        }
        Err(Status::too_many_requests(MESSAGE, events::RETRY_AFTER_SECONDS))
    }

    pub(crate) fn classify(&self, head: &Head<'_>) -> Classified {
        let rules = self.objects.rules();
        Classified { class: rules.classify(&head.attributes()), rules }
    }

    /// Waits for the request's turn. `connections` counts those that are open on this member.
    pub(crate) async fn enter(
        self: &Arc<Self>,
        head: &Head<'_>,
        Classified { class, rules }: Classified,
        connections: &AtomicU64,
        deadline: Duration,
    ) -> Result<Seat, TooMany> {
        if class.turns.is_some() {
            self.sample_run_queue().await;
        }
        let flow = class.flow(head.identity, &head.info.namespace);
        let likeness = Likeness::of(flow, head);
        let announced = head.parts.headers.get(CONTENT_LENGTH).and_then(|length| length.to_str().ok()?.parse().ok());
        let mut seat = Seat {
            fairness: Arc::clone(self),
            class,
            ticket: None,
            likeness,
            expected: self.costs.expected(likeness, announced.unwrap_or(0)),
            scans: matches!(head.info.action.verb(), Some(Verb::List | Verb::Watch | Verb::DeleteCollection)),
            busy: Duration::ZERO,
            waited: Duration::ZERO,
            since: self.clock.now(),
            stage: Stage::Queued,
        };
        seat.class.metrics.queued.inc();
        let request = Request { flow, cost: seat.expected, is_own: head.is_fenced };
        let outcome = match self.arrive(&rules, &mut seat, request, head) {
            Arrival::Decided(outcome) => outcome,
            Arrival::Queued(verdict) => {
                match self.clock.timeout(longest_wait(head, &seat.class, deadline), verdict).await {
                    Ok(Ok(outcome)) => outcome,
                    Ok(Err(_)) | Err(_) => Err(Shed::TimeOut),
                }
            }
        };
        seat.leave_queue(outcome);
        match outcome {
            Ok(()) => Ok(seat),
            Err(_shed) => {
                let backlog = self.seating.lock().dispatcher.backlog(&seat.class.level, flow);
                let nodes = head.identity.node_name().map_or(0, |_| connections.load(Ordering::Relaxed));
                Err(TooMany { backlog: backlog.max(Duration::from_millis(nodes * NODE_RETRY_MILLISECONDS_EACH)) })
            }
        }
    }

    /// Now and then, measures how long a task waits for a thread, and adjusts the throttle.
    async fn sample_run_queue(&self) {
        let start = self.clock.now();
        if !self.throttle.lock().begin_sample(start) {
            return;
        }
        // A request that moves to a task of its own is polled again at once.
        when_woken(tokio::task::yield_now()).await;
        // When refusals fall behind, they get processor time from the requests that are served.
        let delay = (self.clock.now() - start).max(self.turnstile.take_longest_wait());
        self.events.lock().note_delay(delay, start);
        let mut seating = self.seating.lock();
        let limit = self.throttle.lock().record(delay, seating.dispatcher.busiest());
        let verdicts = seating.dispatcher.throttle(limit);
        seating.tell(verdicts, &self.clock);
    }

    fn arrive(&self, rules: &Arc<Rules>, seat: &mut Seat, request: Request, head: &Head<'_>) -> Arrival {
        if seat.class.turns.is_none() {
            return Arrival::Decided(Ok(()));
        }
        let listed = Listed::of(head, &seat.class, self.clock.wall());
        let mut seating = self.seating.lock();
        if !Arc::ptr_eq(&seating.rules, rules) {
            seating.rules = Arc::clone(rules);
            seating.dispatcher.configure(&rules.limits, rules.pool);
        }
        let (ticket, verdicts) = seating.dispatcher.arrive(&seat.class.level, request);
        seat.ticket = Some(ticket);
        seating.listed.insert(ticket.id, listed);
        let own = verdicts.iter().find(|verdict| verdict.id == ticket.id).map(|verdict| verdict.outcome);
        seating.tell(verdicts, &self.clock);
        own.map_or_else(
            || {
                let (waiter, verdict) = oneshot::channel();
                seating.waiting.insert(ticket.id, waiter);
                Arrival::Queued(verdict)
            },
            Arrival::Decided,
        )
    }
}

fn longest_wait(head: &Head<'_>, class: &Class, deadline: Duration) -> Duration {
    let waits_for_deadline = head.query.has("timeout") || head.is_fenced || &*class.level == ADMINISTRATORS;
    if waits_for_deadline { deadline / QUEUED_PART } else { QUEUED_MAX.min(deadline / QUEUED_PART) }
}

/// A request's class, with the rules that gave it.
pub(crate) struct Classified {
    pub(crate) class: Arc<Class>,
    rules: Arc<Rules>,
}

enum Arrival {
    Decided(Result<(), Shed>),
    Queued(oneshot::Receiver<Result<(), Shed>>),
}

/// A request was shed.
#[derive(Debug)]
pub(crate) struct TooMany {
    /// What the requests that its flow has queued are expected to cost, or those of all nodes.
    backlog: Duration,
}

impl TooMany {
    /// Plain text, as upstream's.
    pub(crate) fn response(&self) -> Response<Body> {
        let mut response = respond::text(StatusCode::TOO_MANY_REQUESTS, "Too many requests, please try again later.\n");
        let seconds = self.backlog.as_secs().clamp(1, MAX_RETRY_AFTER_SECONDS);
        response.headers_mut().insert(RETRY_AFTER, HeaderValue::from(seconds));
        response
    }
}

#[derive(Clone, Copy, Debug)]
enum Stage {
    Queued,
    Executing,
    Shed,
}

/// A request's place in a queue, then its seats. Dropping it frees them and records what the request cost.
#[derive(Debug)]
pub(crate) struct Seat {
    fairness: Arc<Fairness>,
    class: Arc<Class>,
    /// None in the exempt level.
    ticket: Option<Ticket>,
    likeness: Likeness,
    expected: Duration,
    /// Most of the work is done by the store's threads or while the answer is sent, where `busy` does not see it.
    scans: bool,
    busy: Duration,
    /// For turns. It is no cost: else a heavy request would make those like it heavier.
    waited: Duration,
    since: Instant,
    stage: Stage,
}

/// Among a request's extensions: lets it give up its seats when it only waits for a batch, which has a bound of its own.
#[derive(Clone, Debug, Default)]
pub(crate) struct Unseat(Arc<AtomicBool>);

impl Unseat {
    /// Takes effect when the request next waits.
    pub(crate) fn now(&self) {
        self.0.store(true, Ordering::Relaxed);
    }

    pub(crate) fn is_due(&self) -> bool {
        self.0.load(Ordering::Relaxed)
    }
}

/// Keeps the seats of a watch until its last clone is gone: one is in the response's extensions, one with the initial events.
#[derive(Clone, Debug, Default)]
pub(crate) struct Starting(Arc<Mutex<Option<Seat>>>);

impl Starting {
    pub(crate) fn keep(self, seat: Seat) {
        *self.0.lock() = Some(seat);
    }
}

impl Seat {
    fn leave_queue(&mut self, outcome: Result<(), Shed>) {
        let now = self.fairness.clock.now();
        self.class.metrics.left_queue(outcome, now - self.since, cost::seats(self.expected));
        self.since = now;
        self.stage = if outcome.is_ok() { Stage::Executing } else { Stage::Shed };
    }

    /// Runs the request's work and measures it. Heavy requests of a level take turns on the processors, so that light ones
    /// never find every worker thread behind a row of them.
    pub(crate) async fn run<F: Future + Unpin>(&mut self, mut work: F) -> F::Output {
        let turns = self.class.turns.as_ref().filter(|_| self.expected >= cost::HEAVY);
        loop {
            let mut turn = None;
            if let Some(turns) = turns {
                let asked = self.fairness.clock.now();
                turn = turns.acquire().await.ok();
                // The runtime looks at its sockets before it comes back to a task that has yielded.
                tokio::task::yield_now().await;
                self.waited += self.fairness.clock.now() - asked;
            }
            let stopwatch = Stopwatch::start(&self.fairness.clock);
            let polled = futures::poll!(&mut work);
            self.busy += stopwatch.busy(&self.fairness.clock);
            drop(turn);
            match polled {
                std::task::Poll::Ready(output) => return output,
                std::task::Poll::Pending => futures::pending!(),
            }
        }
    }
}

impl Drop for Seat {
    fn drop(&mut self) {
        match self.stage {
            Stage::Queued => self.leave_queue(Err(Shed::Cancelled)),
            Stage::Executing => {
                let held = self.fairness.clock.now() - self.since;
                self.class.metrics.finished(held, cost::seats(self.expected));
                let cost = if self.scans { held.saturating_sub(self.waited) } else { self.busy };
                self.fairness.costs.record(self.likeness, cost);
            }
            Stage::Shed => {}
        }
        if let Some(ticket) = self.ticket {
            let mut seating = self.fairness.seating.lock();
            seating.waiting.remove(&ticket.id);
            seating.listed.remove(&ticket.id);
            let verdicts = seating.dispatcher.leave(&self.class.level, ticket);
            seating.tell(verdicts, &self.fairness.clock);
        }
    }
}

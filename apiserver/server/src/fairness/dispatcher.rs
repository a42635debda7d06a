//! Which request starts, waits or is shed. Pure: arrivals and departures in, verdicts out.
//!
//! Between levels: each always has its nominal seats, and beyond them what the others lend and do not use. Within a level:
//! self-clocked fair queuing. A request is due, in virtual time, its own cost after the one before it in its flow; the first
//! that is due starts, and the last is shed when the level's queue overflows.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use super::cost::seats;

/// What a PriorityLevelConfiguration comes to on this server.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Limits {
    /// Seats that it does not lend.
    pub(super) lower: u32,
    pub(super) nominal: u32,
    /// With all that it may borrow.
    pub(super) upper: u32,
    /// Requests that may wait in one flow, and in all; both 0 where the level rejects instead.
    pub(super) flow_queue: usize,
    pub(super) level_queue: usize,
    /// It carries heartbeats, so the throttle does not apply.
    pub(super) is_reserved: bool,
}

/// Why a request is not served.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Shed {
    ConcurrencyLimit,
    QueueFull,
    TimeOut,
    Cancelled,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Ticket {
    pub(super) due: Duration,
    pub(super) id: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Verdict {
    pub(super) id: u64,
    pub(super) outcome: Result<(), Shed>,
}

#[derive(Debug, Default)]
pub(super) struct Dispatcher {
    levels: BTreeMap<Arc<str>, Level>,
    /// Seats that all levels together lend.
    pool: u32,
    /// Requests that a level may execute while the processors are overloaded.
    throttle: Option<usize>,
    arrivals: u64,
}

#[derive(Debug, Default)]
struct Level {
    limits: Limits,
    used: u32,
    /// Virtual time: when the latest request to start was due.
    now: Duration,
    queued: BTreeMap<Ticket, Request>,
    /// The first queued request of each flow. The search for the next one would otherwise pass over whole floods.
    heads: BTreeMap<Ticket, u64>,
    executing: BTreeMap<Ticket, Request>,
    /// Those with a request in either.
    flows: BTreeMap<u64, Flow>,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Request {
    pub(super) flow: u64,
    pub(super) cost: Duration,
    /// Of the leader's own parts, which bound what they have in flight: only the level's queue limits them.
    pub(super) is_own: bool,
}

#[derive(Debug, Default)]
struct Flow {
    used: u32,
    executing: usize,
    queued: BTreeSet<Ticket>,
    last_due: Duration,
}

impl Dispatcher {
    /// A level that is no longer wanted keeps its limits for the requests that it has.
    pub(super) fn configure(&mut self, limits: &BTreeMap<Arc<str>, Limits>, pool: u32) {
        self.pool = pool;
        self.levels.retain(|_, level| !level.flows.is_empty());
        for (name, limits) in limits {
            self.levels.entry(Arc::clone(name)).or_default().limits = *limits;
        }
    }

    /// The request waits unless one of the verdicts is its own. Whatever becomes of it, it must [`Dispatcher::leave`].
    pub(super) fn arrive(&mut self, name: &Arc<str>, request: Request) -> (Ticket, Vec<Verdict>) {
        self.arrivals += 1;
        let ticket = self.levels.entry(Arc::clone(name)).or_default().enqueue(self.arrivals, request);
        let mut verdicts = self.dispatch();
        verdicts.extend(self.levels.get_mut(name).and_then(|level| level.shed(ticket)));
        (ticket, verdicts)
    }

    pub(super) fn leave(&mut self, name: &str, ticket: Ticket) -> Vec<Verdict> {
        if let Some(level) = self.levels.get_mut(name) {
            level.remove(ticket);
        }
        self.dispatch()
    }

    pub(super) fn throttle(&mut self, limit: Option<usize>) -> Vec<Verdict> {
        self.throttle = limit;
        self.dispatch()
    }

    /// The most requests that any level executes to which the throttle applies.
    pub(super) fn busiest(&self) -> usize {
        let throttled = self.levels.values().filter(|level| !level.limits.is_reserved);
        throttled.map(|level| level.executing.len()).max().unwrap_or(0)
    }

    /// The cost of what a flow has queued.
    pub(super) fn backlog(&self, name: &str, flow: u64) -> Duration {
        let of = |level: &Level| Some(level.flows.get(&flow)?.last_due.saturating_sub(level.now));
        self.levels.get(name).and_then(of).unwrap_or_default()
    }

    /// Level by level: those that wait, in their order, and those that execute.
    pub(super) fn requests(&self) -> impl Iterator<Item = (&Ticket, &Request)> {
        self.levels.values().flat_map(|level| level.queued.iter().chain(&level.executing))
    }

    fn dispatch(&mut self) -> Vec<Verdict> {
        std::iter::from_fn(|| self.start_one()).collect()
    }

    /// Lent seats go to the level that has fewest for its share.
    fn start_one(&mut self) -> Option<Verdict> {
        let lent: u32 = self.levels.values().map(|level| level.used.saturating_sub(level.limits.lower)).sum();
        let (spare, throttle) = (self.pool.saturating_sub(lent), self.throttle);
        let ready = self.levels.values_mut().filter_map(|level| Some((level.next(spare, throttle)?, level)));
        let fill = |level: &Level| (u64::from(level.used) << 32) / u64::from(level.limits.nominal.max(1));
        let (ticket, level) = ready.min_by_key(|(_, level)| fill(level))?;
        level.start(ticket)
    }
}

impl Level {
    fn enqueue(&mut self, id: u64, request: Request) -> Ticket {
        let flow = self.flows.entry(request.flow).or_default();
        flow.last_due = flow.last_due.max(self.now) + request.cost;
        let ticket = Ticket { due: flow.last_due, id };
        if let Some(head) = flow.queued.first() {
            self.heads.remove(head);
        }
        flow.queued.insert(ticket);
        self.heads.extend(flow.queued.first().map(|head| (*head, request.flow)));
        self.queued.insert(ticket, request);
        ticket
    }

    fn dequeue(&mut self, ticket: Ticket) -> Option<Request> {
        let request = self.queued.remove(&ticket)?;
        let flow = self.flows.get_mut(&request.flow)?;
        flow.queued.remove(&ticket);
        self.heads.remove(&ticket);
        self.heads.extend(flow.queued.first().map(|head| (*head, request.flow)));
        Some(request)
    }

    /// One free seat is enough for a request of any width, so that wide ones do not starve.
    fn next(&self, spare: u32, throttle: Option<usize>) -> Option<Ticket> {
        let Limits { lower, nominal, upper, level_queue, is_reserved, .. } = self.limits;
        let free = (self.used.max(lower).saturating_add(spare)).min(upper).max(nominal).saturating_sub(self.used);
        let allowed =
            throttle.filter(|_| !is_reserved).map_or(usize::MAX, |most| most.saturating_sub(self.executing.len()));
        if free == 0 || allowed == 0 {
            return None;
        }
        // A flow takes no more than it leaves free: requests that never end, of slow clients, then lock nobody else out.
        let may_grow = |flow| {
            level_queue == 0 || self.flows.get(flow).is_some_and(|flow| flow.used < free && flow.executing < allowed)
        };
        self.heads.iter().find(|(_, flow)| may_grow(*flow)).map(|(ticket, _)| *ticket)
    }

    fn start(&mut self, ticket: Ticket) -> Option<Verdict> {
        let request = self.dequeue(ticket)?;
        let flow = self.flows.get_mut(&request.flow)?;
        flow.executing += 1;
        flow.used += seats(request.cost);
        self.used += seats(request.cost);
        self.now = self.now.max(ticket.due);
        self.executing.insert(ticket, request);
        Some(Verdict { id: ticket.id, outcome: Ok(()) })
    }

    /// Keeps the queues within their limits after an arrival.
    fn shed(&mut self, newest: Ticket) -> Option<Verdict> {
        let request = self.queued.get(&newest)?;
        let flow = self.flows.get(&request.flow)?;
        let (ticket, why) = if self.limits.level_queue == 0 {
            (newest, Shed::ConcurrencyLimit)
        } else if flow.queued.len() > self.limits.flow_queue && !request.is_own {
            (newest, Shed::QueueFull)
        } else if self.queued.len() > self.limits.level_queue {
            (*self.queued.last_key_value()?.0, Shed::QueueFull)
        } else {
            return None;
        };
        self.remove(ticket);
        Some(Verdict { id: ticket.id, outcome: Err(why) })
    }

    fn remove(&mut self, ticket: Ticket) {
        let queued = self.dequeue(ticket);
        let Some(request) = queued.or_else(|| self.executing.remove(&ticket)) else { return };
        let flow = self.flows.entry(request.flow).or_default();
        if queued.is_some() {
            flow.last_due = flow.last_due.saturating_sub(request.cost);
        } else {
            flow.executing -= 1;
            flow.used -= seats(request.cost);
            self.used -= seats(request.cost);
        }
        if flow.used == 0 && flow.queued.is_empty() {
            self.flows.remove(&request.flow);
        }
    }
}

#[cfg(test)]
mod tests;

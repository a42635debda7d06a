//! A member whose heartbeats are late takes no new nodes, so that it keeps those that it has.

use std::time::Duration;

use parking_lot::Mutex;
use quorate_api::resource::Verb;
use quorate_api::status::Status;
use quorate_apiserver_registry::core::node::revocation::is_returning;
use quorate_env::Clock;
use quorate_env::clock::Instant;
use quorate_raft_store::Consistency;

use crate::call::Call;

/// Soon after this a node doubts its member, and adds a probe to its load.
const LATE: Duration = Duration::from_secs(1);
/// Every node renews once in this time.
const WINDOW: Duration = Duration::from_secs(10);
/// The member is full if this part of a window's renewals is late, and at least [`LATE_MIN`] of them.
const LATE_PART: u32 = 10;
/// The heartbeats of a small cluster are late for other reasons than their number.
const LATE_MIN: u32 = 100;
const FULL_FOR: Duration = Duration::from_secs(20);
const RETRY_AFTER_SECONDS: u32 = 20;

#[derive(Debug, Default)]
pub(super) struct Capacity(Mutex<Tally>);

#[derive(Debug, Default)]
struct Tally {
    window_ends: Option<Instant>,
    all: u32,
    late: u32,
    full_until: Option<Instant>,
}

/// Counts a renewal when it is dropped, so also one that has failed or whose node has given up.
pub(super) struct Waiting<'a> {
    capacity: &'a Capacity,
    clock: &'a Clock,
    since: Instant,
}

impl Drop for Waiting<'_> {
    fn drop(&mut self) {
        let now = self.clock.now();
        self.capacity.note(now - self.since, now);
    }
}

impl Capacity {
    pub(super) fn waiting<'a>(&'a self, clock: &'a Clock) -> Waiting<'a> {
        Waiting { capacity: self, clock, since: clock.now() }
    }

    /// Takes the time from a renewal's admission to its commit.
    pub(super) fn note(&self, took: Duration, now: Instant) {
        let mut tally = self.0.lock();
        if tally.window_ends.is_none_or(|ends| ends <= now) {
            (tally.window_ends, tally.all, tally.late) = (Some(now + WINDOW), 0, 0);
        }
        tally.all += 1;
        if took > LATE {
            tally.late += 1;
            if tally.late >= LATE_MIN.max(tally.all / LATE_PART) {
                tally.full_until = Some(now + FULL_FOR);
            }
        }
    }

    fn is_full(&self, now: Instant) -> bool {
        self.0.lock().full_until.is_some_and(|until| now < until)
    }
}

/// Refuses a node that registers for the first time. An agent that restarts sends the same request, and is let through.
/// So is one whose Node was just deleted: its pods still run, and its certificate is lost unless it registers soon.
pub(crate) async fn admit_node(call: &Call) -> Result<(), Status> {
    let (server, info) = (&call.server, &call.info);
    let registers = info.action.verb() == Some(Verb::Create) && info.resource == "nodes" && info.group.is_empty();
    let Some(node) = call.identity.node_name().filter(|_| registers) else { return Ok(()) };
    let now = server.env().clock.now();
    let row = server.registry().row(&info.group_version(), &info.resource).cloned();
    let Some(row) = row.filter(|_| server.renewals().capacity.is_full(now)) else { return Ok(()) };
    let storage = server.storage();
    if storage.get(&row.home, "", node, Consistency::Local).await?.is_some() || is_returning(storage, node).await? {
        return Ok(());
    }
    let why = format!(
        "the member is at its limit of nodes: their heartbeats have just taken more than {LATE:?}, so it accepts no new \
         node for now; if this lasts, give the members more processors or a faster disk, or reduce their load"
    );
    call.log_refusal(429, &why);
    Err(Status::too_many_requests(why, RETRY_AFTER_SECONDS))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_member_is_full_while_a_tenth_of_many_heartbeats_is_late() {
        let start = Clock::real().now();
        let after = |timely: u32, late: u32| {
            let capacity = Capacity::default();
            (0..timely).for_each(|_| capacity.note(LATE, start));
            (0..late).for_each(|_| capacity.note(LATE * 2, start));
            [start, start + FULL_FOR].map(|at| capacity.is_full(at))
        };
        assert_eq!([after(0, 99), after(10_000, 900), after(9000, 1000)], [[false; 2], [false; 2], [true, false]]);
    }
}

//! The node's side of the Lease protocol, without I/O: what to ask the hub, and which of its answers to trust.
//!
//! Times are readings of `CLOCK_BOOTTIME`. A Lease counts from the moment its request was sent, which is never later than
//! the moment from which the hub counts, however long the request and its answer took.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use serde::{Deserialize, Serialize};

/// The time that killing a pod may take: the watchdog starts this long before the Lease ends.
pub const KILL_MARGIN: Duration = Duration::from_secs(2);
/// The node gives up one part in this many of a Lease, in case its clock runs slow.
const DRIFT_PARTS: u32 = 100;
const RENEWALS_PER_LEASE: u32 = 5;
const RENEW_INTERVAL_MAX: Duration = Duration::from_secs(10);
/// Between requests while one is unanswered or refused.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);
/// Answers to older requests than these are ignored.
const OUTSTANDING_MAX: usize = 16;

/// Identifies a Lease, and the decision under which a pod asks for it.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub struct Name {
    pub namespace: String,
    pub workload: String,
    pub decision: String,
}

/// Lists every Lease that the node needs. It thereby releases those that it listed before and now leaves out.
#[derive(Clone, Debug, Serialize)]
pub struct Request {
    /// Chosen at random for each start of the agent.
    pub session: u64,
    pub sequence: u64,
    pub claims: Vec<Claim>,
}

#[derive(Clone, Debug, Serialize)]
pub struct Claim {
    #[serde(flatten)]
    pub name: Name,
    /// The epoch of the last grant, or 0.
    pub epoch: u64,
    /// Whether that grant is still live.
    pub live: bool,
    /// The receipt that came with it, which proves to the hub that the grant was accepted.
    pub receipt: u64,
}

#[derive(Clone, Debug, Deserialize)]
pub struct Answer {
    pub session: u64,
    pub sequence: u64,
    /// One for each claim, in order.
    pub verdicts: Vec<Verdict>,
}

#[derive(Clone, Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Verdict {
    Granted { epoch: u64, seconds: u32, receipt: u64 },
    Refused(String),
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Lease {
    /// 0 before the first grant.
    pub epoch: u64,
    /// When the pods must be killed.
    pub deadline: Duration,
    /// The hub's reason, if it refused the last request that it answered.
    pub refusal: Option<String>,
    receipt: u64,
    renew_at: Duration,
    /// Answers to earlier requests are older than the last grant, or concern a Lease that has been released since.
    first_sequence: u64,
}

#[derive(Debug)]
struct Sent {
    at: Duration,
    request: Request,
    is_answered: bool,
}

#[derive(Debug)]
pub struct Holder {
    session: u64,
    sequence: u64,
    leases: BTreeMap<Name, Lease>,
    /// Oldest first. A refusal closes none of them, because it may come from a hub that does not know the workload.
    outstanding: VecDeque<Sent>,
    last_sent: Duration,
    has_changed: bool,
}

impl Holder {
    pub fn new(session: u64) -> Self {
        let (leases, outstanding) = (BTreeMap::new(), VecDeque::new());
        Self { session, sequence: 0, leases, outstanding, last_sent: Duration::ZERO, has_changed: false }
    }

    /// Sets the Leases that the node needs. Leave one out only when none of its pods has a process left.
    pub fn need(&mut self, names: BTreeSet<Name>) {
        self.has_changed |= !self.leases.keys().eq(&names);
        self.leases.retain(|name, _| names.contains(name));
        for name in names {
            self.leases.entry(name).or_insert(Lease { first_sequence: self.sequence + 1, ..Lease::default() });
        }
    }

    pub fn lease(&self, name: &Name) -> Option<&Lease> {
        self.leases.get(name)
    }

    /// When to send the next request; `None` if there is nothing to ask.
    pub fn due(&self) -> Option<Duration> {
        if self.has_changed {
            return Some(Duration::ZERO);
        }
        self.leases.values().map(|lease| lease.renew_at.max(self.last_sent + RETRY_INTERVAL)).min()
    }

    /// Whether an unanswered request could still bring a grant.
    pub fn is_waiting(&self) -> bool {
        self.outstanding.iter().filter(|sent| !sent.is_answered).any(|Sent { request, .. }| {
            let mut leases = request.claims.iter().filter_map(|claim| self.leases.get(&claim.name));
            leases.any(|lease| lease.first_sequence <= request.sequence)
        })
    }

    /// The next request. `now` must be read before it is sent.
    pub fn request(&mut self, now: Duration) -> Request {
        let claim = |(name, lease): (&Name, &Lease)| Claim {
            name: name.clone(),
            epoch: lease.epoch,
            live: now < lease.deadline,
            receipt: lease.receipt,
        };
        (self.sequence, self.last_sent, self.has_changed) = (self.sequence + 1, now, false);
        let claims = self.leases.iter().map(claim).collect();
        let request = Request { session: self.session, sequence: self.sequence, claims };
        if self.outstanding.len() == OUTSTANDING_MAX {
            self.outstanding.pop_front();
        }
        self.outstanding.push_back(Sent { at: now, request: request.clone(), is_answered: false });
        request
    }

    /// Takes an answer, which may be late, repeated, or meant for an earlier agent. `now` must be read after it arrived.
    pub fn accept(&mut self, answer: &Answer, now: Duration) {
        let is_its = |request: &Request| (request.session, request.sequence) == (answer.session, answer.sequence);
        let Some(found) = self.outstanding.iter_mut().find(|sent| is_its(&sent.request)) else { return };
        found.is_answered = true;
        let (sent, request) = (found.at, &found.request);
        for (claim, verdict) in request.claims.iter().zip(&answer.verdicts) {
            let Some(lease) = self.leases.get_mut(&claim.name).filter(|it| it.first_sequence <= request.sequence)
            else {
                continue;
            };
            let (epoch, length, receipt) = match verdict {
                Verdict::Granted { epoch, seconds, receipt } => {
                    (*epoch, Duration::from_secs(u64::from(*seconds)), *receipt)
                }
                Verdict::Refused(reason) => {
                    lease.refusal = Some(reason.clone());
                    continue;
                }
            };
            lease.first_sequence = request.sequence + 1;
            // A new leader extends a live Lease without knowing who held it meanwhile. That is safe only if the Lease has
            // not lapsed on the way, since until then no other cluster can have had it.
            let is_valid =
                if now < lease.deadline { epoch == lease.epoch } else { !claim.live && epoch >= lease.epoch };
            let deadline = sent + length.saturating_sub(length / DRIFT_PARTS).saturating_sub(KILL_MARGIN);
            if is_valid && now < deadline {
                let renew_at = sent + (length / RENEWALS_PER_LEASE).min(RENEW_INTERVAL_MAX);
                *lease = Lease { epoch, deadline, refusal: None, receipt, renew_at, ..*lease };
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn name() -> Name {
        Name { namespace: "shop".into(), workload: "Deployment/db".into(), decision: "main".into() }
    }

    fn holder() -> Holder {
        let mut holder = Holder::new(7);
        holder.need([name()].into());
        holder
    }

    /// Grants 10 s, and returns the deadline in milliseconds.
    fn grant(holder: &mut Holder, request: &Request, arrival: u64) -> u128 {
        let verdicts = vec![Verdict::Granted { epoch: 5, seconds: 10, receipt: 1 }];
        let answer = Answer { session: request.session, sequence: request.sequence, verdicts };
        holder.accept(&answer, Duration::from_secs(arrival));
        holder.lease(&name()).unwrap().deadline.as_millis()
    }

    #[test]
    fn a_lease_counts_from_the_send_time() {
        let mut holder = holder();
        let request = holder.request(Duration::from_secs(100));
        assert_eq!(grant(&mut holder, &request, 105), 107_900);
        assert_eq!(holder.due(), Some(Duration::from_secs(102)));
    }

    #[test]
    fn a_renewal_that_arrives_after_the_deadline_does_not_revive_the_lease() {
        let mut holder = holder();
        let first = holder.request(Duration::from_secs(100));
        grant(&mut holder, &first, 100);
        let renewal = holder.request(Duration::from_secs(107));
        assert_eq!(grant(&mut holder, &renewal, 108), 107_900);
    }

    #[test]
    fn a_slow_grant_counts_after_the_refusals_of_another_hub_but_not_after_a_newer_grant() {
        let mut holder = holder();
        let requests = [100, 101, 102].map(|sent| holder.request(Duration::from_secs(sent)));
        let refusal = Answer { session: 7, sequence: 3, verdicts: vec![Verdict::Refused("unknown".into())] };
        holder.accept(&refusal, Duration::from_secs(102));
        assert!(holder.is_waiting());
        assert_eq!(grant(&mut holder, &requests[1], 103), 108_900);
        assert!(!holder.is_waiting());
        assert_eq!(grant(&mut holder, &requests[0], 103), 108_900);
        assert_eq!(grant(&mut holder, &requests[2], 103), 109_900);
    }

    #[test]
    fn answers_for_a_released_lease_or_another_agent_are_ignored() {
        let mut holder = holder();
        let before = holder.request(Duration::from_secs(100));
        assert_eq!(grant(&mut holder, &Request { session: 8, ..before.clone() }, 100), 0);
        holder.need(BTreeSet::new());
        assert!(holder.request(Duration::from_secs(100)).claims.is_empty());
        holder.need([name()].into());
        assert_eq!(grant(&mut holder, &before, 101), 0);
    }
}

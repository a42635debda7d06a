//! The hub's side of the Lease protocol, without I/O: which requests one leader grants, and with which epoch.
//!
//! The caller must store [`Arbiter::records`] and [`Arbiter::highest_epoch`], and have a quorum confirm its leadership,
//! after a request has arrived and before its answer leaves. Times are readings of a monotonic clock.
//!
//! Safety does not depend on who the stored records say the holder is, so it survives a restore from a snapshot:
//! - a Lease that is still live on its node is extended at once; the node discards the answer if it lapses meanwhile;
//! - any other grant waits until all of this leader's grants to other clusters, and any of an earlier leader, have expired.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use serde::{Deserialize, Serialize};

/// The hub waits one part in this many longer than a Lease, in case its clock runs fast.
const DRIFT_PARTS: u32 = 100;
/// Epochs that nodes report above this are ignored, so that no member can exhaust them.
const EPOCH_MAX: u64 = 1 << 52;

/// Lists every Lease that a node needs. It thereby releases those that it listed before and now leaves out.
#[derive(Clone, Debug, Deserialize)]
pub struct Request {
    pub session: u64,
    pub sequence: u64,
    pub claims: Vec<Claim>,
}

#[derive(Clone, Debug, Deserialize)]
pub struct Claim {
    pub namespace: String,
    pub workload: String,
    pub decision: String,
    /// The epoch of the node's last grant, or 0.
    pub epoch: u64,
    /// Whether that grant was live when the request was sent.
    pub live: bool,
    /// The receipt that came with it.
    pub receipt: u64,
}

impl Claim {
    fn lease(&self) -> String {
        format!("{}/{}", self.namespace, self.workload)
    }
}

#[derive(Clone, Debug, Serialize)]
pub struct Answer {
    pub session: u64,
    pub sequence: u64,
    /// One for each claim, in order.
    pub verdicts: Vec<Verdict>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub enum Verdict {
    Granted { epoch: u64, seconds: u32, receipt: u64 },
    Refused(String),
}

/// The node from which a request comes.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Origin {
    pub cluster: String,
    /// Tells the cluster from an earlier one of the same name.
    pub cluster_uid: String,
    pub node: String,
}

/// What a placement decision says about a claim.
#[derive(Clone, Debug)]
pub struct Assignment {
    pub cluster: String,
    pub seconds: u32,
}

/// What is stored about a Lease. The next leader needs only `seconds`; the rest is for people.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Record {
    pub holder: String,
    pub epoch: u64,
    /// No grant runs longer than this from now on.
    pub seconds: u32,
}

#[derive(Clone, Copy, Debug)]
pub struct Now {
    pub monotonic: Duration,
    /// Serves only as a floor for epochs, for when the stored ones were lost.
    pub unix_millis: u64,
}

#[derive(Debug, Default)]
struct Lease {
    /// By node and session of its agent: the expiry, and the sequence number of the last request granted.
    holds: BTreeMap<(Origin, u64), (Duration, u64)>,
    /// The UID of the cluster that is known to hold the Lease, with its epoch. Its other nodes need not wait.
    tenure: Option<(String, u64)>,
    /// When the grants of earlier leaders have expired, going by the stored record.
    inherited_until: Duration,
    /// Sent with each grant. It differs for each leader, and after each time that this state was forgotten.
    receipt: Option<u64>,
    record: Record,
}

#[derive(Debug)]
pub struct Arbiter {
    last_receipt: u64,
    started: Duration,
    highest_epoch: u64,
    /// By `NAMESPACE/KIND/NAME`.
    leases: BTreeMap<String, Lease>,
}

impl Arbiter {
    /// `random` tells this arbiter from all others. `started` is read after no earlier leader can be confirmed any more.
    pub fn new(random: u64, started: Duration, highest_epoch: u64, records: BTreeMap<String, Record>) -> Self {
        let inherit = |(name, record): (String, Record)| {
            (name, Lease { inherited_until: started + padded(record.seconds), record, ..Lease::default() })
        };
        Self { last_receipt: random, started, highest_epoch, leases: records.into_iter().map(inherit).collect() }
    }

    pub fn highest_epoch(&self) -> u64 {
        self.highest_epoch
    }

    pub fn records(&self) -> BTreeMap<String, Record> {
        self.leases.iter().map(|(name, lease)| (name.clone(), lease.record.clone())).collect()
    }

    /// Forgets the grants that have expired, and the Leases that have none left.
    pub(crate) fn expire(&mut self, now: Duration) {
        self.leases.retain(|_, lease| {
            lease.holds.retain(|_, (until, _)| now < *until);
            if lease.holds.is_empty() {
                lease.tenure = None;
            }
            !lease.holds.is_empty() || now < lease.inherited_until
        });
    }

    /// `now` is read after the request has arrived.
    pub fn answer(
        &mut self,
        origin: &Origin,
        request: &Request,
        assignment: &dyn Fn(&Claim) -> Option<Assignment>,
        now: Now,
    ) -> Answer {
        let node = (origin.clone(), request.session);
        let needed: BTreeSet<String> = request.claims.iter().map(Claim::lease).collect();
        for (_, lease) in self.leases.iter_mut().filter(|(name, _)| !needed.contains(*name)) {
            if lease.holds.get(&node).is_some_and(|(_, granted)| *granted < request.sequence) {
                lease.holds.remove(&node);
            }
        }
        self.expire(now.monotonic);
        let reported = request.claims.iter().map(|claim| claim.epoch).filter(|epoch| *epoch < EPOCH_MAX);
        self.highest_epoch = reported.fold(self.highest_epoch, u64::max);
        let decide = |claim: &Claim| match assignment(claim) {
            Some(Assignment { cluster, seconds }) if cluster == origin.cluster => {
                match self.epoch_for(origin, claim, seconds, now) {
                    Ok(epoch) => self.grant(claim, (&node, request.sequence), epoch, seconds, now.monotonic),
                    Err(reason) => Verdict::Refused(reason),
                }
            }
            Some(_) => Verdict::Refused("the hub has placed the workload in another cluster".to_owned()),
            None => Verdict::Refused("no at-most-one Placement on the hub puts the workload in a cluster".to_owned()),
        };
        let verdicts = request.claims.iter().map(decide).collect();
        Answer { session: request.session, sequence: request.sequence, verdicts }
    }

    /// The epoch in which the assigned cluster may hold the Lease, or why it must wait.
    fn epoch_for(&mut self, origin: &Origin, claim: &Claim, seconds: u32, now: Now) -> Result<u64, String> {
        let lease = self.leases.get(&claim.lease());
        match lease.and_then(|lease| lease.tenure.as_ref()) {
            _ if claim.live => return Ok(claim.epoch),
            Some((cluster_uid, epoch)) if *cluster_uid == origin.cluster_uid => return Ok(*epoch),
            _ => {}
        }
        let lease = lease.filter(|_| !quorate_env::bugs::happens("early-lease"));
        if let Some((holder, _)) = lease.and_then(|lease| lease.holds.keys().next()) {
            return Err(format!("the Lease of cluster {} has not expired", holder.cluster));
        }
        if lease.is_some() || now.monotonic < self.started + padded(seconds) {
            return Err(
                "the hub's leader is new, and waits until the Leases of its predecessor have expired".to_owned()
            );
        }
        self.highest_epoch = self.highest_epoch.saturating_add(1).max(now.unix_millis);
        Ok(self.highest_epoch)
    }

    fn grant(
        &mut self,
        claim: &Claim,
        (node, sequence): (&(Origin, u64), u64),
        epoch: u64,
        seconds: u32,
        now: Duration,
    ) -> Verdict {
        let lease = self.leases.entry(claim.lease()).or_default();
        let hold = lease.holds.entry(node.clone()).or_default();
        *hold = (hold.0.max(now + padded(seconds)), hold.1.max(sequence));
        self.last_receipt = self.last_receipt.wrapping_add(1);
        let receipt = *lease.receipt.get_or_insert(self.last_receipt);
        // A claim to a live Lease may be stale. It proves tenure only if the node has accepted one of these grants.
        let is_proven = !claim.live || claim.receipt == receipt;
        if is_proven && lease.tenure.as_ref().is_none_or(|(_, current)| *current <= epoch) {
            lease.tenure = Some((node.0.cluster_uid.clone(), epoch));
        }
        // After the Placement has shortened the Lease, longer grants are still out.
        let last = lease.holds.values().map(|(until, _)| *until).fold(lease.inherited_until, Duration::max);
        let outstanding = if last > now + padded(seconds) { lease.record.seconds.max(seconds) } else { seconds };
        lease.record = Record { holder: node.0.cluster.clone(), epoch, seconds: outstanding };
        Verdict::Granted { epoch, seconds, receipt }
    }
}

/// How long the hub counts a Lease as taken.
fn padded(seconds: u32) -> Duration {
    let length = Duration::from_secs(u64::from(seconds));
    length + length / DRIFT_PARTS
}

#[cfg(test)]
mod tests {
    use super::*;

    const LEASE: &str = "shop/Deployment/db";

    fn claim(epoch: u64, live: bool) -> Vec<Claim> {
        let (namespace, workload) = ("shop".to_owned(), "Deployment/db".to_owned());
        vec![Claim { namespace, workload, decision: "main".to_owned(), epoch, live, receipt: 0 }]
    }

    /// The epoch granted at this second to the assigned cluster, for a Lease of 10 s.
    fn ask(arbiter: &mut Arbiter, cluster: &str, claims: Vec<Claim>, second: u64) -> Option<u64> {
        let origin = Origin { cluster: cluster.to_owned(), cluster_uid: cluster.to_owned(), node: "one".to_owned() };
        let now = Now { monotonic: Duration::from_secs(second), unix_millis: 0 };
        let assigned = |_: &Claim| Some(Assignment { cluster: cluster.to_owned(), seconds: 10 });
        match arbiter.answer(&origin, &Request { session: 1, sequence: second, claims }, &assigned, now).verdicts[..] {
            [Verdict::Granted { epoch, .. }] => Some(epoch),
            _ => None,
        }
    }

    #[test]
    fn another_cluster_waits_for_expiry_or_release() {
        let mut arbiter = Arbiter::new(1, Duration::ZERO, 40, BTreeMap::new());
        assert_eq!([10, 11].map(|second| ask(&mut arbiter, "eu", claim(0, false), second)), [None, Some(41)]);
        assert_eq!([21, 22].map(|second| ask(&mut arbiter, "us", claim(0, false), second)), [None, Some(42)]);
        ask(&mut arbiter, "us", Vec::new(), 23);
        assert_eq!(ask(&mut arbiter, "eu", claim(41, false), 23), Some(43));
    }

    #[test]
    fn a_new_leader_extends_a_live_lease_at_once_and_waits_out_a_longer_stored_one() {
        let stored = Record { holder: "eu".to_owned(), epoch: 41, seconds: 60 };
        let mut arbiter = Arbiter::new(2, Duration::ZERO, 41, [(LEASE.to_owned(), stored.clone())].into());
        assert_eq!(ask(&mut arbiter, "eu", claim(41, true), 1), Some(41));
        assert_eq!(arbiter.records()[LEASE], stored);
        assert_eq!([60, 61].map(|second| ask(&mut arbiter, "us", claim(0, false), second)), [None, Some(42)]);
    }

    #[test]
    fn a_restored_hub_with_a_wrong_clock_learns_the_epoch_from_the_nodes() {
        let mut arbiter = Arbiter::new(2, Duration::ZERO, 3, BTreeMap::new());
        assert_eq!(ask(&mut arbiter, "us", claim(900, false), 1), None);
        assert_eq!(ask(&mut arbiter, "eu", claim(u64::MAX, false), 11), Some(901));
    }
}

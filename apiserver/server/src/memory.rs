//! The memory budget of requests (`docs/decisions/0060-memory-budget.md`).
//!
//! There are three totals, all derived from the memory that the process may use. *Buffers* are bytes that wait for a client:
//! connections, heads, bodies and responses. *Work* is decoded objects, which are far larger but live only while the server
//! works on them, so a slow reader never holds any. Connections without credentials share the third.
//!
//! The pure [`ledger`] decides who gets memory, [`pool`] is its shell, [`weight`] estimates sizes, and an [`Account`] is what
//! one request holds. The rule for callers: charge before allocating, and never wait while holding much that is uncharged.

mod account;
pub(crate) mod footprint;
mod frames;
mod ledger;
pub(crate) mod offload;
mod pool;
pub(crate) mod weight;

use std::hash::{BuildHasher, RandomState};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use prometheus::{IntCounter, IntCounterVec, IntGaugeVec, Registry};
use quorate_api::route::RequestInfo;
use quorate_api::status::Status;
use quorate_apiserver_pki::identity::{CLUSTER_ADMINS, Identity, MASTERS};
use quorate_apiserver_storage::metrics::{Maker, MetricsError};
use quorate_env::Clock;
use quorate_env::clock::Instant;
use quorate_env::unauthenticated::Unauthenticated;

pub(crate) use account::{Account, STREAM_WINDOW_BYTES, WAIT, head_bytes};
pub(crate) use frames::metered;
pub use frames::{Charged, attach};
pub(crate) use ledger::{Payer, Tier};
pub(crate) use pool::{Charge, Pool};

/// Assumed where the caller does not say how much the process may use.
pub(crate) const DEFAULT_BYTES: usize = 16 << 30;
/// The budget of a smaller process is that of this one: below it, ordinary requests would not fit.
const MIN_BYTES: usize = 256 << 20;
const MAX_UNAUTHENTICATED_BYTES: usize = 256 << 20;
pub(crate) const RETRY_AFTER_SECONDS: u32 = 1;
/// Between two log lines about the same limit.
const LOG_INTERVAL: Duration = Duration::from_secs(10);
const SYSTEM_ACCOUNT: &str = "system:serviceaccount:kube-system:";
/// The accounts that `quorate federation join` creates for hubs.
const HUB_ACCOUNT: &str = "system:serviceaccount:quorate-federation:";

/// Who may use the reserves of memory and connections.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Rank {
    Ordinary,
    /// A health check, which anybody may send.
    Probe,
    /// A Lease of a node or a system component.
    Lease,
    Administrator,
}

impl Rank {
    pub(crate) fn of(identity: &Identity, info: &RequestInfo) -> Self {
        if identity.in_group(MASTERS) || identity.in_group(CLUSTER_ADMINS) {
            Self::Administrator
        } else if info.resource == "leases" && !info.name.is_empty() && is_system(identity) {
            Self::Lease
        } else if matches!(info.path.as_str(), "/readyz" | "/livez" | "/healthz") {
            Self::Probe
        } else {
            Self::Ordinary
        }
    }
}

/// A node, a component of the control plane, or a federation's hub.
fn is_system(identity: &Identity) -> bool {
    identity.node_name().is_some()
        || [SYSTEM_ACCOUNT, HUB_ACCOUNT, "system:kube-"].iter().any(|own| identity.user.starts_with(own))
}

/// A limit that a client can meet.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Limit {
    Buffers,
    Work,
    Connections,
}

#[derive(Debug)]
pub(crate) struct Budget {
    pub(crate) buffers: Arc<Pool>,
    work: Arc<Pool>,
    pub(crate) unauthenticated: Unauthenticated,
    tenants: RandomState,
    clock: Clock,
    logged: Mutex<[Option<Instant>; 3]>,
    used: IntGaugeVec,
    refused: IntCounterVec,
    evicted: IntCounter,
}

impl Budget {
    /// `memory` is what the whole process may use. Half of it is budgeted; the store and the caches need the rest.
    pub(crate) fn new(memory: usize, clock: &Clock, registry: &Registry) -> Result<Arc<Self>, MetricsError> {
        let memory = memory.max(MIN_BYTES);
        let (buffers, work, reserve) = (memory / 8, memory / 4, memory / 20);
        let unauthenticated = (memory / 32).min(MAX_UNAUTHENTICATED_BYTES);
        let make = Maker { registry, prefix: "quorate_apiserver_" };
        let limits = make.gauges("memory_limit_bytes", "The totals of the budget, without reserves.", &["pool"])?;
        for (pool, bytes) in [("buffers", buffers), ("work", work), ("unauthenticated", unauthenticated)] {
            limits.with_label_values(&[pool]).set(i64::try_from(bytes).unwrap_or(i64::MAX));
        }
        Ok(Arc::new(Self {
            buffers: Pool::new(buffers, reserve, clock.clone()),
            work: Pool::new(work, reserve, clock.clone()),
            unauthenticated: Unauthenticated::new(unauthenticated, clock.clone()),
            tenants: RandomState::new(),
            clock: clock.clone(),
            logged: Mutex::default(),
            used: make.gauges("memory_used_bytes", "What requests and connections are charged.", &["pool"])?,
            refused: make.counters("limit_refusals_total", "429s for lack of memory or connections.", &["limit"])?,
            evicted: make.counter("unauthenticated_evictions_total", "Connections closed for newer ones.")?,
        }))
    }

    pub(crate) fn payer(&self, identity: &Identity, rank: Rank) -> Payer {
        let tier = match rank {
            Rank::Ordinary if is_system(identity) => Tier::System,
            Rank::Ordinary => Tier::Shared,
            Rank::Probe => Tier::Probe,
            Rank::Lease | Rank::Administrator => Tier::Reserved,
        };
        // A user's other requests must not use up the share of its Leases.
        Payer { tenant: self.tenants.hash_one((identity.tenant(), tier)), tier }
    }

    /// Counts and logs a refusal, and words it.
    pub(crate) fn refuse(&self, limit: Limit) -> Status {
        let (label, why) = match limit {
            Limit::Buffers => ("buffers", "has no memory left for this user's connections and responses"),
            Limit::Work => ("work", "has no memory left to decode this user's objects"),
            Limit::Connections => ("connections", "is at its limit of connections"),
        };
        self.refused.with_label_values(&[label]).inc();
        let (now, mut logged) = (self.clock.now(), self.logged.lock());
        if logged[limit as usize].is_none_or(|last| now >= last + LOG_INTERVAL) {
            logged[limit as usize] = Some(now);
            tracing::warn!(limit = label, "refusing requests with 429: this member {why}");
        }
        Status::too_many_requests(format!("this member {why}; retry later or use another member"), RETRY_AFTER_SECONDS)
    }

    /// Brings the metrics up to date, for one scrape at a time.
    pub(crate) fn publish(&self) {
        let used = [self.buffers.used(), self.work.used(), self.unauthenticated.bytes()];
        for (pool, bytes) in ["buffers", "work", "unauthenticated"].into_iter().zip(used) {
            self.used.with_label_values(&[pool]).set(i64::try_from(bytes).unwrap_or(i64::MAX));
        }
        self.evicted.inc_by(self.unauthenticated.evicted().saturating_sub(self.evicted.get()));
    }
}

#[cfg(test)]
mod tests {
    use quorate_api::query::Query;

    use super::*;

    #[test]
    fn reserves_are_for_those_who_keep_the_cluster_alive() {
        let rank = |identity: &Identity, path| {
            Rank::of(identity, &RequestInfo::parse(&http::Method::PUT, path, &Query::default()))
        };
        let lease = "/apis/coordination.k8s.io/v1/namespaces/kube-node-lease/leases/n";
        let (node, user) = (Identity::node("n"), Identity::service_account("a", "b"));
        assert_eq!([rank(&node, lease), rank(&node, "/api/v1/nodes/n")], [Rank::Lease, Rank::Ordinary]);
        assert_eq!([rank(&user, lease), rank(&user, "/readyz")], [Rank::Ordinary, Rank::Probe]);
        assert_eq!(rank(&Identity::service_account("quorate-federation", "hub"), lease), Rank::Lease);
        assert_eq!(rank(&Identity::new("ann", &[CLUSTER_ADMINS]), "/api"), Rank::Administrator);
        assert_eq!(user.tenant(), Identity::service_account("a", "c").tenant());
        assert_ne!(Identity::controller("a").tenant(), Identity::controller("b").tenant());
    }
}

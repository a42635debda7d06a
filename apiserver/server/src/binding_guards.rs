//! Required anti-affinity and hard topology spread, enforced in a binding's own transaction.
//!
//! These rules are about labels, which the store does not know. So a binding is validated against an in-memory [`index`] of
//! the bound pods, and its transaction checks that nothing relevant has changed since: every write that moves a pod into or
//! out of the reach of a rule increments a version counter, and the binding bounds those counters by the values that it
//! read. [`anchors`] say which pods a rule can reach. A pod that no rule can reach pays one compare and never meets the
//! index. The bindings of one member that do meet it are validated in order and committed together by the [`sequencer`],
//! so that they do not invalidate each other.

pub(crate) mod anchors;
mod index;
mod mirror;
mod rules;
mod sequencer;

use std::collections::BTreeSet;
use std::sync::Arc;

use quorate_api::object::Object;
use quorate_api::status::Status;
use quorate_apiserver_registry::Row;
use quorate_apiserver_registry::guard::Guards;
use quorate_apiserver_storage::Storage;
use quorate_apiserver_storage::reflector::Source;
use quorate_raft_store::{Outcome, Transaction};
use tokio::sync::{mpsc, oneshot};

use anchors::{Counter, Watched};
pub(crate) use index::Objection;
use rules::{Arrival, Footprint};

/// What happens to a binding that breaks required anti-affinity or hard topology spread.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum GuardMode {
    /// It is refused with 409.
    #[default]
    Enforce,
    /// It is committed, logged, counted and answered with a warning.
    Audit,
    /// It is committed, as by kube-apiserver.
    Off,
}

/// What became of a transaction of bindings.
#[derive(Debug)]
pub(crate) enum Verdict {
    /// With the objection that audit mode let pass.
    Committed(Option<Objection>),
    /// The store refused it. Indexes count within the caller's transaction.
    Failed(Outcome),
    Refused(Objection),
}

/// See the module.
#[derive(Debug)]
pub(crate) struct BindingGuards {
    mode: GuardMode,
    storage: Storage,
    watched: Arc<Watched>,
    sequencer: mpsc::Sender<sequencer::Request>,
}

impl BindingGuards {
    pub(crate) fn start(mode: GuardMode, source: Source<'_>) -> Self {
        let watched = Arc::new(Watched::new(source.storage.clone()));
        let sequencer = sequencer::start(mode, &watched, source);
        Self { mode, storage: source.storage.clone(), watched, sequencer }
    }

    /// Commits `transaction`, which binds `pods` in this order, if the rules allow every one of them.
    pub(crate) async fn commit(&self, mut transaction: Transaction, pods: &[Object]) -> Result<Verdict, Status> {
        if self.mode != GuardMode::Off {
            let anchors = self.watched.built_with(&BTreeSet::new()).await?;
            let is_reached = |pod: &Object| !anchors.reaching(namespace(pod), pod.labels().iter()).is_empty();
            if pods.iter().any(|pod| rules::is_constrained(pod) || is_reached(pod)) {
                return Box::pin(self.sequence(transaction, pods)).await;
            }
            transaction.compares.push(anchors.compare());
        } else {
            for pod in pods {
                let guards = self.of_pod(Some(pod), None).await?;
                transaction.compares.extend(guards.compares);
                transaction.then.extend(guards.ops);
            }
        }
        Ok(match self.storage.commit(transaction).await? {
            Outcome::Committed { .. } => Verdict::Committed(None),
            failed => Verdict::Failed(failed),
        })
    }

    async fn sequence(&self, transaction: Transaction, pods: &[Object]) -> Result<Verdict, Status> {
        let closing = || Status::service_unavailable("this member is shutting down");
        let (reply, verdict) = oneshot::channel();
        let request = sequencer::Request { transaction, arrivals: pods.iter().map(Arrival::of).collect(), reply };
        self.sequencer.send(request).await.map_err(|_closed| closing())?;
        verdict.await.map_err(|_closed| Status::timeout("this member shut down before the binding was answered", 0))?
    }

    /// What any other write adds to its transaction, so that a binding validated without it is validated again.
    pub(crate) async fn of_write(
        &self,
        row: &Row,
        new: Option<&Object>,
        old: Option<&Object>,
    ) -> Result<Guards, Status> {
        let differs = |place: &str| new.map(|new| new.get(place)) != old.map(|old| old.get(place));
        let counter = match row.resource.plural.as_str() {
            _ if !row.resource.group.is_empty() => None,
            "pods" => return self.of_pod(new, old).await,
            "nodes" if differs("/metadata/labels") => Some(Counter::NodeLabels),
            "nodes" if differs("/spec/taints") => Some(Counter::NodeTaints),
            "namespaces" if new.and(old).is_some() && differs("/metadata/labels") => Some(Counter::NamespaceLabels),
            _ => None,
        };
        let Some(counter) = counter else { return Ok(Guards::default()) };
        let anchors = self.watched.current().await?;
        let ops = if anchors.is_empty() { Vec::new() } else { vec![counter.increment()] };
        Ok(Guards { compares: vec![anchors.compare()], ops, on_violation: None })
    }

    async fn of_pod(&self, new: Option<&Object>, old: Option<&Object>) -> Result<Guards, Status> {
        let (new, old) = (new.filter(|pod| rules::is_placed(pod)), old.filter(|pod| rules::is_placed(pod)));
        let [after, before] = [new, old].map(|pod| pod.map(|pod| pod.get("/metadata/labels")));
        let arrived = new.filter(|_| after != before);
        // Spread stops counting a pod when its deletion begins; anti-affinity counts it until it is gone.
        let departed =
            old.filter(|old| !old.is_deleting() && (after != before || new.is_some_and(Object::is_deleting)));
        if arrived.is_none() && departed.is_none() {
            return Ok(Guards::default());
        }
        let mut anchors = self.watched.current().await?;
        let mut counters = BTreeSet::new();
        if let Some(pod) = arrived.filter(|pod| anchors.exists() && rules::is_constrained(pod)) {
            let held = Footprint::of(pod).held_anchors();
            anchors = self.watched.with(&held).await?;
            counters.extend(held.into_iter().map(Counter::Arrivals));
        }
        let reaching = |pod: &Object| anchors.reaching(namespace(pod), pod.labels().iter());
        counters.extend(arrived.into_iter().flat_map(reaching).map(Counter::Arrivals));
        counters.extend(departed.into_iter().flat_map(reaching).map(Counter::Departures));
        let ops = counters.into_iter().map(Counter::increment).collect();
        Ok(Guards { compares: vec![anchors.compare()], ops, on_violation: None })
    }

    pub(crate) fn watched(&self) -> &Watched {
        &self.watched
    }
}

fn namespace(pod: &Object) -> &str {
    pod.namespace().unwrap_or_default()
}

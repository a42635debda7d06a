//! What the controllers of pools and reservations pass to the scheduling loop of the same process.
//!
//! It only steers: the binding's transaction enforces both for a scheduler that has no link, or is behind.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use tokio::sync::watch;

use crate::pod::PodKey;
use crate::reservation::Reservation;

pub(crate) type Reservations = BTreeMap<PodKey, Arc<Reservation>>;

/// Which pending pods the quota pools let through.
#[derive(Clone, Debug, Default)]
pub(crate) struct Admission {
    /// The namespaces that are in a pool.
    pub(crate) namespaces: BTreeSet<String>,
    /// The UIDs of their pods that may be bound.
    pub(crate) pods: BTreeSet<String>,
}

/// A part is absent until its controller has read the cluster.
#[derive(Clone, Debug, Default)]
pub(crate) struct State {
    pub(crate) admission: Option<Arc<Admission>>,
    pub(crate) reservations: Option<Arc<Reservations>>,
}

/// Give one clone to [`crate::tenancy::run`] and one to the scheduler.
#[derive(Clone, Debug, Default)]
pub struct Link(watch::Sender<State>);

impl Link {
    pub(crate) fn subscribe(&self) -> watch::Receiver<State> {
        self.0.subscribe()
    }

    pub(crate) fn admit(&self, admission: Admission) {
        self.0.send_modify(|state| state.admission = Some(Arc::new(admission)));
    }

    /// Lets the scheduler start on what is known.
    pub(crate) fn open(&self) {
        self.0.send_modify(|state| {
            state.admission.get_or_insert_default();
            state.reservations.get_or_insert_default();
        });
    }

    pub(crate) fn reserve(&self, reservations: Reservations) {
        self.0.send_modify(|state| state.reservations = Some(Arc::new(reservations)));
    }
}

//! Carries out what a plan asked for.

use std::sync::Arc;

use quorate_env::Env;

use super::Convert;
use super::action::Action;
use super::cache::Pending;
use super::notes::Notes;
use crate::executor;
pub use crate::executor::{Failure, PODS_IN_FLIGHT, Unsettled};

/// What became of a plan.
#[deprecated(note = "the controllers' executor is private")]
#[derive(Debug, Default)]
pub struct Report {
    /// What the cache must show before the next pass of the same key.
    pub pending: Vec<Pending>,
    /// Creations whose fate is unknown: they must be settled, under the same names, before anything else is created.
    pub unsettled: Vec<Unsettled>,
    pub failure: Option<Failure>,
}

/// Writes with the identity of one controller.
#[deprecated(note = "the controllers' executor is private")]
#[derive(Clone)]
pub struct Executor {
    pub(super) inner: Arc<executor::Executor>,
}

impl std::fmt::Debug for Executor {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Executor")
    }
}

impl Executor {
    pub fn new(client: kube::Client, reader: kube::Client, notes: Arc<Notes>, env: Env) -> Self {
        Self { inner: Arc::new(executor::Executor::new(client, reader, notes.queue.clone(), env)) }
    }

    pub async fn carry_out(&self, actions: Vec<Action>) -> Report {
        let actions = actions.into_iter().map(Action::into_successor).collect();
        let executor::Report { pending, unsettled, failure } = self.inner.execute(actions).await;
        Report { pending: pending.into_iter().filter_map(Pending::from_successor).collect(), unsettled, failure }
    }

    /// Finds out what became of a creation without an answer. Gives the creation back if there is still no answer.
    pub async fn settle(&self, unsettled: Unsettled) -> Result<Option<Pending>, Box<Unsettled>> {
        Ok(self.inner.settle(unsettled).await?.and_then(Pending::from_successor))
    }

    /// Whether the object of a write of ours has gone: then no watch has to show it any more.
    pub async fn has_gone(&self, pending: &Pending) -> bool {
        self.inner.is_gone(&pending.convert()).await
    }
}

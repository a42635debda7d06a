//! The loop behind a controller: changes wake keys, keys wait in a queue, passes run side by side.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use futures::future::BoxFuture;
use jiff::Timestamp;
use quorate_api::name::ObjectKey;
use quorate_env::{Env, Scope};

use super::Convert;
use super::action::Plan;
use super::cache::{Cache, Change};
use super::execute::Executor;
use crate::control_loop::{self, ControllerLoop};
pub use crate::control_loop::{PASSES_IN_FLIGHT, PodFailure};
use crate::grace::Grace;
use crate::metrics::Metrics;
use crate::queue::Queue;
use crate::{informer, plan};

/// What a pass is given beside its key.
#[deprecated(note = "the controllers' loop is private; use `run_controllers`")]
#[derive(Clone, Debug)]
pub struct Pass {
    pub cache: Arc<Cache>,
    pub now: Timestamp,
    pub last_failure: Option<PodFailure>,
}

/// A pass that could not come to a plan.
#[deprecated(note = "the controllers' loop is private; use `run_controllers`")]
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct PassError(pub String);

impl From<kube::Error> for PassError {
    fn from(error: kube::Error) -> Self {
        Self(error.to_string())
    }
}

/// A module that keeps one aspect of the cluster as its objects ask for.
#[deprecated(note = "the controllers' loop is private; use `run_controllers`")]
pub trait Controller: Send + Sync {
    /// As metrics and logs name it.
    fn name(&self) -> &'static str;
    /// The service account in `kube-system` it acts as.
    fn account(&self) -> &'static str;
    /// As events name it.
    fn component(&self) -> &'static str {
        self.account()
    }
    /// The keys that a change concerns.
    fn wakes(&self, cache: &Cache, change: &Change) -> Vec<ObjectKey>;
    /// Decide what to do about one key.
    fn pass(&self, pass: Pass, key: ObjectKey) -> BoxFuture<'_, Result<Plan, PassError>>;
}

/// A controller that decides by the cache alone.
#[deprecated(note = "the controllers' loop is private; use `run_controllers`")]
#[derive(Debug)]
pub struct Pure {
    pub name: &'static str,
    pub account: &'static str,
    pub component: &'static str,
    pub wakes: fn(&Cache, &Change) -> Vec<ObjectKey>,
    pub plan: fn(&Pass, &ObjectKey) -> Plan,
}

impl Controller for Pure {
    fn name(&self) -> &'static str {
        self.name
    }

    fn account(&self) -> &'static str {
        self.account
    }

    fn component(&self) -> &'static str {
        self.component
    }

    fn wakes(&self, cache: &Cache, change: &Change) -> Vec<ObjectKey> {
        (self.wakes)(cache, change)
    }

    fn pass(&self, pass: Pass, key: ObjectKey) -> BoxFuture<'_, Result<Plan, PassError>> {
        Box::pin(async move { Ok((self.plan)(&pass, &key)) })
    }
}

impl Convert for Pass {
    type Successor = control_loop::Pass;

    fn convert(&self) -> Self::Successor {
        let Self { cache, now, last_failure } = self.clone();
        control_loop::Pass { cache: cache.convert(), now, last_failure, grace: Grace::default() }
    }
}

/// One controller with its queue.
#[deprecated(note = "use `run_controllers`")]
pub struct Station {
    inner: Arc<ControllerLoop>,
    /// `None` if the loop runs a built-in controller directly.
    released: Option<Arc<Released>>,
}

/// A controller of the released trait, and the cache that it was given to work on.
struct Released {
    controller: Box<dyn Controller>,
    cache: Mutex<Arc<Cache>>,
}

impl std::fmt::Debug for Station {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.inner.fmt(f)
    }
}

impl Station {
    pub fn new(controller: Box<dyn Controller>, executor: Executor, metrics: Metrics, env: Env) -> Self {
        let released = Arc::new(Released { controller, cache: Mutex::default() });
        let inner =
            ControllerLoop::from_parts(Box::new(Arc::clone(&released)), executor.inner.for_pass(), metrics, env);
        Self { inner: Arc::new(inner), released: Some(released) }
    }

    pub(super) fn from_successor(inner: Arc<ControllerLoop>) -> Self {
        Self { inner, released: None }
    }

    /// Wakes the keys that a change concerns.
    pub fn hear(&self, cache: &Cache, change: &Change) {
        match &self.released {
            Some(released) => self.add(released.controller.wakes(cache, change)),
            None => self.inner.notify(&cache.convert(), &change.convert()),
        }
    }

    pub fn add(&self, keys: Vec<ObjectKey>) {
        self.inner.add(keys);
    }

    /// Works until the scope is cancelled; starts once the cache is complete.
    pub async fn work(self: Arc<Self>, cache: Arc<Cache>, scope: Scope) {
        if let Some(released) = &self.released {
            *released.cache() = Arc::clone(&cache);
        }
        Arc::clone(&self.inner).work(cache.convert(), Grace::default(), scope).await;
    }
}

impl Released {
    fn cache(&self) -> MutexGuard<'_, Arc<Cache>> {
        self.cache.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl control_loop::Controller for Arc<Released> {
    fn name(&self) -> &'static str {
        self.controller.name()
    }

    fn account(&self) -> &'static str {
        self.controller.account()
    }

    /// Its keys come from [`Station::hear`].
    fn wakes(&self, _cache: &informer::Cache, _change: &informer::Change) -> Vec<ObjectKey> {
        Vec::new()
    }

    fn pass(
        &self,
        pass: control_loop::Pass,
        key: ObjectKey,
    ) -> BoxFuture<'_, Result<plan::Plan, control_loop::PassError>> {
        let pass = Pass { cache: Arc::clone(&self.cache()), now: pass.now, last_failure: pass.last_failure };
        Box::pin(async move {
            let planned = self.controller.pass(pass, key).await;
            planned.map(Plan::into_successor).map_err(control_loop::PassError::new)
        })
    }
}

impl Queue {
    /// The pass of a key failed: it comes back after its delay, which is returned.
    #[deprecated(note = "use `run_controllers`")]
    pub fn failed(&mut self, key: &ObjectKey, now: quorate_env::clock::Instant) -> std::time::Duration {
        self.retry(key, now, |delay| delay)
    }
}

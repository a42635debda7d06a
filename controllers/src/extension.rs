//! The kinds, fields and controllers that were added after the first release.
//!
//! The released `Cache`, `Change` and `Kind` are exhaustive and public, so they cannot grow without breaking their
//! users. This module has private counterparts that can. A kind that is in both caches has one watch, which updates
//! this cache first: whatever the base cache shows, this one shows too.

mod cache;
pub(crate) mod observe;

use std::sync::Arc;

use futures::future::BoxFuture;
use jiff::Timestamp;
use quorate_api::name::ObjectKey;

pub(crate) use self::cache::{Cache, Cached, Change, Kind};
use crate::action::Plan;
use crate::grace::Grace;
use crate::runner::{self, PassError, PodFailure};

/// As [`runner::Pass`], on the extended cache.
#[derive(Clone, Debug)]
pub(crate) struct Pass {
    pub(crate) cache: Arc<Cache>,
    pub(crate) now: Timestamp,
    pub(crate) last_failure: Option<PodFailure>,
    pub(crate) grace: Grace,
}

/// As [`runner::Controller`], on the extended cache.
pub(crate) trait Controller: Send + Sync {
    fn name(&self) -> &'static str;
    fn account(&self) -> &'static str;
    fn component(&self) -> &'static str {
        self.account()
    }
    /// The keys that get a first pass without any change.
    fn initial_keys(&self) -> Vec<ObjectKey> {
        Vec::new()
    }
    fn wakes(&self, cache: &Cache, change: &Change) -> Vec<ObjectKey>;
    fn pass(&self, pass: Pass, key: ObjectKey) -> BoxFuture<'_, Result<Plan, PassError>>;
}

/// A controller that decides by the extended cache alone.
#[derive(Debug)]
pub(crate) struct Pure {
    pub(crate) name: &'static str,
    pub(crate) account: &'static str,
    pub(crate) component: &'static str,
    pub(crate) wakes: fn(&Cache, &Change) -> Vec<ObjectKey>,
    pub(crate) plan: fn(&Pass, &ObjectKey) -> Plan,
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

/// Lets the runner drive a [`Controller`]. Its keys come from the extended cache's listener.
pub(crate) struct Adapter {
    pub(crate) controller: Arc<dyn Controller>,
    pub(crate) grace: Grace,
    pub(crate) cache: Arc<Cache>,
}

impl runner::Controller for Adapter {
    fn name(&self) -> &'static str {
        self.controller.name()
    }

    fn account(&self) -> &'static str {
        self.controller.account()
    }

    fn component(&self) -> &'static str {
        self.controller.component()
    }

    fn wakes(&self, _cache: &crate::cache::Cache, _change: &crate::cache::Change) -> Vec<ObjectKey> {
        Vec::new()
    }

    fn pass(&self, pass: runner::Pass, key: ObjectKey) -> BoxFuture<'_, Result<Plan, PassError>> {
        let runner::Pass { now, last_failure, .. } = pass;
        self.controller.pass(Pass { cache: Arc::clone(&self.cache), now, last_failure, grace: self.grace.clone() }, key)
    }
}

/// A released controller with a plan that also reads the extended cache.
pub(crate) struct Amended {
    pub(crate) base: runner::Pure,
    pub(crate) plan: fn(&runner::Pass, &ObjectKey, &Cache) -> Plan,
    pub(crate) cache: Arc<Cache>,
}

impl runner::Controller for Amended {
    fn name(&self) -> &'static str {
        self.base.name
    }

    fn account(&self) -> &'static str {
        self.base.account
    }

    fn component(&self) -> &'static str {
        self.base.component
    }

    fn wakes(&self, cache: &crate::cache::Cache, change: &crate::cache::Change) -> Vec<ObjectKey> {
        (self.base.wakes)(cache, change)
    }

    fn pass(&self, pass: runner::Pass, key: ObjectKey) -> BoxFuture<'_, Result<Plan, PassError>> {
        Box::pin(async move { Ok((self.plan)(&pass, &key, &self.cache)) })
    }
}

//! Counts what a namespace uses of its quotas. Admission adds to `status.used`; this gives back what is not used any more.
//!
//! It counts from the API and not from the cache: a count that lacked an object which was debited before would let a quota be
//! exceeded (docs/decisions/0019). Keys are namespaces.

mod count;
mod plan;
mod watches;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use futures::future::BoxFuture;
use k8s_openapi::api::core::v1::ObjectReference;
use quorate_api::name::ObjectKey;
use quorate_env::clock::Instant;
use quorate_env::{Clock, Env, Scope};
use tokio::sync::watch;

use crate::control_loop::{Controller, ControllerLoop, Pass, PassError};
use crate::informer::{Cache, Change, Delta};
use crate::kind::Kind;
use crate::objects::{Pod, Projected};
use crate::plan::Plan;
use crate::settings::Settings;
use count::Counter;
use watches::Wanted;

const ACCOUNT: &str = "resourcequota-controller";
/// Finds what no change has reported.
const RECOUNT: Duration = Duration::from_mins(5);
/// While a quota names what cannot be counted, such as a custom resource that is not defined yet.
const RECOUNT_UNKNOWN: Duration = Duration::from_secs(10);
/// A namespace rests so many times as long as its count took, so that a large and busy one costs a tenth of a processor.
const REST_FACTOR: u32 = 9;
const MAX_REST: Duration = Duration::from_secs(10);

struct Quotas {
    counter: Counter,
    wanted: watch::Sender<Wanted>,
    resting: Mutex<BTreeMap<ObjectKey, Instant>>,
    clock: Clock,
}

/// The controller, with its watches of the kinds that the cache lacks.
pub(crate) fn control_loop(settings: &Settings, env: &Env, scope: &Scope) -> Arc<ControllerLoop> {
    let (client, (wanted, told)) = ((settings.client_for)(ACCOUNT), watch::channel(Wanted::new()));
    let counter = Counter::new(client.clone(), env.clock.clone());
    let quotas = Quotas { counter, wanted, resting: Mutex::default(), clock: env.clock.clone() };
    let control_loop = Arc::new(ControllerLoop::new(Box::new(quotas), settings, env, scope));
    let watches = watches::Watches { client, wanted: told, control_loop: Arc::clone(&control_loop), env: env.clone() };
    scope.spawn_lasting_until_cancelled("quota-kinds", watches.keep_up(scope.child("quota")));
    control_loop
}

/// The key of what has come, gone, or changed so.
fn touched<K>(delta: &Delta<K>, matters: fn(&K, &K) -> bool) -> Option<&ObjectKey> {
    delta.old.as_ref().zip(delta.new.as_ref()).is_none_or(|(old, new)| matters(old, new)).then_some(&delta.key)
}

/// The Unix second from which a terminating pod no longer counts. On a lost node, no change marks that moment.
fn overdue_at(pod: &Pod) -> Option<i64> {
    let due = pod.metadata.deletion_timestamp.as_ref()?.0.as_second();
    Some(due.saturating_add(pod.metadata.deletion_grace_period_seconds?).saturating_add(1))
}

impl Controller for Quotas {
    fn name(&self) -> &'static str {
        "resource_quota"
    }

    fn account(&self) -> &'static str {
        ACCOUNT
    }

    fn subject(&self, cache: &Cache, key: &ObjectKey) -> Option<ObjectReference> {
        cache.reference(Kind::Namespace, key)
    }

    fn wakes(&self, cache: &Cache, change: &Change) -> Vec<ObjectKey> {
        let key = match change {
            Change::ResourceQuota(delta) => touched(delta, |old, new| {
                let (was, is) = (&old.status, &new.status);
                old.spec != new.spec || was.hard != is.hard || was.used.names().ne(is.used.names())
            }),
            // Only a pod whose spec has changed can be in a resize, which its status ends.
            Change::Pod(delta) => touched(delta, |old, new| {
                old.is_finished() != new.is_finished() || new.generation() > 1 || overdue_at(old) != overdue_at(new)
            }),
            Change::Service(delta) => Some(&delta.key),
            Change::PersistentVolumeClaim(delta) => Some(&delta.key),
            _ => None,
        };
        let has_quotas = |namespace: &&str| {
            matches!(change, Change::ResourceQuota(_)) || !cache.quotas.select(namespace, |_| true).is_empty()
        };
        key.and_then(|key| key.namespace.as_deref()).filter(has_quotas).map(ObjectKey::cluster).into_iter().collect()
    }

    fn pass(&self, pass: Pass, key: ObjectKey) -> BoxFuture<'_, Result<Plan, PassError>> {
        Box::pin(async move {
            let began = self.clock.now();
            let until = self.resting().get(&key).copied();
            if let Some(until) = until.filter(|until| *until > began) {
                return Ok(Plan { look_again: Some(until - began), ..Plan::nothing() });
            }
            let quotas = self.counter.quotas(&key.name).await?;
            if quotas.is_empty() {
                self.resting().remove(&key);
                self.wanted.send_if_modified(|wanted| watches::want(wanted, &key.name, BTreeSet::new()));
                return Ok(Plan::nothing());
            }
            let (tallies, kinds) = self.counter.count(&key.name, quotas, pass.now).await?;
            self.wanted.send_if_modified(|wanted| watches::want(wanted, &key.name, kinds));
            let ended = self.clock.now();
            self.resting().insert(key.clone(), ended + ((ended - began) * REST_FACTOR).min(MAX_REST));
            let mut plan = plan::plan(&tallies, self.counter.quotas(&key.name).await?);
            let terminating = pass.cache.pods.select(&key.name, |pod| pod.is_deleting() && !pod.is_finished());
            let due = terminating.iter().filter_map(|pod| overdue_at(pod));
            if let Some(second) = due.filter(|second| *second > pass.now.as_second()).min() {
                super::look_again_at(&mut plan, second, pass.now);
            }
            Ok(plan)
        })
    }
}

impl Quotas {
    fn resting(&self) -> MutexGuard<'_, BTreeMap<ObjectKey, Instant>> {
        self.resting.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

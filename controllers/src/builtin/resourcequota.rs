//! Counts what a namespace uses of its quotas. Admission adds to `status.used`; this gives back what is not used any more.
//!
//! A count that lacked an object which was debited before would let a quota be exceeded (docs/decisions/0019). So pods are
//! counted from the cache only where it provably has them all. Other kinds are listed when they change. Keys are namespaces.

mod backlog;
mod cached;
mod count;
mod plan;
mod watches;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use futures::future::BoxFuture;
use k8s_openapi::api::core::v1::ObjectReference;
use quorate_api::name::ObjectKey;
use quorate_env::{Clock, Env, Scope};
use tokio::sync::watch;

use crate::control_loop::{Controller, ControllerLoop, Pass, PassError};
use crate::informer::{Cache, Change, Delta};
use crate::kind::Kind;
use crate::objects::{Pod, Projected, ResourceQuota};
use crate::plan::Plan;
use crate::settings::Settings;
use backlog::{Backlog, Kinds};
use cached::{Census, Unknown};
use count::Counter;
use watches::Wanted;

const ACCOUNT: &str = "resourcequota-controller";
/// Finds what no change has reported.
const RECOUNT: Duration = Duration::from_mins(5);
/// While a quota names what cannot be counted, such as a custom resource that is not defined yet.
const RECOUNT_UNKNOWN: Duration = Duration::from_secs(10);

struct Quotas {
    counter: Counter,
    census: Census,
    wanted: watch::Sender<Wanted>,
    backlogs: Backlogs,
    clock: Clock,
}

/// By namespace, for as long as it has quotas.
#[derive(Clone, Default)]
struct Backlogs(Arc<Mutex<BTreeMap<String, Backlog>>>);

impl Backlogs {
    fn with<T>(&self, namespace: &str, change: impl FnOnce(&mut Backlog) -> T) -> T {
        change(self.0.lock().unwrap_or_else(PoisonError::into_inner).entry(namespace.to_owned()).or_default())
    }

    /// Returns the key to wake.
    fn note(&self, namespace: &str, changed: Kinds) -> ObjectKey {
        self.with(namespace, |backlog| backlog.note(changed));
        ObjectKey::cluster(namespace)
    }

    /// A new backlog begins with a count of all kinds, so no change is lost.
    fn remove(&self, namespace: &str) {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).remove(namespace);
    }
}

/// The controller, with its watches of the kinds that the cache lacks.
pub(crate) fn control_loop(settings: &Settings, env: &Env, scope: &Scope) -> Arc<ControllerLoop> {
    let (client, (wanted, told)) = ((settings.client_for)(ACCOUNT), watch::channel(Wanted::new()));
    let counter = Counter::new(client.clone(), env.clock.clone());
    let backlogs = Backlogs::default();
    let quotas =
        Quotas { counter, census: Census::default(), wanted, backlogs: backlogs.clone(), clock: env.clock.clone() };
    let control_loop = Arc::new(ControllerLoop::new(Box::new(quotas), settings, env, scope));
    let watches =
        watches::Watches { client, wanted: told, backlogs, control_loop: Arc::clone(&control_loop), env: env.clone() };
    scope.spawn_lasting_until_cancelled("quota-kinds", watches.keep_up(scope.child("quota")));
    control_loop
}

/// Whether the object has come, gone, or changed so.
fn is_touched<K>(delta: &Delta<K>, matters: fn(&K, &K) -> bool) -> bool {
    delta.old.as_ref().zip(delta.new.as_ref()).is_none_or(|(old, new)| matters(old, new))
}

fn has_other_terms(old: &ResourceQuota, new: &ResourceQuota) -> bool {
    old.uid() != new.uid()
        || old.spec != new.spec
        || old.status.hard != new.status.hard
        || old.status.used.names().ne(new.status.used.names())
}

/// Any change of a resized pod counts, because its status reports when the resize is complete.
fn has_other_usage(old: &Pod, new: &Pod) -> bool {
    old.uid() != new.uid()
        || old.is_finished() != new.is_finished()
        || new.may_be_resized()
        || overdue_at(old) != overdue_at(new)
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
        if let Change::Pod(delta) = change {
            self.census.note(cache, delta);
        }

        let only = |kind: Kind| Kinds::one(kind.resource());
        let (key, changed) = match change {
            Change::ResourceQuota(delta) if is_touched(delta, has_other_terms) => (&delta.key, Kinds::All),
            // The debit of a pod may arrive after that pod has gone again.
            Change::ResourceQuota(delta) => (&delta.key, Kinds::default()),
            Change::Pod(delta) if is_touched(delta, has_other_usage) => (&delta.key, only(Kind::Pod)),
            Change::Service(delta) => (&delta.key, only(Kind::Service)),
            Change::PersistentVolumeClaim(delta) => (&delta.key, only(Kind::PersistentVolumeClaim)),
            _ => return Vec::new(),
        };

        let matters = |namespace: &&str| matches!(change, Change::ResourceQuota(_)) || has_quotas(cache, namespace);
        let namespace = key.namespace.as_deref().filter(matters);
        namespace.map(|namespace| self.backlogs.note(namespace, changed)).into_iter().collect()
    }

    fn pass(&self, pass: Pass, key: ObjectKey) -> BoxFuture<'_, Result<Plan, PassError>> {
        Box::pin(async move {
            let namespace = key.name.as_str();
            if !has_quotas(&pass.cache, namespace) {
                self.backlogs.remove(namespace);
                self.census.forget(namespace);
                self.wanted.send_if_modified(|wanted| watches::want(wanted, namespace, BTreeSet::new()));
                return Ok(Plan::nothing());
            }

            let snapshot = self.census.read(&pass.cache, namespace);
            let running = snapshot.pods.iter().filter(|(pod, _)| !pod.is_finished());
            let seconds = running.filter_map(|(pod, number)| Some((overdue_at(pod)?, *number)));
            let (overdue, coming): (Vec<_>, Vec<_>) = seconds.partition(|(second, _)| *second <= pass.now.as_second());
            let overdue = overdue.iter().map(|(_, number)| number).sum();

            let news = self.backlogs.with(namespace, |backlog| backlog.begin(pass.is_retry, overdue));
            let from_cache = match cached::plan(&snapshot, pass.now) {
                // Asked after the quotas were read, so that no claim was debited under a class that this does not see.
                Ok((_, given_back)) if self.counter.is_shared_with_claims(&given_back).await? => {
                    Err(Unknown::NotCached)
                }
                planned => planned.map(|(plan, _)| plan),
            };
            let unknown = from_cache.as_ref().err().copied();
            let to_list = self.backlogs.with(namespace, |own| own.take(unknown, news, self.clock.now()));
            let mut plan = match to_list {
                Some(kinds) => self.list(namespace, &kinds, &pass).await?,
                None => from_cache.unwrap_or_default(),
            };

            let now = self.clock.now();
            plan.look_again_in(self.backlogs.with(namespace, |own| own.next(now)).saturating_duration_since(now));
            if let Some((second, _)) = coming.into_iter().min() {
                super::look_again_at(&mut plan, second, pass.now);
            }
            Ok(plan)
        })
    }
}

fn has_quotas(cache: &Cache, namespace: &str) -> bool {
    !cache.quotas.select(namespace, |_| true).is_empty()
}

impl Quotas {
    async fn list(&self, namespace: &str, changed: &Kinds, pass: &Pass) -> Result<Plan, PassError> {
        let began = self.clock.now();
        let quotas = self.counter.quotas(namespace).await?;
        let (tallies, kinds) = self.counter.count(namespace, quotas, changed, pass.now).await?;
        self.wanted.send_if_modified(|wanted| watches::want(wanted, namespace, kinds));

        let plan = plan::plan(&tallies, self.counter.quotas(namespace).await?);
        let recount_in = plan.look_again.unwrap_or(RECOUNT);
        self.backlogs.with(namespace, |backlog| backlog.counted(recount_in, began, self.clock.now()));
        // The next pass counts the pods, which these lists may have left out.
        Ok(Plan { look_again: Some(Duration::ZERO), ..plan })
    }
}

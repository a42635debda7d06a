//! Watches of the metadata of kinds that some quota counts, for as long as one does. They keep nothing, and only wake.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use futures::{StreamExt, pin_mut};
use kube::api::{Api, DynamicObject, PartialObjectMeta};
use kube::runtime::watcher::{self, Event};
use quorate_api::name::ObjectKey;
use quorate_env::{Backoff, Env, Scope};
use tokio::sync::watch;

use crate::control_loop::ControllerLoop;
use crate::informer::{RETRY_INITIAL, RETRY_MAX};
use crate::kind::{Kind, ResourceType};

/// The shared cache tells of these.
const CACHED: [Kind; 4] = [Kind::Pod, Kind::Service, Kind::PersistentVolumeClaim, Kind::ResourceQuota];

/// In which namespaces each kind is counted.
pub(super) type Wanted = BTreeMap<ResourceType, BTreeSet<String>>;

/// Tells whether that changes which kinds are wanted at all.
pub(super) fn want(wanted: &mut Wanted, namespace: &str, kinds: BTreeSet<ResourceType>) -> bool {
    let before: Vec<ResourceType> = wanted.keys().cloned().collect();
    wanted.retain(|_, namespaces| {
        namespaces.remove(namespace);
        !namespaces.is_empty()
    });
    for kind in kinds.into_iter().filter(|kind| !CACHED.iter().any(|cached| cached.is(kind))) {
        wanted.entry(kind).or_default().insert(namespace.to_owned());
    }
    wanted.keys().ne(&before)
}

#[derive(Clone)]
pub(super) struct Watches {
    pub(super) client: kube::Client,
    pub(super) wanted: watch::Receiver<Wanted>,
    pub(super) control_loop: Arc<ControllerLoop>,
    pub(super) env: Env,
}

impl Watches {
    pub(super) async fn keep_up(mut self, scope: Scope) {
        let mut running: BTreeMap<ResourceType, Scope> = BTreeMap::new();
        while self.wanted.changed().await.is_ok() {
            let kinds: Vec<ResourceType> = self.wanted.borrow_and_update().keys().cloned().collect();
            for (_, watch) in running.extract_if(.., |kind, _| !kinds.contains(kind)) {
                watch.cancel();
            }
            for kind in kinds {
                running.entry(kind.clone()).or_insert_with(|| {
                    let watch = scope.child(&kind.plural);
                    watch.spawn_lasting_until_cancelled("watch", self.clone().follow(kind));
                    watch
                });
            }
        }
    }

    async fn follow(self, kind: ResourceType) {
        let api: Api<PartialObjectMeta<DynamicObject>> = Api::all_with(self.client.clone(), &kind.for_kube());
        let events = quorate_reflector::watcher(api, watcher::Config::default());
        pin_mut!(events);
        let mut backoff = Backoff::new(RETRY_INITIAL, RETRY_MAX, self.env.random.clone());
        while let Some(event) = events.next().await {
            match event {
                Ok(Event::Delete(object)) => self.wake(&kind, object.metadata.namespace.as_deref()),
                // Anything may have gone while nobody watched.
                Ok(Event::InitDone) => {
                    backoff.reset();
                    self.wake(&kind, None);
                }
                Ok(Event::Init | Event::InitApply(_) | Event::Apply(_)) => {}
                Err(error) => {
                    tracing::debug!(%error, kind = %kind.kind, "watch interrupted");
                    self.env.clock.sleep(backoff.next_delay()).await;
                }
            }
        }
    }

    fn wake(&self, kind: &ResourceType, only: Option<&str>) {
        let wanted = self.wanted.borrow();
        let namespaces = wanted.get(kind).into_iter().flatten().filter(|own| only.is_none_or(|only| only == *own));
        self.control_loop.add(namespaces.map(ObjectKey::cluster).collect());
    }
}

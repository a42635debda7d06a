//! Watches of the metadata of kinds that some quota counts, for as long as one does. They keep nothing, and only wake.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use futures::StreamExt;
use kube::api::{Api, DynamicObject, PartialObjectMeta};
use quorate_env::{Env, Scope};
use quorate_reflector::{Event, Watch};
use tokio::sync::watch;

use super::Backlogs;
use super::backlog::Kinds;
use crate::control_loop::ControllerLoop;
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
    pub(super) backlogs: Backlogs,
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
        let mut events = Watch::new(api, &self.env).optional().events::<PartialObjectMeta<DynamicObject>>();
        while let Some(event) = events.next().await {
            match event {
                Event::Delete(object) => self.wake(&kind, object.metadata.namespace.as_deref()),
                // Anything may have gone while nobody watched.
                Event::InitDone => self.wake(&kind, None),
                Event::Init | Event::InitApply(_) | Event::Apply(_) => {}
            }
        }
    }

    fn wake(&self, kind: &ResourceType, only: Option<&str>) {
        let wanted = self.wanted.borrow();
        let namespaces = wanted.get(kind).into_iter().flatten().filter(|own| only.is_none_or(|only| only == *own));
        self.control_loop.add(namespaces.map(|own| self.backlogs.note(own, Kinds::one(kind.clone()))).collect());
    }
}

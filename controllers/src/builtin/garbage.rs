//! The garbage collector: what all owners have left is deleted; owners that wait for their dependents are held.
//!
//! The graph comes from watches of the metadata of every kind that can be deleted, and for the most numerous objects (pods,
//! nodes and their Leases) from the shared cache. Keys are uids.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use futures::future::BoxFuture;
use k8s_openapi::api::core::v1::ObjectReference;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{ListMeta, OwnerReference};
use kube::api::ListParams;
use quorate_api::name::ObjectKey;
use quorate_api::validate::name_is_path_segment;
use quorate_env::{Clock, Env, Scope};
use quorate_reflector::client::typed;
use serde::Deserialize;
use serde::de::DeserializeOwned;

use crate::control_loop::{Controller, ControllerLoop, Pass, PassError};
use crate::discovery::{Found, discover};
use crate::executor::object_path;
use crate::grace::Grace;
use crate::informer::{Cache, Change};
use crate::kind::{Kind, ResourceType};
use crate::plan::{Action, Event, Plan, Target};
use crate::settings::Settings;

mod graph;
mod observe;
mod plan;
#[cfg(test)]
mod tests;

use graph::{Graph, Item};
use plan::{Owner, plan};

const ACCOUNT: &str = "generic-garbage-collector";
/// How often the list of kinds is read anew.
const REDISCOVERY: Duration = Duration::from_secs(30);
/// After a definition has changed, more are waited for so long: they come in dozens.
const GATHERING: Duration = Duration::from_millis(500);
/// How long the first lists may take. After that the collector works with what it has: an owner that the graph lacks
/// is always asked for by name before anything is deleted.
const FIRST_LISTS: Duration = Duration::from_secs(30);
const ANSWER_LIMIT: Duration = Duration::from_secs(30);
const CLAIMS_PER_PAGE: u32 = 500;
const METADATA_LIST: &str = "application/json;as=PartialObjectMetadataList;g=meta.k8s.io;v=v1";

/// What watches and passes share.
#[derive(Debug, Default)]
pub(crate) struct Shared {
    graph: Mutex<Graph>,
    kinds: Mutex<Vec<ResourceType>>,
    /// A CustomResourceDefinition or an APIService has changed.
    kinds_changed: tokio::sync::Notify,
    unlisted: tokio::sync::watch::Sender<Option<BTreeSet<ResourceType>>>,
}

impl Shared {
    fn graph(&self) -> MutexGuard<'_, Graph> {
        self.graph.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Resolves once every kind that was found has been listed.
    async fn listed(&self) {
        let mut unlisted = self.unlisted.subscribe();
        while !unlisted.borrow_and_update().as_ref().is_some_and(BTreeSet::is_empty) {
            if unlisted.changed().await.is_err() {
                return;
            }
        }
    }

    /// The resource an owner reference speaks of.
    fn resource_of(&self, reference: &OwnerReference) -> Option<ResourceType> {
        let (group, _) = reference.api_version.split_once('/').unwrap_or(("", ""));
        let kinds = self.kinds.lock().unwrap_or_else(PoisonError::into_inner);
        kinds.iter().find(|own| own.group == group && own.kind == reference.kind).cloned()
    }
}

pub(crate) struct GarbageCollector {
    client: kube::Client,
    clock: Clock,
    shared: Arc<Shared>,
    cached: observe::CachedKinds,
}

impl std::fmt::Debug for GarbageCollector {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("GarbageCollector")
    }
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct Partial {
    metadata: k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta,
}

#[derive(Debug, Deserialize)]
struct PartialList {
    #[serde(default)]
    metadata: ListMeta,
    /// An empty list of metadata has `null`.
    items: Option<Vec<Partial>>,
}

impl Controller for GarbageCollector {
    fn name(&self) -> &'static str {
        "garbage_collector"
    }

    fn account(&self) -> &'static str {
        ACCOUNT
    }

    fn subject(&self, _cache: &Cache, key: &ObjectKey) -> Option<ObjectReference> {
        self.shared.graph().get(&key.name).map(Item::reference)
    }

    fn wakes(&self, _cache: &Cache, change: &Change) -> Vec<ObjectKey> {
        self.cached.absorb(&self.shared, change).into_iter().map(ObjectKey::cluster).collect()
    }

    fn pass(&self, _pass: Pass, key: ObjectKey) -> BoxFuture<'_, Result<Plan, PassError>> {
        Box::pin(async move {
            let Some(item) = self.shared.graph().get(&key.name).cloned() else { return Ok(Plan::nothing()) };
            let orphaned_by = item.owners.iter().find(|owner| self.shared.graph().has_orphaned(&owner.uid));
            if let Some(owner) = orphaned_by {
                return Ok(Plan::of(vec![plan::without_owner(&item, &owner.uid)]));
            }
            let mut owners = Vec::with_capacity(item.owners.len());
            for reference in &item.owners {
                owners.push(self.owner(&item, reference).await?);
            }
            let mut dependents = self.shared.graph().dependents(&key.name);
            if item.orphans_dependents() {
                let claims = self.owned_claims(&item).await?;
                dependents.retain(|known| claims.iter().all(|claim| claim.uid != known.uid));
                dependents.extend(claims);
                self.shared.graph().note_orphaning(&item.uid);
            }
            let mut plan = plan(&item, &owners, &dependents);
            plan.actions.splice(0..0, self.elsewhere(&item).map(Action::Event));
            Ok(plan)
        })
    }
}

impl GarbageCollector {
    /// The outer error is a bad request or a timeout, the inner one the client's.
    async fn read<T: DeserializeOwned>(&self, request: http::request::Builder) -> Result<kube::Result<T>, PassError> {
        let answer = typed::request(&self.client, request.body(Vec::new()).map_err(PassError::new)?);
        let timed_out = |_| PassError::new(format!("no answer within {} s", ANSWER_LIMIT.as_secs()));
        self.clock.timeout(ANSWER_LIMIT, answer).await.map_err(timed_out)
    }

    /// Asks the API: a claim that the watch has not shown yet would be deleted by the next leader, once its owner is gone.
    async fn owned_claims(&self, owner: &Item) -> Result<Vec<Item>, PassError> {
        let resource = Arc::new(Kind::PersistentVolumeClaim.resource());
        let collection = kube::core::Request::new(resource.path(owner.key.namespace.as_deref()));
        let mut page = ListParams::default().limit(CLAIMS_PER_PAGE);
        let mut owned = Vec::new();

        loop {
            let uri = collection.list(&page).map_err(PassError::new)?.into_parts().0.uri;
            let list: PartialList =
                self.read(http::Request::get(uri).header(http::header::ACCEPT, METADATA_LIST)).await??;
            let claims = list.items.into_iter().flatten().filter_map(|claim| Item::of(&resource, claim.metadata));
            owned.extend(claims.filter(|claim| claim.owners.iter().any(|reference| reference.uid == owner.uid)));

            page.continue_token = list.metadata.continue_.filter(|token| !token.is_empty());
            if page.continue_token.is_none() {
                return Ok(owned);
            }
        }
    }

    /// An owner that lives in another namespace owns nothing here.
    fn elsewhere(&self, item: &Item) -> Option<Event> {
        let graph = self.shared.graph();
        let is_elsewhere = |owner: &&OwnerReference| {
            let known = graph.get(&owner.uid).and_then(|known| known.key.namespace.clone());
            known.is_some() && known != item.key.namespace
        };
        let owner = item.owners.iter().find(is_elsewhere)?;
        let namespace = item.key.namespace.clone().unwrap_or_default();
        let OwnerReference { api_version, kind, name, uid, .. } = owner;
        let shown = format!("[{api_version}/{kind}, namespace: {namespace}, name: {name}, uid: {uid}]");
        Some(Event {
            about: item.reference(),
            warning: true,
            reason: "OwnerRefInvalidNamespace",
            action: "OwnerRefInvalidNamespace",
            text: format!("ownerRef {shown} does not exist in namespace \"{namespace}\""),
        })
    }

    /// Does the owner still live? The graph may say yes; only the API itself may say no.
    async fn owner(&self, item: &Item, reference: &OwnerReference) -> Result<Owner, PassError> {
        if let Some(known) = self.shared.graph().get(&reference.uid)
            && known.is_meant_by(item, reference)
        {
            return Ok(if known.awaits_dependents() { Owner::Waiting } else { Owner::Lives });
        }
        if self.shared.graph().has_departed(&reference.uid) && !quorate_env::bugs::happens("owner-by-name") {
            return Ok(Owner::Gone);
        }
        let Some(resource) = self.shared.resource_of(reference) else {
            return Err(PassError::new(format!(
                "no resource is known for {} {}",
                reference.api_version, reference.kind
            )));
        };
        if resource.namespaced && item.key.namespace.is_none() {
            return Err(PassError::new(format!(
                "a cluster-wide object names {} {} as its owner",
                reference.kind, reference.name
            )));
        }
        // Anybody writes this name, and the collector may get everything: `n1/proxy/…` would lead it into a node.
        if reference.name.is_empty() || !name_is_path_segment(&reference.name, false).is_empty() {
            return Err(PassError::new(format!("no {} can have the name {:?}", reference.kind, reference.name)));
        }
        let namespace = item.key.namespace.clone().filter(|_| resource.namespaced);
        let target = Target { resource, namespace, name: reference.name.clone() };
        match self.read::<Partial>(http::Request::get(object_path(&target, None))).await? {
            Ok(found) if found.metadata.uid.as_deref() == Some(&reference.uid) => {
                let waits = found.metadata.deletion_timestamp.is_some()
                    && found.metadata.finalizers.iter().flatten().any(|own| own == graph::FOREGROUND);
                Ok(if waits { Owner::Waiting } else { Owner::Lives })
            }
            Ok(_replaced) if quorate_env::bugs::happens("owner-by-name") => Ok(Owner::Lives),
            Ok(_replaced) => Ok(Owner::Gone),
            // A bare 404 says only that this version is no longer served.
            Err(kube::Error::Api(status)) if status.reason == "NotFound" => Ok(Owner::Gone),
            Err(error) => Err(error.into()),
        }
    }
}

/// The collector before its start, when it only takes the changes of the shared cache.
pub(crate) struct Collection(observe::Observer);

impl Collection {
    pub(crate) fn new(settings: &Settings, cache: &Arc<Cache>, env: &Env, scope: &Scope) -> Self {
        let (client, shared) = ((settings.client_for)(ACCOUNT), Arc::new(Shared::default()));
        let (clock, cached) = (env.clock.clone(), observe::CachedKinds::default());
        let collector = GarbageCollector { client: client.clone(), clock, shared: Arc::clone(&shared), cached };
        let control_loop = Arc::new(ControllerLoop::new(Box::new(collector), settings, env, scope));
        Self(observe::Observer { client, shared, cache: Arc::clone(cache), control_loop, env: env.clone() })
    }

    pub(crate) fn control_loop(&self) -> Arc<ControllerLoop> {
        Arc::clone(&self.0.control_loop)
    }

    /// Starts the watches and the work; both end with the scope.
    pub(crate) fn start(self, scope: &Scope) {
        let observe::Observer { shared, cache, control_loop, env, .. } = self.0.clone();
        scope.spawn_lasting_until_cancelled("garbage-kinds", keep_up(self.0, scope.child("garbage")));
        let work_scope = scope.clone();
        scope.spawn_lasting("garbage-work", async move {
            tokio::select! {
                () = work_scope.cancelled() => return,
                outcome = env.clock.timeout(FIRST_LISTS, shared.listed()) => {
                    if outcome.is_err() {
                        tracing::warn!("some kinds could not be listed yet; collecting without them");
                    }
                }
            }
            control_loop.work(cache, Grace::default(), work_scope).await;
        });
    }
}

/// Watches every kind there is, and lets go of those that are no more.
async fn keep_up(observer: observe::Observer, scope: Scope) {
    let mut watched: BTreeMap<ResourceType, Scope> = BTreeMap::new();
    loop {
        match discover(&observer.client).await {
            Ok(found) => follow_kinds(&observer, &scope, &mut watched, found),
            Err(error) => tracing::debug!(%error, "the kinds could not be read"),
        }
        tokio::select! {
        () = observer.env.clock.sleep(if watched.is_empty() { GATHERING } else { REDISCOVERY }) => {}
        () = observer.shared.kinds_changed.notified() => observer.env.clock.sleep(GATHERING).await,
        }
    }
}

fn follow_kinds(
    observer: &observe::Observer,
    scope: &Scope,
    watched: &mut BTreeMap<ResourceType, Scope>,
    found: Vec<Found>,
) {
    let all: Vec<ResourceType> = found.iter().map(|own| own.resource.clone()).collect();
    *observer.shared.kinds.lock().unwrap_or_else(PoisonError::into_inner) = all;
    let collectable = |own: &Found| own.listable && own.watchable && own.deletable && own.resource.kind != "Event";
    let wanted: BTreeSet<ResourceType> =
        found.into_iter().filter(collectable).map(|own| own.resource).filter(|own| !observe::is_cached(own)).collect();
    watched.retain(|resource, watch| {
        let stays = wanted.contains(resource);
        if !stays {
            watch.cancel();
            observer.shared.graph().forget(resource);
        }
        stays
    });
    let new: Vec<ResourceType> = wanted.into_iter().filter(|own| !watched.contains_key(own)).collect();
    observer.shared.unlisted.send_modify(|left| {
        left.get_or_insert_default().extend(new.iter().cloned());
    });
    for resource in new {
        let watch = scope.child(&resource.plural);
        observer.clone().start(resource.clone(), &watch);
        watched.insert(resource, watch);
    }
}

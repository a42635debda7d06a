//! One watch per kind, which fills the cache and tells the runner of every change.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt;
use futures::stream::BoxStream;
use kube::runtime::watcher::{self, Event};
use quorate_api::name::ObjectKey;
use quorate_env::{Backoff, Env, Scope};

use crate::cache::{Cache, Cached, Change, Delta, KindVisitor, Store, for_each_kind, parse_revision};
use crate::controller::rootca::CONFIG_MAP_NAME;
use crate::controller::tokencleaner::SECRET_TYPE;
use crate::projection::Projected;
use crate::resource::{Kind, ResourceType};

pub const RETRY_INITIAL: Duration = Duration::from_millis(100);
pub const RETRY_MAX: Duration = Duration::from_secs(5);
const BY_NAME: &str = "metadata.name";
const BY_TYPE: &str = "type";

/// Gets every change, in the order of its kind's watch.
pub type Listener = Arc<dyn Fn(&Change) + Send + Sync>;

#[derive(Clone)]
pub(crate) struct Observer {
    pub(crate) client: kube::Client,
    pub(crate) cache: Arc<Cache>,
    pub(crate) listener: Listener,
    pub(crate) env: Env,
    pub(crate) scope: Scope,
}

/// Watches every kind that the cache has: it counts as listed only once all of them are.
pub fn start(client: &kube::Client, cache: &Arc<Cache>, listener: &Listener, env: &Env, scope: &Scope) {
    for_each_kind(&Observer {
        client: client.clone(),
        cache: Arc::clone(cache),
        listener: Arc::clone(listener),
        env: env.clone(),
        scope: scope.clone(),
    });
}

/// The field, and the value of it, that objects of a kind are watched by, where it is not all of them.
fn selector(kind: Kind) -> Option<(&'static str, &'static str)> {
    match kind {
        Kind::ConfigMap => Some((BY_NAME, CONFIG_MAP_NAME)),
        Kind::Secret => Some((BY_TYPE, SECRET_TYPE)),
        Kind::TokenSecret => Some((BY_TYPE, crate::controller::tokens::SECRET_TYPE)),
        _ => None,
    }
}

/// Whether the watches tell of an object: of some kinds only a part is watched.
pub fn is_watched(kind: Kind, key: &ObjectKey) -> bool {
    let in_namespace = kind.namespace().is_none_or(|only| key.namespace.as_deref() == Some(only));
    in_namespace
        && match selector(kind) {
            None => true,
            Some((BY_NAME, name)) => key.name == name,
            // Its key does not say.
            Some(_) => false,
        }
}

impl KindVisitor for Observer {
    fn visit<K: Cached>(&self) {
        let fields = selector(K::KIND).map(|(field, value)| format!("{field}={value}"));
        let config = fields.map_or_else(watcher::Config::default, |fields| watcher::Config::default().fields(&fields));
        let events = quorate_reflector::watcher(K::api(self.client.clone()), config);
        let (cache, listener, mut listed) = (Arc::clone(&self.cache), Arc::clone(&self.listener), Listed::default());
        self.follow(&K::KIND.resource(), events, move |event| {
            for delta in absorb(map(event, |object| Arc::new(lean(object))), K::store(&cache), &mut listed) {
                listener(&K::change(delta));
            }
        });
    }
}

impl Observer {
    /// Starts the task that hands each event to `handle`, and backs off after errors.
    pub(crate) fn follow<T: Send + 'static>(
        &self,
        resource: &ResourceType,
        mut events: BoxStream<'static, Result<Event<T>, watcher::Error>>,
        mut handle: impl FnMut(Event<T>) + Send + 'static,
    ) {
        let (env, plural) = (self.env.clone(), resource.plural.clone());
        self.scope.spawn_lasting_until_cancelled(&format!("watch-{plural}"), async move {
            let mut backoff = Backoff::new(RETRY_INITIAL, RETRY_MAX, env.random.clone());
            while let Some(event) = events.next().await {
                match event {
                    Ok(event) => {
                        // `Init` precedes every attempt to list, also one that fails.
                        if !matches!(event, Event::Init) {
                            backoff.reset();
                        }
                        handle(event);
                    }
                    Err(error) => {
                        tracing::debug!(%error, resource = %plural, "watch interrupted");
                        env.clock.sleep(backoff.next_delay()).await;
                    }
                }
            }
        });
    }
}

/// A list on its way.
#[derive(Debug, Default)]
pub(crate) struct Listed {
    keys: BTreeSet<ObjectKey>,
    newest: u64,
}

pub(crate) fn absorb<K: Projected>(event: Event<Arc<K>>, store: &Store<K>, listed: &mut Listed) -> Vec<Delta<K>> {
    match event {
        Event::Init => {
            *listed = Listed::default();
            Vec::new()
        }
        Event::InitApply(object) => {
            listed.keys.insert(object.key());
            listed.newest = listed.newest.max(parse_revision(object.resource_version()));
            vec![store.put_listed_shared(object)]
        }
        Event::InitDone => {
            let Listed { keys, newest } = std::mem::take(listed);
            store.retain(&keys, newest)
        }
        Event::Apply(object) => vec![store.put_shared(object)],
        Event::Delete(object) => vec![store.remove(&object.key(), parse_revision(object.resource_version()))],
    }
}

pub(crate) fn map<A, B>(event: Event<A>, convert: impl FnOnce(A) -> B) -> Event<B> {
    match event {
        Event::Init => Event::Init,
        Event::InitApply(object) => Event::InitApply(convert(object)),
        Event::InitDone => Event::InitDone,
        Event::Apply(object) => Event::Apply(convert(object)),
        Event::Delete(object) => Event::Delete(convert(object)),
    }
}

/// Nobody plans by managed fields, and they are the largest part of the metadata.
pub(crate) fn lean<K: kube::Resource>(mut object: K) -> K {
    object.meta_mut().managed_fields = None;
    object
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cache::{Effect, Pending};
    use crate::projection::Pod;

    fn pod(name: &str, version: &str) -> Pod {
        let mut pod = Pod::default();
        pod.metadata.name = Some(name.to_owned());
        pod.metadata.namespace = Some("a".to_owned());
        pod.metadata.uid = Some(name.to_owned());
        pod.metadata.resource_version = Some(version.to_owned());
        pod
    }

    #[test]
    fn a_list_shows_nothing_before_its_end() {
        let (cache, mut listed) = (Cache::default(), Listed::default());
        let mut absorb = |event| absorb(map(event, Arc::new), &cache.pods, &mut listed);
        let ours = pod("z", "5");
        let (kind, uid) = (Kind::Pod, ours.uid().to_owned());
        let pending = Pending { kind, key: ours.key(), uid, effect: Effect::Written(5) };
        absorb(Event::Init);
        absorb(Event::InitApply(pod("a", "9")));
        assert!(!cache.shows(&pending) && cache.lacks(&pending), "a newer one was listed, ours was not yet");
        absorb(Event::InitApply(ours));
        absorb(Event::InitDone);
        assert!(cache.shows(&pending) && !cache.lacks(&pending));
    }

    #[test]
    fn what_no_watch_tells_of_is_not_waited_for() {
        let named = |namespace: &str, name: &str| ObjectKey::namespaced(namespace, name);
        assert!(is_watched(Kind::ConfigMap, &named("a", CONFIG_MAP_NAME)) && is_watched(Kind::Pod, &named("a", "x")));
        assert!(!is_watched(Kind::ConfigMap, &named("a", "x")));
        assert!(is_watched(Kind::Lease, &named("kube-node-lease", "n")) && !is_watched(Kind::Lease, &named("a", "n")));
        assert!(!is_watched(Kind::Secret, &named("kube-system", "bootstrap-token-a")));
    }
}

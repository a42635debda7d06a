//! The watch of one kind.

use std::sync::Arc;

use futures::StreamExt;
use kube::api::Api;
use quorate_api::name::ObjectKey;
use quorate_env::{Env, Scope};
use quorate_reflector::{Event, Progress, Watch};
use tokio::sync::RwLock;

use super::{Cached, Change, Delta, Listed, Listener, Store, watched_namespace};
use crate::kind::Kind;
use crate::objects::{ConfigMap, Secret, TokenSecret};

const BY_NAME: &str = "metadata.name";
const BY_TYPE: &str = "type";

/// The field, and the value of it, that objects of a kind are watched by, where it is not all of them.
fn selector(kind: Kind) -> Option<(&'static str, &'static str)> {
    match kind {
        Kind::ConfigMap => Some((BY_NAME, ConfigMap::ROOT_CA)),
        Kind::Secret => Some((BY_TYPE, Secret::TYPE)),
        Kind::TokenSecret => Some((BY_TYPE, TokenSecret::TYPE)),
        _ => None,
    }
}

/// Whether the watches deliver an object: of some kinds only a part is watched.
pub(super) fn is_watched(kind: Kind, key: &ObjectKey) -> bool {
    let in_namespace = watched_namespace(kind).is_none_or(|only| key.namespace.as_deref() == Some(only));
    in_namespace
        && match selector(kind) {
            None => true,
            Some((BY_NAME, name)) => key.name == name,
            // Its key does not say.
            Some(_) => false,
        }
}

/// What the watches of one cache share.
#[derive(Clone)]
pub(super) struct Watches {
    pub(super) progress: Progress,
    /// Its write lock pauses the watches.
    pub(super) listener: Arc<RwLock<Option<Listener>>>,
    env: Env,
    scope: Scope,
}

impl Watches {
    pub(super) fn new(env: &Env, scope: &Scope) -> Self {
        Self { progress: Progress::default(), listener: Arc::default(), env: env.clone(), scope: scope.clone() }
    }

    /// Starts the task that applies each event to `store` and then notifies the listener.
    pub(super) fn follow<K: Cached>(&self, api: Api<K>, store: &Arc<Store<K>>, wrap: fn(Delta<K>) -> Change) {
        let store = Arc::clone(store);
        let fields = selector(K::KIND).map(|(field, value)| format!("{field}={value}"));
        let watch = Watch::new(api, &self.env).fields(&fields.unwrap_or_default()).lean().progress(&self.progress);
        let mut events = watch.events::<K>();
        let listener = Arc::clone(&self.listener);

        self.scope.spawn_lasting_until_cancelled(&format!("watch-{}", K::KIND.resource().plural), async move {
            let mut listed = Listed::default();
            while let Some(mut event) = events.next().await {
                // kube-apiserver sends them although the watch asks it not to.
                if let Event::InitApply(object) | Event::Apply(object) = &mut event {
                    object.meta_mut().managed_fields = None;
                }

                let listener = listener.read().await;
                for delta in store.absorb(event, &mut listed) {
                    if let Some(listener) = listener.as_ref() {
                        listener(&wrap(delta));
                    }
                }
            }
        });
    }
}

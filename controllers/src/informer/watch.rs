//! The watch of one kind.

use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt;
use kube::api::Api;
use kube::runtime::watcher::{Config, Event};
use quorate_api::name::ObjectKey;
use quorate_env::{Backoff, Env, Scope};
use serde::de::DeserializeOwned;

use super::{Cached, Change, Delta, Listed, Listener, Store, watched_namespace};
use crate::kind::Kind;
use crate::objects::{ConfigMap, Secret, TokenSecret};

pub const RETRY_INITIAL: Duration = Duration::from_millis(100);
pub const RETRY_MAX: Duration = Duration::from_secs(5);
const BY_NAME: &str = "metadata.name";
const BY_TYPE: &str = "type";

type Handler<K> = Box<dyn FnMut(Event<K>) + Send>;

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
pub(crate) fn is_watched(kind: Kind, key: &ObjectKey) -> bool {
    let in_namespace = watched_namespace(kind).is_none_or(|only| key.namespace.as_deref() == Some(only));
    in_namespace
        && match selector(kind) {
            None => true,
            Some((BY_NAME, name)) => key.name == name,
            // Its key does not say.
            Some(_) => false,
        }
}

/// Applies each event to the store, then notifies the listener.
pub(super) fn filling<K: Cached>(
    store: &Arc<Store<K>>,
    listener: &Listener,
    wrap: fn(Delta<K>) -> Change,
) -> Handler<K> {
    let (store, listener, mut listed) = (Arc::clone(store), Arc::clone(listener), Listed::default());
    Box::new(move |event| store.absorb(event, &mut listed).into_iter().for_each(|delta| listener(&wrap(delta))))
}

/// Starts the task that hands each event to `handle`, and backs off after errors.
pub(crate) fn follow<K>(api: Api<K>, kind: Kind, env: &Env, scope: &Scope, mut handle: Handler<K>)
where
    K: kube::Resource + DeserializeOwned + Send + 'static,
{
    let fields = selector(kind).map(|(field, value)| format!("{field}={value}"));
    let mut events = quorate_reflector::watcher(api, Config { field_selector: fields, ..Config::default() });
    let (env, plural) = (env.clone(), kind.resource().plural);
    scope.spawn_lasting_until_cancelled(&format!("watch-{plural}"), async move {
        let mut backoff = Backoff::new(RETRY_INITIAL, RETRY_MAX, env.random.clone());
        while let Some(event) = events.next().await {
            match event {
                Ok(mut event) => {
                    // `Init` precedes every attempt to list, also one that fails.
                    if !matches!(event, Event::Init) {
                        backoff.reset();
                    }
                    // No controller reads managed fields, and they are the largest part of the metadata.
                    if let Event::InitApply(object) | Event::Apply(object) = &mut event {
                        object.meta_mut().managed_fields = None;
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

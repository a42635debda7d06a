//! How components talk to the API: one list-and-watch loop, one untyped client and one event recorder.
//!
//! Knows nothing of any kind but Event. kube's own watcher is generic throughout, so each kind that it watches costs a copy
//! of the whole loop in machine code and compile time, and one object that fails to decode fails its whole list.
//!
//! Start at [`watcher`], which takes the place of `kube::runtime::watcher`, at [`client`] for requests and their rules
//! (timeouts, escaping, Retry-After, transient errors), or at [`events`].
//!
//! Flow: `raw` lists and watches, and yields each object as JSON bytes → [`watcher`] decodes them at the edge.
//!
//! Invariants (`tests`): a watch resumes from the last version seen and lists again only after 410 Gone; after a 429 it
//! waits for Retry-After; an object that fails to decode is logged and skipped, and its deletion is still delivered.
//! A request whose outcome is unknown is never repeated (`client::tests`).
//!
//! Bounds: one page of a list in memory (`Config::page_size`); `raw::IDLE_MARGIN` for a silent connection; a deadline on
//! every request of the client; a minute for Retry-After; `events::queue::QUEUED_MAX`.
//!
//! # Module order
//! A module imports only from the lines above its own.
//! 1. `client`, `page`
//! 2. `events`, `raw`
//! 3. `progress`

pub mod client;
pub mod events;
mod page;
mod progress;
mod raw;
#[cfg(test)]
mod tests;

use futures::StreamExt;
use futures::stream::BoxStream;
pub use kube::runtime::watcher::{Config, Error, Event};
use kube::{Api, Resource};
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

pub use crate::progress::Progress;
use crate::raw::Shape;

/// Lists, then watches, for ever. Errors are items of the stream; the caller backs off and polls on. After a 429,
/// the next poll first waits for the server's Retry-After, so the caller's back-off adds the jitter.
///
/// Of `config`, the selectors, `timeout` and `page_size` apply.
pub fn watcher<K>(api: Api<K>, config: Config) -> BoxStream<'static, Result<Event<K>, Error>>
where
    K: Resource + DeserializeOwned + Send + 'static,
{
    watcher_with(api, config, |json| serde_json::from_slice(json))
}

/// Like [`watcher`], but asks the server to leave out `metadata.managedFields`, which is half of a small object.
pub fn lean_watcher<K>(api: Api<K>, config: Config) -> BoxStream<'static, Result<Event<K>, Error>>
where
    K: Resource + DeserializeOwned + Send + 'static,
{
    decoded(api, config, Shape { is_lean: true, ..Shape::default() }, |json| serde_json::from_slice(json))
}

/// Decodes one object from its JSON.
pub type Decoder<T> = fn(&[u8]) -> serde_json::Result<T>;

/// Like [`watcher`], for a caller that decodes each object itself, for example into two types.
pub fn watcher_with<K: Resource, T: Send + 'static>(
    api: Api<K>,
    config: Config,
    decoder: Decoder<T>,
) -> BoxStream<'static, Result<Event<T>, Error>> {
    decoded(api, config, Shape::default(), decoder)
}

/// The loop of [`watcher`] for another cluster's server, which may hang or answer without end. Yields objects as JSON.
///
/// Requests have the client's deadline, and lists and events have a size limit. The caller does all the waiting: for
/// Retry-After, and after the end of a watch, which is a `ReadEvents` error of the kind `UnexpectedEof`.
pub fn remote_watcher(
    client: &client::Client,
    path: String,
    config: Config,
) -> BoxStream<'static, Result<Event<bytes::Bytes>, Error>> {
    let shape = Shape { remote_timeout: Some(client.timeout), ..Shape::default() };
    raw::watch(client.kube().clone(), path, config, false, shape)
}

fn decoded<K: Resource, T: Send + 'static>(
    api: Api<K>,
    config: Config,
    shape: Shape,
    decoder: Decoder<T>,
) -> BoxStream<'static, Result<Event<T>, Error>> {
    let path = api.resource_url().to_owned();
    let events = raw::watch(api.into_client(), path.clone(), config, K::metadata_api(), shape);
    events
        .filter_map(move |event| std::future::ready(event.map(|event| decode(&path, event, decoder)).transpose()))
        .boxed()
}

fn decode<T>(path: &str, event: Event<bytes::Bytes>, decoder: Decoder<T>) -> Option<Event<T>> {
    let object = |json: &[u8]| decoder(json).inspect_err(|error| report(path, json, error)).ok();
    match event {
        Event::Init => Some(Event::Init),
        Event::InitDone => Some(Event::InitDone),
        Event::InitApply(json) => object(&json).map(Event::InitApply),
        Event::Apply(json) => object(&json).map(Event::Apply),
        // An earlier version may be in the caller's cache.
        Event::Delete(json) => object(&json).or_else(|| object(&identity(&json))).map(Event::Delete),
    }
}

/// The object without anything but what identifies it.
fn identity(json: &[u8]) -> Vec<u8> {
    let object: Value = serde_json::from_slice(json).unwrap_or_default();
    let fields = ["name", "namespace", "uid", "resourceVersion"];
    let metadata: Value = fields.iter().map(|field| (*field, object["metadata"][field].clone())).collect();
    json!({"metadata": metadata}).to_string().into_bytes()
}

fn report(path: &str, json: &[u8], error: &serde_json::Error) {
    let object: Value = serde_json::from_slice(json).unwrap_or_default();
    let field = |name: &str| object["metadata"][name].as_str().unwrap_or_default().to_owned();
    let (namespace, name) = (field("namespace"), field("name"));
    tracing::warn!(path, namespace, name, %error, "skipping an object that cannot be decoded; correct or delete it");
}

//! An API server that stores any kind, and serves watches. It has no validation or controllers.

use std::collections::BTreeMap;
use std::convert::Infallible;

use bytes::Bytes;
use futures::StreamExt;
use futures::stream::{self, BoxStream};
use http::{Method, Request, Response};
use http_body::Frame;
use http_body_util::StreamBody;
use kube::client::Body;
use quorate_env::{Env, Random};
use serde_json::{Value, json};
use tokio::sync::watch;

use crate::client::{Client, api_client, items, text};

/// Plural, namespace and name.
type Key = (String, String, String);

#[derive(Default)]
struct State {
    objects: BTreeMap<Key, Value>,
    /// The position is the revision, less one. The flag is false for a deletion.
    log: Vec<(Key, Value, bool)>,
    deletions: Vec<Value>,
    /// While it is `Some`, writes are answered with 504 and collected here.
    delayed: Option<Vec<(http::request::Parts, Value)>>,
    /// The plural whose writes are answered with 403.
    refused: Option<&'static str>,
    /// So are the writes whose body it matches.
    policy: Option<fn(&Value) -> bool>,
}

#[derive(Clone, Default)]
pub(super) struct Server(watch::Sender<State>);

fn parse(path: &str) -> Key {
    let parts: Vec<_> = path.split('/').skip(if path.starts_with("/apis/") { 4 } else { 3 }).collect();
    let (namespace, rest) = match &parts[..] {
        ["namespaces", namespace, rest @ ..] if !rest.is_empty() => (*namespace, rest),
        rest => ("", rest),
    };
    let part = |index: usize| rest.get(index).copied().unwrap_or_default().to_owned();
    (part(0), namespace.to_owned(), part(1))
}

fn merge(object: &mut Value, patch: &Value) {
    let Value::Object(fields) = patch else { return object.clone_from(patch) };
    if !object.is_object() {
        *object = json!({});
    }
    for (name, value) in fields {
        if value.is_null() {
            object.as_object_mut().unwrap().remove(name);
        } else {
            merge(&mut object[name], value);
        }
    }
}

impl Server {
    pub(super) fn get(&self, plural: &str, namespace: &str, name: &str) -> Option<Value> {
        self.0.borrow().objects.get(&(plural.into(), namespace.into(), name.into())).cloned()
    }

    /// The options of the DELETE requests.
    pub(super) fn deletions(&self) -> Vec<Value> {
        self.0.borrow().deletions.clone()
    }

    /// The plural and the result of every write, which is null for a deletion.
    pub(super) fn history(&self) -> Vec<(String, Value)> {
        let state = self.0.borrow();
        state.log.iter().map(|(key, object, exists)| (key.0.clone(), json!(exists.then_some(object)))).collect()
    }

    pub(super) fn refuse_writes(&self, plural: Option<&'static str>) {
        self.0.send_modify(|state| state.refused = plural);
    }

    pub(super) fn refuse_bodies(&self, policy: Option<fn(&Value) -> bool>) {
        self.0.send_modify(|state| state.policy = policy);
    }

    pub(super) fn delay_writes(&self) {
        self.0.send_modify(|state| state.delayed = Some(Vec::new()));
    }

    /// Serves writes again, and returns a function that carries out the delayed ones.
    pub(super) fn resume_writes(&self) -> impl FnOnce() + use<> {
        let (mut delayed, server) = (Vec::new(), self.clone());
        self.0.send_modify(|state| delayed = state.delayed.take().unwrap());
        move || delayed.into_iter().for_each(|(head, body)| drop(server.answer(&head, body)))
    }

    /// Creates, replaces or deletes the object.
    pub(super) fn set(&self, plural: &str, namespace: &str, name: &str, object: Option<Value>) -> Value {
        let (key, mut stored): (Key, _) = ((plural.into(), namespace.into(), name.into()), Value::Null);
        self.0.send_modify(|state| {
            let (old, revision, exists) = (state.objects.remove(&key), state.log.len() + 1, object.is_some());
            let Some(mut new) = object.or(old.clone()) else { return };
            let old = old.unwrap_or_default();
            let generation =
                old["metadata"]["generation"].as_i64().unwrap_or(0) + i64::from(new["spec"] != old["spec"]);
            let uid = old["metadata"]["uid"].as_str().map_or(format!("uid-{revision}"), str::to_owned);
            let metadata = json!({
                "name": name, "namespace": (!namespace.is_empty()).then_some(namespace), "uid": uid,
                "generation": generation, "resourceVersion": revision.to_string(),
            });
            merge(&mut new["metadata"], &metadata);
            state.objects.extend(exists.then(|| (key.clone(), new.clone())));
            state.log.push((key.clone(), new.clone(), exists));
            stored = new;
        });
        stored
    }

    pub(super) fn patch(&self, plural: &str, namespace: &str, name: &str, patch: &Value) -> Value {
        let mut object = self.get(plural, namespace, name).unwrap_or_default();
        merge(&mut object, patch);
        self.set(plural, namespace, name, Some(object))
    }

    /// A restored backup of this moment: the same objects at higher revisions.
    pub(super) fn backup(&self) -> Self {
        let (state, copy) = (self.0.borrow(), Self::default());
        copy.0.send_modify(|new| {
            new.log = vec![(Key::default(), Value::Null, false); state.log.len() + 10_000];
            new.objects = state.objects.clone();
            for object in new.objects.values_mut() {
                let revision: usize = text(object, "/metadata/resourceVersion").parse().unwrap();
                object["metadata"]["resourceVersion"] = json!((revision + 10_000).to_string());
            }
        });
        copy
    }

    fn answer(&self, head: &http::request::Parts, body: Value) -> (u16, Value) {
        if head.method != Method::GET && self.0.borrow().delayed.is_some() {
            self.0.send_modify(|state| state.delayed.as_mut().unwrap().push((head.clone(), body)));
            return (504, json!({}));
        }
        let (plural, namespace, name) = &parse(head.uri.path());
        let is_refused = |state: &State| state.refused == Some(plural) || state.policy.is_some_and(|it| it(&body));
        if head.method != Method::GET && is_refused(&self.0.borrow()) {
            return (403, json!({}));
        }
        let old = self.get(plural, namespace, name);
        let version =
            body["metadata"]["resourceVersion"].as_str().or(body["preconditions"]["resourceVersion"].as_str());
        let is_apply = head.headers.get("content-type").is_some_and(|it| it == "application/apply-patch+yaml");
        match (&head.method, old) {
            _ if !parameter(head, "dryRun").is_empty() => (200, body),
            (&Method::GET, _) if name.is_empty() => {
                let state = self.0.borrow();
                let items = state.objects.iter().filter(|(key, it)| is_within(head, key) && is_selected(head, it));
                let metadata = json!({"resourceVersion": state.log.len().to_string()});
                (200, json!({"metadata": metadata, "items": items.map(|(_, object)| object).collect::<Vec<_>>()}))
            }
            (&Method::POST, _) => (200, self.patch(plural, namespace, text(&body, "/metadata/name"), &body)),
            (_, None) if is_apply && body["metadata"]["uid"].is_null() => {
                (200, self.set(plural, namespace, name, Some(body)))
            }
            (_, None) => (404, json!({})),
            (_, Some(old)) if version.is_some_and(|it| old["metadata"]["resourceVersion"] != it) => (409, json!({})),
            (&Method::GET, Some(old)) => (200, old),
            (&Method::DELETE, Some(old)) => {
                self.0.send_modify(|state| state.deletions.push(body));
                if has_finalizers(&old) {
                    let ending = json!({"metadata": {"deletionTimestamp": "2027-01-01T00:00:00Z"}});
                    return (200, self.patch(plural, namespace, name, &ending));
                }
                (200, self.set(plural, namespace, name, None))
            }
            (_, Some(mut old)) => {
                let field = if head.uri.path().ends_with("/status") { "status" } else { "spec" };
                if is_apply {
                    // Replicas that are not sent belong to an autoscaler.
                    let replicas = old.as_object_mut().unwrap().remove(field).unwrap_or_default()["replicas"].take();
                    if field == "spec" && !replicas.is_null() {
                        old["spec"] = json!({ "replicas": replicas });
                    }
                }
                let is_held = has_finalizers(&old) && old["metadata"]["deletionTimestamp"].is_string();
                merge(&mut old, &body);
                let is_gone = is_held && !has_finalizers(&old) && head.uri.path().starts_with("/apis/example.com/");
                (200, self.set(plural, namespace, name, (!is_gone).then_some(old)))
            }
        }
    }

    fn events(&self, head: http::request::Parts) -> BoxStream<'static, String> {
        let start: usize = parameter(&head, "resourceVersion").parse().unwrap();
        let events = stream::unfold((self.0.subscribe(), start), |(mut states, next)| async move {
            let event = states.wait_for(|state| state.log.len() > next).await.ok()?.log[next].clone();
            Some((event, (states, next + 1)))
        });
        let line = move |(key, object, exists): (Key, Value, bool)| {
            let kind = if exists && is_selected(&head, &object) { "MODIFIED" } else { "DELETED" };
            std::future::ready(is_within(&head, &key).then(|| format!("{}\n", json!({"type": kind, "object": object}))))
        };
        events.filter_map(line).boxed()
    }

    pub(super) fn rest(&self) -> Client {
        let server = self.clone();
        let service = tower::service_fn(move |request: Request<Body>| {
            let server = server.clone();
            async move {
                let (head, body) = request.into_parts();
                let body = serde_json::from_slice(&body.collect_bytes().await.unwrap()).unwrap_or_default();
                let (code, lines) = if parameter(&head, "watch") == "true" {
                    (200, server.events(head))
                } else {
                    let (code, answer) = server.answer(&head, body);
                    (code, stream::iter([answer.to_string()]).boxed())
                };
                let body = StreamBody::new(lines.map(|line| Ok::<_, Infallible>(Frame::data(Bytes::from(line)))));
                Ok::<_, Infallible>(Response::builder().status(code).body(body).unwrap())
            }
        });
        // Retries are the same in each run, and a later leader draws other identifiers.
        let random = Random::seeded(self.0.borrow().log.len() as u64);
        api_client(kube::Client::new(service, "default"), Env { random, ..Env::real() })
    }
}

fn has_finalizers(object: &Value) -> bool {
    !items(object, "/metadata/finalizers").is_empty()
}

fn parameter(head: &http::request::Parts, name: &str) -> String {
    let mut pairs = head.uri.query().unwrap_or_default().split('&').filter_map(|pair| pair.split_once('='));
    pairs.find(|(key, _)| *key == name).map_or_default(|(_, value)| value.replace("%2F", "/"))
}

fn is_within(head: &http::request::Parts, key: &Key) -> bool {
    let (plural, namespace, _) = parse(head.uri.path());
    key.0 == plural && (namespace.is_empty() || key.1 == namespace)
}

/// Only selectors that ask for one label to exist.
fn is_selected(head: &http::request::Parts, object: &Value) -> bool {
    let label = parameter(head, "labelSelector");
    label.is_empty() || !object["metadata"]["labels"][&label].is_null()
}

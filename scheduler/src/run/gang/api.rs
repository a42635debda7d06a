//! The requests about gangs: the watch of PodGroups, their conditions, and `gangbindings`.

use std::collections::BTreeMap;
use std::time::Duration;

use futures::StreamExt;
use futures::future::BoxFuture;
use k8s_openapi::api::scheduling::v1beta1::PodGroup;
use kube::api::{Api, ApiResource, DynamicObject, Patch, PatchParams, PostParams};
use kube::core::Request;
use kube::runtime::watcher::{self, Event};
use quorate_env::{Backoff, Env};
use serde_json::{Value, json};
use tokio::sync::mpsc;

use super::Settled;
use super::groups::{Condition, Group, Update};
use crate::pod::{PodInfo, PodKey};
use crate::run::Done;
use crate::run::observe::Input;
use crate::run::preempt::Observed;

const ANSWER_LIMIT: Duration = Duration::from_secs(60);
const RETRY_INITIAL: Duration = Duration::from_millis(100);
const RETRY_MAX: Duration = Duration::from_secs(5);
/// A server without PodGroups refuses the watch for good.
const WATCH_RETRY_MAX: Duration = Duration::from_secs(30);
/// A binding whose outcome is unknown is sent so often. If the first was committed, the next is refused and the watch shows it.
const BIND_ATTEMPTS: u32 = 6;
const REQUEST_TIMEOUT: u16 = 408;
const DENIALS: [u16; 4] = [400, 403, 413, 422];

pub(in crate::run) async fn watch(client: kube::Client, inputs: mpsc::Sender<Input>, env: Env) {
    let api: Api<DynamicObject> = Api::all_with(client, &ApiResource::erase::<PodGroup>(&()));
    let mut events = quorate_reflector::watcher(api, watcher::Config::default());
    let mut backoff = Backoff::new(RETRY_INITIAL, WATCH_RETRY_MAX, env.random.clone());
    let mut listed = BTreeMap::new();
    let key = |object: &DynamicObject| {
        (object.metadata.namespace.clone().unwrap_or_default(), object.metadata.name.clone().unwrap_or_default())
    };
    let group = |object: &DynamicObject| Group::from_json(object.metadata.uid.as_deref(), &object.data);
    while let Some(event) = events.next().await {
        let update = match event {
            Ok(Event::Init) => {
                listed.clear();
                continue;
            }
            Ok(Event::InitApply(object)) => {
                listed.insert(key(&object), group(&object));
                continue;
            }
            Ok(Event::InitDone) => Update::All(std::mem::take(&mut listed)),
            Ok(Event::Apply(object)) => Update::One(key(&object), Some(group(&object))),
            Ok(Event::Delete(object)) => Update::One(key(&object), None),
            Err(error) => {
                tracing::debug!(%error, "watch of PodGroups interrupted");
                env.clock.sleep(backoff.next_delay()).await;
                continue;
            }
        };
        backoff.reset();
        let input = Input { cause: None, storage: None, preemption: Some(Observed::Groups(update)) };
        if inputs.send(input).await.is_err() {
            return;
        }
    }
}

/// `placements` are pods with the nodes that they are to get.
pub(super) fn bind(
    client: &kube::Client,
    env: &Env,
    group: &PodKey,
    placements: &[PodInfo],
) -> BoxFuture<'static, Done> {
    let binding = |pod: &PodInfo| {
        json!({
            "apiVersion": "v1", "kind": "Binding",
            "metadata": {"name": pod.key.1, "uid": pod.uid},
            "target": {"apiVersion": "v1", "kind": "Node", "name": pod.node_name},
        })
    };
    let bindings: Vec<Value> = placements.iter().map(binding).collect();
    let body =
        json!({"apiVersion": "guard.quorate.io/v1alpha1", "kind": "GangBinding", "bindings": bindings}).to_string();
    let (client, env, group) = (client.clone(), env.clone(), group.clone());
    Box::pin(async move {
        Done::Gang(match send(&client, &env, &group.0, &body).await {
            Err((code, why)) if DENIALS.contains(&code) => Settled::Denied(group, why),
            outcome => Settled::Binding(group, outcome.map_err(|(_, why)| why)),
        })
    })
}

/// The error has the status of a refusal, else 0.
async fn send(client: &kube::Client, env: &Env, namespace: &str, body: &str) -> Result<(), (u16, String)> {
    let path = Request::new(format!("/apis/guard.quorate.io/v1alpha1/namespaces/{namespace}/gangbindings"));
    let mut backoff = Backoff::new(RETRY_INITIAL, RETRY_MAX, env.random.clone());
    let mut unknown = String::new();
    for _ in 0..BIND_ATTEMPTS {
        let request = path.create(&PostParams::default(), body.into()).map_err(|error| (0, error.to_string()))?;
        unknown = match env.clock.timeout(ANSWER_LIMIT, client.request_text(request)).await {
            Ok(Ok(_status)) => return Ok(()),
            Ok(Err(kube::Error::Api(status)))
                if (400..500).contains(&status.code) && status.code != REQUEST_TIMEOUT =>
            {
                return Err((status.code, status.message.clone()));
            }
            Ok(Err(error)) => error.to_string(),
            Err(elapsed) => elapsed.to_string(),
        };
        env.clock.sleep(backoff.next_delay()).await;
    }
    Err((0, unknown))
}

pub(super) fn report(
    client: &kube::Client,
    env: &Env,
    group: PodKey,
    uid: &str,
    conditions: &[Condition],
) -> BoxFuture<'static, Done> {
    let now = env.clock.wall().strftime("%Y-%m-%dT%H:%M:%SZ").to_string();
    let written = |Condition { kind, status, reason, message }: &Condition| {
        let status = if *status { "True" } else { "False" };
        json!({"type": kind, "status": status, "reason": reason, "message": message, "lastTransitionTime": now})
    };
    let conditions: Vec<Value> = conditions.iter().map(written).collect();
    let patch = Patch::Strategic(json!({"metadata": {"uid": uid}, "status": {"conditions": conditions}}));
    let api: Api<DynamicObject> = Api::namespaced_with(client.clone(), &group.0, &ApiResource::erase::<PodGroup>(&()));
    let clock = env.clock.clone();
    Box::pin(async move {
        let parameters = PatchParams::default();
        let is_written = match clock.timeout(ANSWER_LIMIT, api.patch_status(&group.1, &parameters, &patch)).await {
            Ok(Ok(_)) => true,
            // The group is gone, or is another of that name.
            Ok(Err(kube::Error::Api(status))) => matches!(status.code, 404 | 409 | 422),
            Ok(Err(_)) | Err(_) => false,
        };
        if !is_written {
            tracing::debug!(group = group.1, namespace = group.0, "the conditions of a PodGroup are written again");
            clock.sleep(RETRY_MAX).await;
        }
        Done::Gang(Settled::Status(group, is_written))
    })
}

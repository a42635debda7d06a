//! The requests about gangs: the watch of PodGroups, their conditions, and `gangbindings`.

use std::collections::BTreeMap;
use std::time::Duration;

use futures::StreamExt;
use futures::future::BoxFuture;
use k8s_openapi::api::scheduling::v1beta1::PodGroup;
use kube::api::{Api, ApiResource, DynamicObject};
use quorate_api::condition;
use quorate_env::Backoff;
use quorate_reflector::client::{Client, Error, Request};
use quorate_reflector::{Event, Retry};
use serde_json::{Value, json};

use super::Settled;
use super::groups::{Condition, Group, Update};
use crate::api::{POD_GROUPS, patch_status};
use crate::devices::ClaimWrites;
use crate::pod::{PodInfo, PodKey};
use crate::run::Done;
use crate::run::bind::{binding, together};
use crate::run::observe::{Input, Sink};
use crate::run::preempt::Observed;

const ANSWER_LIMIT: Duration = Duration::from_secs(60);
const RETRY_INITIAL: Duration = Duration::from_millis(100);
const RETRY_MAX: Duration = Duration::from_secs(5);
/// A server without PodGroups refuses the watch for good.
const WATCH_RETRY: Retry = Retry::between(RETRY_INITIAL, Duration::from_secs(30));
/// A binding whose outcome is unknown is sent so often. If the first was committed, the next is refused and the watch shows it.
const BIND_ATTEMPTS: u32 = 6;

pub(in crate::run) async fn watch(client: kube::Client, sink: Sink) {
    let api: Api<DynamicObject> = Api::all_with(client, &ApiResource::erase::<PodGroup>(&()));
    let mut events = sink.watch(api).retry(WATCH_RETRY).optional().events::<DynamicObject>();
    let mut listed = BTreeMap::new();
    let key = |object: &DynamicObject| {
        (object.metadata.namespace.clone().unwrap_or_default(), object.metadata.name.clone().unwrap_or_default())
    };
    let group = |object: &DynamicObject| Group::from_json(&object.metadata, &object.data);
    while let Some(event) = events.next().await {
        let update = match event {
            Event::Init => {
                listed.clear();
                continue;
            }
            Event::InitApply(object) => {
                listed.insert(key(&object), group(&object));
                continue;
            }
            Event::InitDone => Update::All(std::mem::take(&mut listed)),
            Event::Apply(object) => Update::One(key(&object), Some(group(&object))),
            Event::Delete(object) => Update::One(key(&object), None),
        };
        let input = Input { preemption: Some(Observed::Groups(update)), ..Input::default() };
        if sink.inputs.send(input).await.is_err() {
            return;
        }
    }
}

/// `placements` are pods with the nodes that they are to get.
pub(super) fn bind(
    client: &Client,
    group: &PodKey,
    placements: &[PodInfo],
    claims: ClaimWrites,
) -> BoxFuture<'static, Done> {
    let bindings: Vec<Value> = placements.iter().map(|pod| binding(pod, &pod.node_name)).collect();
    let (client, group) = (client.clone(), group.clone());
    Box::pin(async move {
        let sent =
            async { send(&client, &together(&client, &group.0, &bindings, claims).await?.timeout(ANSWER_LIMIT)).await };
        Done::Gang(match sent.await {
            Err(error) if matches!(error.code(), Some(400 | 403 | 413 | 422)) => {
                Settled::Denied(group, error.to_string())
            }
            outcome => Settled::Binding(group, outcome.map_err(|error| error.to_string())),
        })
    })
}

async fn send(client: &Client, request: &Request) -> Result<(), Error> {
    let mut backoff = Backoff::new(RETRY_INITIAL, RETRY_MAX, client.env().random.clone());
    let mut outcome = Ok(());
    for _ in 0..BIND_ATTEMPTS {
        outcome = client.request(request).await.map(drop);
        if outcome.as_ref().err().is_none_or(Error::is_refused) {
            break;
        }
        client.env().clock.sleep(backoff.next_delay()).await;
    }
    outcome
}

pub(super) fn report(client: &Client, group: PodKey, uid: &str, conditions: &[Condition]) -> BoxFuture<'static, Done> {
    let now = client.now();
    let written = |Condition { kind, status, reason, message }: &Condition| {
        condition::new(kind, condition::status(*status), reason, message, &*now)
    };
    let conditions: Vec<Value> = conditions.iter().map(written).collect();
    let patch = json!({"metadata": {"uid": uid}, "status": {"conditions": conditions}});
    let client = client.clone().with_timeout(ANSWER_LIMIT);
    Box::pin(async move {
        let failure = patch_status(&client, &POD_GROUPS, &group, &patch).await.err();
        // The group is gone, or is another of that name.
        let is_written = failure.is_none_or(|error| matches!(error.code(), Some(404 | 409 | 422)));
        if !is_written {
            tracing::debug!(group = group.1, namespace = group.0, "the conditions of a PodGroup are written again");
            client.env().clock.sleep(RETRY_MAX).await;
        }
        Done::Gang(Settled::Status(group, is_written))
    })
}

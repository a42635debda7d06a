//! The watches, turned into changes.

use futures::StreamExt;
use k8s_openapi::api::apps::v1::{ReplicaSet, StatefulSet};
use k8s_openapi::api::core::v1::{
    Namespace, Node, PersistentVolume, PersistentVolumeClaim, Pod, ReplicationController, Service,
};
use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use k8s_openapi::api::resource::v1::{DeviceClass, DeviceTaintRule, ResourceClaim, ResourceSlice};
use k8s_openapi::api::storage::v1::{CSIDriver, CSINode, CSIStorageCapacity, StorageClass};
use kube::api::{Api, ApiResource, DynamicObject};
use quorate_env::contain::contain;
use quorate_env::{Env, Scope};
use quorate_reflector::{Event, Progress, Watch};
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use tokio::sync::mpsc;

use super::Change;
use super::devices::Update as DeviceUpdate;
use super::panics::{COMPONENT, Held, Suspect};
use super::preempt::Observed;
use crate::api::key;
use crate::devices::Kind as DeviceKind;
use crate::node::NodeInfo;
use crate::pod::{PodInfo, PodKey, Sharing, Unreadable, string_map};
use crate::preemption_state::Budget;
use crate::storage::{Kind, Update};
use crate::view::{Claim, OwnerKind, Source};

/// One event of a watch. Claims and classes concern both the view and its storage, which must change together.
#[derive(Debug, Default)]
pub(super) struct Input {
    pub(super) change: Option<Change>,
    pub(super) storage: Option<Update>,
    pub(super) preemption: Option<Observed>,
    pub(super) devices: Option<DeviceUpdate>,
    /// The object that has come or changed.
    pub(super) suspect: Option<Suspect>,
    /// Reading it has panicked, so the view stays as it was.
    pub(super) has_panicked: bool,
}

/// Where the watches deliver.
#[derive(Clone)]
pub(super) struct Sink {
    pub(super) inputs: mpsc::Sender<Input>,
    pub(super) progress: Progress,
    pub(super) held: Arc<Held>,
    pub(super) env: Env,
}

impl Sink {
    pub(super) fn watch(&self, api: Api<DynamicObject>) -> Watch {
        Watch::new(api, &self.env).lean().progress(&self.progress)
    }

    /// Passes on what `read` makes of an event, unless its object is held. Returns whether the loop is still there.
    async fn send(
        &self,
        resource: &ApiResource,
        event: Event<Value>,
        read: impl FnOnce(Event<Value>) -> Option<Input>,
    ) -> bool {
        let suspect = match &event {
            Event::InitApply(object) | Event::Apply(object) => Some(Suspect::object(resource, object)),
            Event::Init | Event::InitDone | Event::Delete(_) => None,
        };
        if suspect.as_ref().is_some_and(|suspect| suspect.is_held(&self.held)) {
            return true;
        }

        let input = match contain(COMPONENT, &suspect, || read(event)) {
            Ok(Some(input)) => Input { suspect, ..input },
            Ok(None) => return true,
            Err(_) => Input { suspect, has_panicked: true, ..Input::default() },
        };
        self.inputs.send(input).await.is_ok()
    }
}

/// One watch per resource, until the scope is cancelled.
pub(super) fn start(client: &kube::Client, sink: &Sink, scope: &Scope) {
    let sources = Source::ALL.map(|source| {
        let kind = match source {
            Source::Claims => Some(Kind::Claims),
            Source::Classes => Some(Kind::Classes),
            _ => None,
        };
        (resource(source), Some(source), kind)
    });
    let storage = [
        (ApiResource::erase::<PersistentVolume>(&()), None, Some(Kind::Volumes)),
        (ApiResource::erase::<CSINode>(&()), None, Some(Kind::CsiNodes)),
        (ApiResource::erase::<CSIDriver>(&()), None, Some(Kind::CsiDrivers)),
        (ApiResource::erase::<CSIStorageCapacity>(&()), None, Some(Kind::Capacities)),
    ];
    for (resource, source, kind) in sources.into_iter().chain(storage) {
        let watch = watch(client.clone(), resource.clone(), source, kind, sink.clone());
        scope.spawn_until_cancelled(&format!("watch-{}", resource.plural), watch);
    }
    for (kind, resource) in [
        (DeviceKind::Classes, ApiResource::erase::<DeviceClass>(&())),
        (DeviceKind::Slices, ApiResource::erase::<ResourceSlice>(&())),
        (DeviceKind::TaintRules, ApiResource::erase::<DeviceTaintRule>(&())),
        (DeviceKind::Claims, ApiResource::erase::<ResourceClaim>(&())),
    ] {
        let watch = watch_devices(client.clone(), resource.clone(), kind, sink.clone());
        scope.spawn_until_cancelled(&format!("watch-{}", resource.plural), watch);
    }
    scope.spawn_until_cancelled("watch-podgroups", super::gang::watch(client.clone(), sink.clone()));
    let budgets = Api::all_with(client.clone(), &ApiResource::erase::<PodDisruptionBudget>(&()));
    scope.spawn_until_cancelled("watch-poddisruptionbudgets", watch_budgets(budgets, sink.clone()));
}

async fn watch_budgets(api: Api<DynamicObject>, sink: Sink) {
    let mut events = sink.watch(api).events::<Value>();
    let mut listed = BTreeMap::new();
    while let Some(event) = events.next().await {
        let observed = match event {
            Event::Init => {
                listed.clear();
                continue;
            }
            Event::InitApply(object) => {
                listed.insert(key(&object), Budget::from_json(&object));
                continue;
            }
            Event::InitDone => Observed::Budgets(std::mem::take(&mut listed)),
            Event::Apply(object) => Observed::Budget(key(&object), Some(Budget::from_json(&object))),
            Event::Delete(object) => Observed::Budget(key(&object), None),
        };
        if sink.inputs.send(Input { preemption: Some(observed), ..Input::default() }).await.is_err() {
            return;
        }
    }
}

async fn watch_devices(client: kube::Client, resource: ApiResource, kind: DeviceKind, sink: Sink) {
    let mut events = sink.watch(Api::all_with(client, &resource)).optional().results::<Value>();
    let mut listed = BTreeSet::new();
    let input = |update| Input { devices: Some(update), ..Input::default() };
    while let Some(event) = events.next().await {
        let is_open = match event {
            Ok(event) => {
                sink.send(&resource, event, |event| translate_device(kind, event, &mut listed).map(input)).await
            }
            Err(failure) if failure.is_refusal() => sink.inputs.send(input(DeviceUpdate::Refused(kind))).await.is_ok(),
            Err(_) => true,
        };
        if !is_open {
            return;
        }
    }
}

fn translate_device(kind: DeviceKind, event: Event<Value>, listed: &mut BTreeSet<PodKey>) -> Option<DeviceUpdate> {
    Some(match event {
        Event::Init => {
            listed.clear();
            return None;
        }
        Event::InitApply(object) => {
            listed.insert(key(&object));
            DeviceUpdate::Put(kind, key(&object), object)
        }
        Event::InitDone => DeviceUpdate::Listed(kind, std::mem::take(listed)),
        Event::Apply(object) => DeviceUpdate::Put(kind, key(&object), object),
        Event::Delete(object) => DeviceUpdate::Gone(kind, key(&object)),
    })
}

fn resource(source: Source) -> ApiResource {
    match source {
        Source::Nodes => ApiResource::erase::<Node>(&()),
        Source::Pods => ApiResource::erase::<Pod>(&()),
        Source::Namespaces => ApiResource::erase::<Namespace>(&()),
        Source::Services => ApiResource::erase::<Service>(&()),
        Source::Claims => ApiResource::erase::<PersistentVolumeClaim>(&()),
        Source::Classes => ApiResource::erase::<StorageClass>(&()),
        Source::Owners(OwnerKind::ReplicationController) => ApiResource::erase::<ReplicationController>(&()),
        Source::Owners(OwnerKind::ReplicaSet) => ApiResource::erase::<ReplicaSet>(&()),
        Source::Owners(OwnerKind::StatefulSet) => ApiResource::erase::<StatefulSet>(&()),
    }
}

/// Only what the view keeps is taken out of an object.
fn seen(source: Source, key: PodKey, object: &Value) -> Result<Change, Unreadable> {
    let selector = || object.pointer("/spec/selector").cloned();
    Ok(match source {
        Source::Nodes => Change::Node(Box::new(NodeInfo::from_json(object)?)),
        Source::Pods => Change::Pod(Box::new(PodInfo::from_json(object)?)),
        Source::Namespaces => Change::Namespace(key.1, string_map(object.pointer("/metadata/labels"))),
        Source::Services => Change::Service(key, selector()),
        Source::Claims => Change::Claim(key, Claim::from_json(object)),
        Source::Classes => {
            let mode = object.get("volumeBindingMode").and_then(Value::as_str);
            Change::Class(key.1, mode == Some("WaitForFirstConsumer"))
        }
        Source::Owners(kind) => Change::Owner(kind, key, selector()),
    })
}

async fn watch(client: kube::Client, resource: ApiResource, source: Option<Source>, kind: Option<Kind>, sink: Sink) {
    let mut events = sink.watch(Api::all_with(client, &resource)).events::<Value>();
    let mut listed = Vec::new();
    let mut sharing = Sharing::default();
    while let Some(event) = events.next().await {
        let read = |event| {
            let mut input = translate(source, kind, event, &mut listed)?;
            if let Some(Change::Pod(pod)) = &mut input.change {
                sharing.share(pod);
            }
            Some(input)
        };
        if !sink.send(&resource, event, read).await {
            return;
        }
    }
}

fn translate(
    source: Option<Source>,
    kind: Option<Kind>,
    event: Event<Value>,
    listed: &mut Vec<PodKey>,
) -> Option<Input> {
    match event {
        Event::Init => {
            listed.clear();
            None
        }
        Event::InitApply(object) => {
            listed.push(key(&object));
            applied(source, kind, object)
        }
        Event::InitDone => {
            let storage = kind.map(|kind| Update::Listed(kind, listed.iter().cloned().collect()));
            Some(Input {
                change: source.map(|source| Change::Listed(source, std::mem::take(listed))),
                storage,
                ..Input::default()
            })
        }
        Event::Apply(object) => applied(source, kind, object),
        Event::Delete(object) => Some(Input {
            change: source.map(|source| Change::Gone(source, key(&object))),
            storage: kind.map(|kind| Update::Gone(kind, key(&object))),
            ..Input::default()
        }),
    }
}

/// What cannot be read leaves the view as it was: what it stood for is not taken for free.
fn applied(source: Option<Source>, kind: Option<Kind>, object: Value) -> Option<Input> {
    let key = key(&object);
    let change = source.map(|source| seen(source, key.clone(), &object)).transpose();
    let change =
        change.inspect_err(|error| tracing::error!(?source, ?key, %error, "an object is left out of the view")).ok()?;
    let preemption = match source {
        Some(Source::Pods) => Some(Observed::pod(key.clone(), &object)),
        Some(Source::Nodes) => Some(Observed::images(&object)),
        _ => None,
    };
    Some(Input { change, preemption, storage: kind.map(|kind| Update::Put(kind, key, object)), ..Input::default() })
}

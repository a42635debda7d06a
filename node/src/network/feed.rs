//! Watches of the API that feed the owner task: one task a kind, all into one bounded queue.

use futures::StreamExt;
use k8s_openapi::api::core::v1::{Endpoints, Node};
use k8s_openapi::api::discovery::v1::EndpointSlice;
use kube::Client;
use kube::runtime::watcher;
use quorate_env::{Env, Scope};
use serde::Deserialize;
use serde_json::Value;
use tokio::sync::mpsc;

use super::catalog::{self, Change, ServiceKey, SliceSource};
use super::details::{Detail, NodeLabels};
use super::routes::{NodeAddress, node_from};
use super::watch::{self, Object};
use crate::objects::PlainService;
use crate::proxy::exposure::Exposure;
use crate::proxy::topology::SliceHints;

/// Events that wait for the owner task; a watch that is ahead waits.
pub const FEED_CAPACITY: usize = 1024;

/// What the owner task is fed with.
#[derive(Debug)]
pub enum Event {
    Catalog(Change),
    Nodes(Vec<NodeAddress>),
    Node(NodeAddress),
    NodeGone(String),
    /// A watch has delivered its first complete list, before this event.
    Listed(Source),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Source {
    Services,
    Slices,
    Endpoints,
    Nodes,
}

impl Source {
    pub const ALL: [Self; 4] = [Self::Services, Self::Slices, Self::Endpoints, Self::Nodes];
}

impl Source {
    fn path(self) -> &'static str {
        match self {
            Self::Services => "/api/v1/services",
            Self::Slices => "/apis/discovery.k8s.io/v1/endpointslices",
            Self::Endpoints => "/api/v1/endpoints",
            Self::Nodes => "/api/v1/nodes",
        }
    }
}

/// An event with the details of its objects. They travel together so that a port never opens before its source ranges
/// are known.
#[derive(Debug)]
pub(super) struct Update {
    pub(super) event: Event,
    pub(super) details: Vec<Detail>,
}

impl From<Event> for Update {
    fn from(event: Event) -> Self {
        Self { event, details: Vec::new() }
    }
}

/// Start all watches.
pub fn start(client: &Client, env: &Env, scope: &Scope) -> mpsc::Receiver<Event> {
    without_details(updates(&Source::ALL, client, env, scope), scope)
}

/// Start the watch of nodes alone.
pub fn nodes(client: &Client, env: &Env, scope: &Scope) -> mpsc::Receiver<Event> {
    without_details(updates(&[Source::Nodes], client, env, scope), scope)
}

fn without_details(mut updates: mpsc::Receiver<Update>, scope: &Scope) -> mpsc::Receiver<Event> {
    let (sender, receiver) = mpsc::channel(FEED_CAPACITY);
    scope.spawn_until_cancelled("feed", async move {
        while let Some(update) = updates.recv().await {
            if sender.send(update.event).await.is_err() {
                return;
            }
        }
    });
    receiver
}

pub(super) fn updates(sources: &[Source], client: &Client, env: &Env, scope: &Scope) -> mpsc::Receiver<Update> {
    let (sender, receiver) = mpsc::channel(FEED_CAPACITY);
    for source in sources {
        let events = watch::events(client, source.path(), env);
        let name = format!("watch-{source:?}").to_lowercase();
        scope.spawn_lasting_until_cancelled(&name, forward(*source, events, sender.clone()));
    }
    receiver
}

async fn forward(source: Source, mut events: watch::Events, sender: mpsc::Sender<Update>) {
    let mut list = Batch::default();
    while let Some(event) = events.next().await {
        for update in translate(source, event, &mut list) {
            if sender.send(update).await.is_err() {
                return;
            }
        }
    }
}

/// A list is passed on as a whole, so that what vanished while the watch was down vanishes here.
fn translate(source: Source, event: watcher::Event<Object>, list: &mut Batch) -> Vec<Update> {
    match event {
        watcher::Event::Init => {
            *list = Batch::default();
            Vec::new()
        }
        watcher::Event::InitApply(object) => {
            list.add(source, &object);
            Vec::new()
        }
        watcher::Event::InitDone => vec![std::mem::take(list).into_list(source), Event::Listed(source).into()],
        watcher::Event::Apply(object) => {
            let mut batch = Batch::default();
            if !batch.add(source, &object) {
                return Vec::new();
            }
            vec![batch.into_single(source).unwrap_or_else(|| gone(source, &object))]
        }
        watcher::Event::Delete(object) => vec![gone(source, &object)],
    }
}

/// The projections of objects of one kind.
#[derive(Default)]
struct Batch {
    services: Vec<catalog::Service>,
    slices: Vec<catalog::Slice>,
    nodes: Vec<NodeAddress>,
    details: Vec<Detail>,
}

impl Batch {
    /// False if the object cannot be decoded, which is reported.
    fn add(&mut self, source: Source, object: &Object) -> bool {
        self.project(source, &object.value).inspect_err(|error| object.report_skipped(source.path(), error)).is_ok()
    }

    fn project(&mut self, source: Source, value: &Value) -> Result<(), serde_json::Error> {
        match source {
            Source::Services => {
                let object = PlainService::deserialize(value)?;
                let Some(service) = catalog::service_from(&object) else { return Ok(()) };
                self.details.extend(Exposure::of(&object).map(|found| Detail::Service(service.key.clone(), found)));
                self.services.push(service);
            }
            Source::Slices => {
                let object = EndpointSlice::deserialize(value)?;
                let Some(slice) = catalog::slice_from(&object) else { return Ok(()) };
                let hints = SliceHints::of(&object, &slice.service);
                self.details.extend(hints.map(|hints| Detail::Slice(slice.key.clone(), hints)));
                self.slices.push(slice);
            }
            Source::Endpoints => self.slices.extend(catalog::slice_from_endpoints(&Endpoints::deserialize(value)?)),
            Source::Nodes => {
                let object = Node::deserialize(value)?;
                let Some(node) = node_from(&object) else { return Ok(()) };
                self.details.push(Detail::Node(node.name.clone(), NodeLabels::of(&object)));
                self.nodes.push(node);
            }
        }
        Ok(())
    }

    fn into_list(self, source: Source) -> Update {
        let event = match source {
            Source::Services => Event::Catalog(Change::Services(self.services)),
            Source::Slices => Event::Catalog(Change::Slices(SliceSource::EndpointSlice, self.slices)),
            Source::Endpoints => Event::Catalog(Change::Slices(SliceSource::Endpoints, self.slices)),
            Source::Nodes => Event::Nodes(self.nodes),
        };
        Update { event, details: self.details }
    }

    /// `None` if the object is of no use to the network, such as a slice without a Service.
    fn into_single(mut self, source: Source) -> Option<Update> {
        let event = match source {
            Source::Services => Event::Catalog(Change::Service(self.services.pop()?)),
            Source::Slices => Event::Catalog(Change::Slice(SliceSource::EndpointSlice, self.slices.pop()?)),
            Source::Endpoints => Event::Catalog(Change::Slice(SliceSource::Endpoints, self.slices.pop()?)),
            Source::Nodes => Event::Node(self.nodes.pop()?),
        };
        Some(Update { event, details: self.details })
    }
}

fn gone(source: Source, object: &Object) -> Update {
    let key = ServiceKey::new(object.namespace(), object.name());
    Update::from(match source {
        Source::Services => Event::Catalog(Change::ServiceGone(key)),
        Source::Slices => Event::Catalog(Change::SliceGone(SliceSource::EndpointSlice, key)),
        Source::Endpoints => Event::Catalog(Change::SliceGone(SliceSource::Endpoints, key)),
        Source::Nodes => Event::NodeGone(key.name),
    })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn service(name: &str, port: Value) -> Object {
        json!({"metadata": {"namespace": "default", "name": name}, "spec": {"ports": [{"port": port}]}}).into()
    }

    #[test]
    fn labels_keep_a_service_or_a_slice_from_the_proxy_but_not_from_dns() {
        let (mut catalog, mut details) = (catalog::Catalog::default(), super::super::details::Details::default());
        let key = ServiceKey::new("default", "web");
        let mut apply = |source, mut object: Value, label: &str| {
            object["metadata"] = json!({"namespace": "default", "name": "web",
                "labels": {"kubernetes.io/service-name": "web", label: ""}});
            let update = translate(source, watcher::Event::Apply(object.into()), &mut Batch::default()).remove(0);
            details.apply(&update.event, update.details, "n1");
            let Event::Catalog(change) = update.event else { panic!("no change of the catalog") };
            catalog.apply(change);
            assert!(catalog.service(&key).is_some());
            (details.proxied_service(&catalog, &key).is_some(), details.proxied_groups(&catalog, &key).len())
        };
        let (service, slice) = (json!({"spec": {}}), json!({"addressType": "IPv4", "endpoints": []}));
        assert_eq!(apply(Source::Services, service.clone(), "service.kubernetes.io/service-proxy-name"), (false, 0));
        assert_eq!(apply(Source::Services, service, "other"), (true, 0));
        assert_eq!(apply(Source::Slices, slice.clone(), "other"), (true, 1));
        assert_eq!(apply(Source::Slices, slice, "service.kubernetes.io/headless"), (true, 0));
    }

    #[test]
    fn an_undecodable_object_is_skipped_and_the_rest_of_its_list_is_kept() {
        let mut list = Batch::default();
        let mut step = |event| translate(Source::Services, event, &mut list);
        step(watcher::Event::InitApply(service("bad", json!("eighty"))));
        step(watcher::Event::InitApply(service("good", json!(80))));
        let updates = step(watcher::Event::InitDone);
        let Event::Catalog(Change::Services(services)) = &updates[0].event else { panic!("{updates:?}") };
        assert_eq!(services.iter().map(|service| service.key.name.as_str()).collect::<Vec<_>>(), ["good"]);
        assert!(step(watcher::Event::Apply(service("good", json!("eighty")))).is_empty(), "the last version stays");
    }
}

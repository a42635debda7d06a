//! What the owner task is fed with: a member's feed, projected into one bounded queue.

use futures::StreamExt;
use k8s_openapi::api::core::v1::{Endpoints, Node};
use k8s_openapi::api::discovery::v1::EndpointSlice;
use kube::Client;
use quorate_env::{Env, Scope};
use quorate_reflector::{Event, Events};
use serde::Deserialize;
use serde_json::Value;
use tokio::sync::mpsc;

use super::cache::Cache;
use super::member_feed::{self, Item};
use super::nodes::{NodeChange, NodeEntry};
use super::watch::{self, Object};
use super::wireguard::record::Record;
use crate::catalog::{Change, ServiceEntry, ServiceKey, SliceEntry, SliceSource, slice_from_endpoints};
use crate::plain_service::PlainService;

/// Events that wait for the owner task; a watch that is ahead waits.
pub(crate) const FEED_CAPACITY: usize = 1024;

/// What the owner task is fed with.
#[derive(Debug)]
pub(crate) enum Update {
    Catalog(Change),
    Nodes(NodeChange),
    /// The tunnels to other clusters, if there are any.
    Tunnels(Option<Record>),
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

    fn path(self) -> &'static str {
        match self {
            Self::Services => "/api/v1/services",
            Self::Slices => "/apis/discovery.k8s.io/v1/endpointslices",
            Self::Endpoints => "/api/v1/endpoints",
            Self::Nodes => "/api/v1/nodes",
        }
    }
}

pub(crate) fn updates(cache: &Cache, client: &Client, env: &Env, scope: &Scope) -> mpsc::Receiver<Update> {
    let (sender, receiver) = mpsc::channel(FEED_CAPACITY);
    let sources = Source::ALL;
    let named = sources.iter().map(|source| (source.path().rsplit('/').next().unwrap_or_default(), source.path()));
    let items = member_feed::items(member_feed::NETWORK, named.collect(), client, env);
    let mut items = cache.wrap(sources.iter().map(|source| source.path()).collect(), items);
    let count = sources.len();
    let mut lists: Vec<(Source, Batch)> = sources.iter().map(|source| (*source, Batch::default())).collect();
    let cache = cache.clone();
    scope.spawn_lasting_until_cancelled("network-feed", async move {
        while let Some(item) = items.next().await {
            let Item::Event(index, event) = item else { continue };
            let (source, list) = &mut lists[index];
            for update in translate(*source, event, list) {
                let is_listed = matches!(update, Update::Listed(_));
                if sender.send(update).await.is_err() {
                    return;
                }
                if is_listed {
                    cache.note_delivery(count);
                }
            }
        }
    });
    receiver
}

/// For a member without a node: the Nodes, and the EndpointSlices among which [`Update::Tunnels`] is.
pub(super) fn member_updates(client: &Client, env: &Env, scope: &Scope) -> mpsc::Receiver<Update> {
    let (sender, receiver) = mpsc::channel(FEED_CAPACITY);
    let slices = "/apis/discovery.k8s.io/v1/namespaces/kube-system/endpointslices";
    for (name, source, path) in
        [("watch-nodes", Source::Nodes, Source::Nodes.path()), ("watch-tunnels", Source::Slices, slices)]
    {
        scope.spawn_lasting_until_cancelled(name, forward(source, watch::events(client, path, env), sender.clone()));
    }
    receiver
}

/// For the firewall of exports: the Services and EndpointSlices that a label selector matches.
pub(super) fn labelled_updates(client: &Client, labels: &str, env: &Env, scope: &Scope) -> mpsc::Receiver<Update> {
    let (sender, receiver) = mpsc::channel(FEED_CAPACITY);
    for (name, source) in [("watch-services", Source::Services), ("watch-slices", Source::Slices)] {
        let events = watch::labelled_events(client, source.path(), labels, env);
        scope.spawn_lasting_until_cancelled(name, forward(source, events, sender.clone()));
    }
    receiver
}

async fn forward(source: Source, mut events: Events<Object>, sender: mpsc::Sender<Update>) {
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
fn translate(source: Source, event: Event<Object>, list: &mut Batch) -> Vec<Update> {
    match event {
        Event::Init => {
            *list = Batch::default();
            Vec::new()
        }
        Event::InitApply(object) => {
            list.add(source, &object);
            Vec::new()
        }
        Event::InitDone => {
            let tunnels = (source == Source::Slices).then(|| Update::Tunnels(list.tunnels.take()));
            tunnels.into_iter().chain([std::mem::take(list).into_list(source), Update::Listed(source)]).collect()
        }
        Event::Apply(object) => {
            let mut batch = Batch::default();
            if !batch.add(source, &object) {
                return Vec::new();
            }
            vec![batch.into_single(source).unwrap_or_else(|| gone(source, &object))]
        }
        Event::Delete(object) => vec![gone(source, &object)],
    }
}

/// The projections of objects of one kind.
#[derive(Default)]
struct Batch {
    services: Vec<ServiceEntry>,
    slices: Vec<SliceEntry>,
    nodes: Vec<NodeEntry>,
    tunnels: Option<Record>,
}

impl Batch {
    /// False if the object cannot be decoded, which is reported.
    fn add(&mut self, source: Source, object: &Object) -> bool {
        self.project(source, &object.value).inspect_err(|error| object.report_skipped(source.path(), error)).is_ok()
    }

    fn project(&mut self, source: Source, value: &Value) -> Result<(), serde_json::Error> {
        match source {
            Source::Services => self.services.extend(ServiceEntry::of(&PlainService::deserialize(value)?.0)),
            Source::Slices if Record::is_in(value) => {
                // One that does not decode still protects the tunnel addresses.
                self.tunnels = Some(Record::default());
                self.tunnels = Some(Record::of(value)?);
            }
            Source::Slices => self.slices.extend(SliceEntry::of(&EndpointSlice::deserialize(value)?)),
            Source::Endpoints => {
                self.slices.extend(slice_from_endpoints(&Endpoints::deserialize(value)?).map(SliceEntry::from));
            }
            Source::Nodes => self.nodes.extend(NodeEntry::of(&Node::deserialize(value)?)),
        }
        Ok(())
    }

    fn into_list(self, source: Source) -> Update {
        match source {
            Source::Services => Update::Catalog(Change::Services(self.services)),
            Source::Slices => Update::Catalog(Change::Slices(SliceSource::EndpointSlice, self.slices)),
            Source::Endpoints => Update::Catalog(Change::Slices(SliceSource::Endpoints, self.slices)),
            Source::Nodes => Update::Nodes(NodeChange::All(self.nodes)),
        }
    }

    /// `None` if the object is of no use to the network, such as a slice without a Service.
    fn into_single(mut self, source: Source) -> Option<Update> {
        Some(match source {
            Source::Services => Update::Catalog(Change::Service(self.services.pop()?)),
            Source::Slices if self.tunnels.is_some() => Update::Tunnels(self.tunnels),
            Source::Slices => Update::Catalog(Change::Slice(SliceSource::EndpointSlice, self.slices.pop()?)),
            Source::Endpoints => Update::Catalog(Change::Slice(SliceSource::Endpoints, self.slices.pop()?)),
            Source::Nodes => Update::Nodes(NodeChange::One(self.nodes.pop()?)),
        })
    }
}

fn gone(source: Source, object: &Object) -> Update {
    let key = ServiceKey::new(object.namespace(), object.name());
    match source {
        Source::Services => Update::Catalog(Change::ServiceGone(key)),
        Source::Slices if Record::is_in(&object.value) => Update::Tunnels(None),
        Source::Slices => Update::Catalog(Change::SliceGone(SliceSource::EndpointSlice, key)),
        Source::Endpoints => Update::Catalog(Change::SliceGone(SliceSource::Endpoints, key)),
        Source::Nodes => Update::Nodes(NodeChange::Gone(key.name)),
    }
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
        let mut catalog = crate::catalog::Catalog::default();
        let key = ServiceKey::new("default", "web");
        let mut apply = |source, mut object: Value, label: &str| {
            object["metadata"] = json!({"namespace": "default", "name": "web",
                "labels": {"kubernetes.io/service-name": "web", label: ""}});
            let update = translate(source, Event::Apply(object.into()), &mut Batch::default()).remove(0);
            let Update::Catalog(change) = update else { panic!("no change of the catalog") };
            assert!(catalog.update(change).contains(&key), "a change of labels alone is planned too");
            assert!(catalog.service(&key).is_some());
            (catalog.proxied_service(&key).is_some(), catalog.proxied_groups(&key).len())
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
        step(Event::InitApply(service("bad", json!("eighty"))));
        step(Event::InitApply(service("good", json!(80))));
        let updates = step(Event::InitDone);
        let Update::Catalog(Change::Services(services)) = &updates[0] else { panic!("{updates:?}") };
        assert_eq!(services.iter().map(|entry| entry.service.key.name.as_str()).collect::<Vec<_>>(), ["good"]);
        assert!(step(Event::Apply(service("good", json!("eighty")))).is_empty(), "the last version stays");
    }
}

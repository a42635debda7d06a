//! The watches of simulated nodes: those that they share, and those that a connected one opens only to be a real load.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use futures::StreamExt;
use k8s_openapi::api::core::v1::{Node, Pod};
use k8s_openapi::api::networking::v1::NetworkPolicy;
use kube::api::Api;
use parking_lot::Mutex;
use quorate_env::{Env, Scope};
use quorate_node_network::network::member_feed::{self, Frames};
use quorate_node_network::outage::long_watch;
use quorate_reflector::{Event, Watch};
use tokio::sync::{Notify, mpsc};

use crate::connection::own_node::{self, Publisher};

/// The least time between two counts of the nodes that have a change.
const COUNT_PERIOD: Duration = Duration::from_millis(10);

pub(super) type Route = mpsc::Sender<Box<Event<Pod>>>;

pub(super) fn route_nodes(client: &kube::Client, nodes: BTreeMap<String, Publisher>, env: &Env, scope: &Scope) {
    let events = long_watch(Watch::new(Api::<Node>::all(client.clone()), env), env).lean().events();
    let route = events.for_each(move |event| {
        match event {
            // A Node that is deleted meanwhile is missing from the list.
            Event::Init => nodes.values().for_each(|node| drop(node.send_replace(None))),
            event => own_node::publish(event, |name| nodes.get(name)),
        }
        std::future::ready(())
    });
    scope.spawn_lasting_until_cancelled("nodes", route);
}

/// Gives each node the events of its own pods, and all of them the beginning and end of each list.
pub(super) async fn route_pods(client: kube::Client, routes: BTreeMap<String, Route>, env: &Env) {
    let watch = long_watch(Watch::new(Api::<Pod>::all(client), env), env).fields("spec.nodeName!=").lean();
    let mut events = watch.events::<Pod>().map(Box::new);
    while let Some(mut event) = events.next().await {
        let node = match &mut *event {
            Event::Apply(pod) | Event::InitApply(pod) | Event::Delete(pod) => {
                pod.metadata.managed_fields = None;
                pod.spec.as_ref().and_then(|spec| spec.node_name.clone())
            }
            Event::Init | Event::InitDone => None,
        };
        match node.map(|node| routes.get(&node)) {
            Some(Some(route)) => deliver(route, event).await,
            Some(None) => {}
            None => {
                for route in routes.values() {
                    deliver(route, event.clone()).await;
                }
            }
        }
    }
}

async fn deliver(route: &Route, event: Box<Event<Pod>>) {
    if route.send(event).await.is_err() {
        tracing::debug!("a simulated node exited");
    }
}

/// How far the feed of each connected node has delivered the EndpointSlices.
#[derive(Default)]
pub(super) struct Deliveries {
    revisions: Mutex<Vec<Arc<AtomicU64>>>,
    advanced: Notify,
}

impl Deliveries {
    /// Logs each revision that all nodes have reached, by which `make bench-scale` times a change. Never returns.
    pub(super) async fn report(&self, env: &Env) {
        let mut reported = 0;
        loop {
            let revision = self.revisions.lock().iter().map(|own| own.load(Ordering::Relaxed)).min().unwrap_or(0);
            if revision > std::mem::replace(&mut reported, revision) {
                tracing::info!(revision, "every simulated node has the EndpointSlices up to this revision");
            }
            env.clock.sleep(COUNT_PERIOD).await;
            self.advanced.notified().await;
        }
    }

    /// Opens the watches of a real node's network, and reads them without acting on them.
    pub(super) fn add_node(self: &Arc<Self>, client: &kube::Client, env: &Env, scope: &Scope) {
        let (this, revision) = (Arc::clone(self), Arc::new(AtomicU64::new(0)));
        self.revisions.lock().push(Arc::clone(&revision));
        let mut frames = Frames::new(member_feed::NETWORK, client, env);
        scope.spawn_until_cancelled("network-feed", async move {
            while let Some(frame) = frames.next().await {
                let slices = frame.header.revisions.get("endpointslices").copied();
                if slices.is_some_and(|slices| revision.swap(slices, Ordering::Relaxed) != slices) {
                    this.advanced.notify_one();
                }
            }
            tracing::warn!("the API server has no feed for nodes, so this simulated node watches no endpoints");
        });
        let policies = long_watch(Watch::new(Api::<NetworkPolicy>::all(client.clone()), env), env).lean();
        let policies = policies.events::<NetworkPolicy>().for_each(|_| std::future::ready(()));
        scope.spawn_lasting_until_cancelled("policies", policies);
    }
}

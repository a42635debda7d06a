//! Many simulated nodes in one process, for scale tests.
//!
//! Each node runs the agent's own registration, admission, eviction and pod workers on a simulated runtime. They share
//! one client and one watch each of nodes, pods and Services, so an idle node costs the API server its Lease renewals
//! and nothing else. They have no address and no server, so that nothing tries to connect to them.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures::future::BoxFuture;
use futures::{StreamExt, TryStreamExt};
use ipnet::IpNet;
use k8s_openapi::api::core::v1::{Node, Pod};
use kube::api::Api;
use kube::runtime::reflector::Store;
use kube::runtime::watcher::Event;
use kube::runtime::{WatchStreamExt, reflector, watcher};
use quorate_env::{Env, Scope};
use quorate_reflector::client::typed::keeping_retry_after;
use tokio::sync::{Semaphore, mpsc, watch};

use crate::agent::AgentError;
use crate::agent_config::AgentConfig;
#[expect(deprecated, reason = "released path")]
pub use crate::compat::agent::run_fleet as run;
use crate::config::{Config, RuntimeChoice, pods_that_fit};
use crate::devices::Devices;
use crate::events::{Level, Recorder, node_reference};
use crate::fencing::Enforcement;
use crate::images::Images;
use crate::machine::NodeResources;
use crate::objects::Objects;
use crate::pod::fields::Allocatable;
use crate::pod::manager::{self, Feed};
use crate::pod::run::PodRunner;
use crate::pod::shared::Shared;
use crate::registration::Registration;
use crate::runtime::{Runtime, RuntimeHealth, SimulatedRuntime};

/// Nodes that register at once.
const REGISTRATIONS_IN_FLIGHT: usize = 16;
/// Heartbeats have their own share, so that pods cannot starve them.
const HEARTBEATS_IN_FLIGHT: usize = 64;
const POD_REQUESTS_IN_FLIGHT: usize = 128;
/// Pod events that wait for one node; the shared watch waits when a node's queue is full.
const QUEUED_EVENTS: usize = 64;
/// kube-controller-manager gives a Node its range after the Node is created.
const RANGE_LIMIT: Duration = Duration::from_secs(30);
const RANGE_POLL: Duration = Duration::from_millis(50);
/// Given to the nodes' tasks to end.
const STOP_LIMIT: Duration = Duration::from_secs(5);
const NO_RANGE: &str = "the node has no spec.podCIDR, so it runs no pods: the pod network has no range left; delete \
                        unused nodes and then this one, or create the cluster with a larger --cluster-cidr or \
                        --node-cidr-mask-size";

type Route = mpsc::Sender<Box<Event<Pod>>>;

/// Runs one simulated node for each of `configs` until `scope` is cancelled. Their runtime, addresses and server
/// settings are not used. `client` must be allowed to act for all of them.
pub fn run_agents(
    configs: Vec<AgentConfig>,
    env: Env,
    scope: Scope,
    client: kube::Client,
) -> BoxFuture<'static, Result<(), AgentError>> {
    Box::pin(async move {
        let (parts, client) = (Scope::root("nodes"), keeping_retry_after(client));
        let life = async {
            let pod_client = limited(&client, POD_REQUESTS_IN_FLIGHT);
            let fleet = Fleet {
                objects: Objects::start(pod_client.clone(), &parts),
                nodes: watch_nodes(&client, &parts),
                heartbeat_client: limited(&client, HEARTBEATS_IN_FLIGHT),
                pod_client,
                env,
                scope: parts.clone(),
                awaits_ranges: AtomicBool::new(true),
            };
            let routes = Box::pin(fleet.start_all(configs)).await?;
            route_pods(client, routes).await;
            Err(AgentError::Part("the watch of pods has ended".to_owned()))
        };
        // It holds the nodes' queues, so it must outlive their tasks.
        let mut life = std::pin::pin!(life);
        let ended = tokio::select! {
            biased;
            failure = parts.failed() => Err(AgentError::Part(failure)),
            () = scope.cancelled() => Ok(()),
            ended = &mut life => ended,
        };
        let unfinished = parts.close(STOP_LIMIT).await.len();
        if unfinished > 0 {
            tracing::warn!(unfinished, "tasks of the simulated nodes did not stop in time");
        }
        ended
    })
}

struct Fleet {
    objects: Objects,
    nodes: Store<Node>,
    heartbeat_client: kube::Client,
    pod_client: kube::Client,
    env: Env,
    scope: Scope,
    /// Off once a Node has come with its range, or one wait was in vain.
    awaits_ranges: AtomicBool,
}

impl Fleet {
    /// Returns where the pods of each node that has a range go.
    async fn start_all(&self, configs: Vec<AgentConfig>) -> Result<BTreeMap<String, Route>, AgentError> {
        let count = configs.len();
        let starts = futures::stream::iter(configs).map(|config| self.start(config));
        let started: Vec<_> = starts.buffer_unordered(REGISTRATIONS_IN_FLIGHT).try_collect().await?;
        let routes: BTreeMap<String, Route> = started.into_iter().flatten().collect();
        if routes.len() < count {
            tracing::warn!("{} of {count} simulated nodes stay NotReady: {NO_RANGE}", count - routes.len());
        }
        self.objects.wait_for_services().await;
        tracing::info!("{} simulated nodes started", routes.len());
        Ok(routes)
    }

    async fn range(&self, registered: &Node, name: &str) -> Option<IpNet> {
        let range = |node: &Node| node.spec.as_ref()?.pod_cidr.as_ref()?.parse::<IpNet>().ok();
        if let Some(range) = range(registered) {
            // One that was there before may have got its range late.
            if registered.status.as_ref().is_none_or(|status| status.conditions.is_none()) {
                self.awaits_ranges.store(false, Ordering::Relaxed);
            }
            return Some(range);
        }
        let deadline = self.env.clock.now() + RANGE_LIMIT;
        while self.awaits_ranges.load(Ordering::Relaxed) && self.env.clock.now() < deadline {
            self.env.clock.sleep(RANGE_POLL).await;
            if let Some(range) = self.nodes.get(&reflector::ObjectRef::new(name)).as_deref().and_then(range) {
                return Some(range);
            }
        }
        self.awaits_ranges.store(false, Ordering::Relaxed);
        None
    }

    fn start(&self, settings: AgentConfig) -> BoxFuture<'_, Result<Option<(String, Route)>, AgentError>> {
        let AgentConfig { node: mut config, eviction, drain_delay, fleet, .. } = settings;
        Box::pin(async move {
            (config.runtime, config.addresses, config.server.listen) = (RuntimeChoice::Simulated, Vec::new(), None);
            let resources = NodeResources::measure(&config, fleet.reserved()).await?;
            resources.check().map_err(AgentError::Part)?;
            let events = Recorder::start(&config.name, self.pod_client.clone(), &self.env, &self.scope);
            let registration = |config: &Arc<Config>, runtime: &Runtime| {
                let seen = (runtime.clone(), Arc::new(RuntimeHealth::new(config)), resources.capacity.clone());
                let (client, network_ready) = (self.heartbeat_client.clone(), watch::channel(true).1);
                Registration::new(config.clone(), self.env.clone(), client, seen, events.clone(), network_ready)
                    .with_settings(&fleet, &resources)
                    .in_fleet(self.nodes.clone())
            };
            // The runtime needs the node's range, which comes with the registration. This one never runs a pod.
            let idle = Runtime::Simulated(SimulatedRuntime::new(self.env.clone(), IpNet::default()));
            let first = registration(&Arc::new(config.clone()), &idle);
            let node = first.register().await;
            let Some(range) = self.range(&node, &config.name).await else {
                events.record(node_reference(&config.name), Level::Warning, "CIDRNotAvailable", NO_RANGE.to_owned());
                first.never_ready(NO_RANGE).start(node.status, &self.scope);
                return Ok(None);
            };
            config.max_pods = config.max_pods.min(pods_that_fit(range));
            let (config, shared) = (Arc::new(config), Arc::new(Shared::new(drain_delay)));
            let runtime = Runtime::Simulated(SimulatedRuntime::new(self.env.clone(), range));
            registration(&config, &runtime).with_pressure(shared.pressure.subscribe()).start(node.status, &self.scope);

            let rest = resources.allocatable();
            let runner = PodRunner {
                images: Images::new(runtime.clone(), self.objects.clone(), events.clone(), self.env.clone()),
                devices: Arc::new(Devices::simulated(&config.name, self.pod_client.clone(), events.clone(), &self.env)),
                config: config.clone(),
                env: self.env.clone(),
                client: self.pod_client.clone(),
                runtime,
                objects: self.objects.clone(),
                events,
                host: None,
                fencing: Enforcement::Unavailable,
                foreign_pods: None,
                node: Allocatable { cpu_milli: rest.cpu_milli, memory_bytes: rest.memory_bytes },
            };
            let scope = self.scope.child(&config.name);
            crate::eviction::start(runner.clone(), shared.clone(), eviction, &scope).await?;
            let (route, pods) = mpsc::channel(QUEUED_EVENTS);
            manager::spawn(runner, shared, Some(Feed { pods, nodes: self.nodes.clone() }), &scope);
            Ok(Some((config.name.clone(), route)))
        })
    }
}

/// The same client with at most `in_flight` requests that wait for the head of their response.
fn limited(client: &kube::Client, in_flight: usize) -> kube::Client {
    let (client, seats) = (client.clone(), Arc::new(Semaphore::new(in_flight)));
    let service = tower::service_fn(move |request: http::Request<kube::client::Body>| {
        let (client, seats) = (client.clone(), seats.clone());
        async move {
            let _seat = seats.acquire().await;
            client.send(request).await
        }
    });
    kube::Client::new(service, "default")
}

fn watch_nodes(client: &kube::Client, scope: &Scope) -> Store<Node> {
    let (nodes, writer) = reflector::store();
    let events = quorate_reflector::watcher(Api::<Node>::all(client.clone()), watcher::Config::default());
    let events = events.backoff(crate::outage::watch_backoff()).modify(|node| node.metadata.managed_fields = None);
    let reflect = reflector(writer, events).for_each(|event| {
        if let Err(error) = event {
            tracing::debug!(%error, "watch of nodes interrupted");
        }
        std::future::ready(())
    });
    scope.spawn_lasting_until_cancelled("nodes", reflect);
    nodes
}

/// Gives each node the events of its own pods, and all of them the beginning and end of each list.
async fn route_pods(client: kube::Client, routes: BTreeMap<String, Route>) {
    let bound = watcher::Config::default().fields("spec.nodeName!=");
    let mut events = std::pin::pin!(
        quorate_reflector::watcher(Api::<Pod>::all(client), bound).backoff(crate::outage::watch_backoff())
    );
    while let Some(event) = events.next().await {
        let mut event = match event {
            Ok(event) => Box::new(event),
            Err(error) => {
                tracing::debug!(%error, "watch of pods interrupted");
                continue;
            }
        };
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

//! The network's feed without source ranges, topology hints and node labels, and the paths of modules that have moved.

use std::net::{IpAddr, Ipv4Addr};
use std::sync::Arc;

use kube::Client;
use quorate_env::{Env, Scope};
use tokio::sync::{Mutex, mpsc};

use self::catalog::Change;
use crate::catalog::{self as current, Catalog, ServiceKey, SharedCatalog};
use crate::network::dataplane::{self, Dataplane, Setup};
use crate::network::faults::Faults;
use crate::network::feed::{self, FEED_CAPACITY, Source, Update};
use crate::network::ipam::Ipam;
use crate::network::nodes::{NodeChange, NodeEntry, VxlanSettings};
use crate::network::routes::NodeAddress;
use crate::proxy::family::Family;
use crate::proxy::planner::{HostPort, Viewpoint};
use crate::proxy::ruleset::Constants;

/// What the node knows of Services and their endpoints: one store, read by the service proxy and by DNS.
pub mod catalog {
    pub use crate::catalog::{
        Catalog, Endpoint, EndpointPort, Group, Kind, Protocol, Service, ServiceKey, ServicePort, SharedCatalog, Slice,
        SliceSource, service_from, slice_from, slice_from_endpoints,
    };

    /// One step of change, as the watches deliver it.
    #[deprecated(note = "it cannot carry source ranges or topology hints")]
    #[derive(Debug, Clone)]
    pub enum Change {
        Service(Service),
        ServiceGone(ServiceKey),
        /// The complete list after a (re-)list.
        Services(Vec<Service>),
        Slice(SliceSource, Slice),
        SliceGone(SliceSource, ServiceKey),
        Slices(SliceSource, Vec<Slice>),
    }
}

/// Links and addresses of a network namespace.
pub mod netlink {
    pub use crate::netlink::{
        Doing, NetlinkError, add_host_address, delete_link, index_of, inside, interface_of, open, remove_host_address,
        set_up,
    };
}

/// The agent's side of the CNI plugin's socket.
pub mod server {
    pub use crate::network::cni_server::{CALL_DEADLINE, MAX_CONCURRENT_CALLS, SocketError, bind, serve};
}

/// What the owner task is fed with.
#[deprecated(note = "it cannot carry source ranges, topology hints or node labels")]
#[derive(Debug)]
pub enum Event {
    Catalog(Change),
    Nodes(Vec<NodeAddress>),
    Node(NodeAddress),
    NodeGone(String),
    /// A watch has delivered its first complete list, before this event.
    Listed(Source),
}

fn current_change(change: Change) -> current::Change {
    match change {
        Change::Service(service) => current::Change::Service(service.into()),
        Change::ServiceGone(key) => current::Change::ServiceGone(key),
        Change::Services(all) => current::Change::Services(all.into_iter().map(Into::into).collect()),
        Change::Slice(source, slice) => current::Change::Slice(source, slice.into()),
        Change::SliceGone(source, key) => current::Change::SliceGone(source, key),
        Change::Slices(source, all) => current::Change::Slices(source, all.into_iter().map(Into::into).collect()),
    }
}

fn released_change(change: current::Change) -> Change {
    match change {
        current::Change::Service(entry) => Change::Service(entry.service),
        current::Change::ServiceGone(key) => Change::ServiceGone(key),
        current::Change::Services(all) => Change::Services(all.into_iter().map(|entry| entry.service).collect()),
        current::Change::Slice(source, entry) => Change::Slice(source, entry.slice),
        current::Change::SliceGone(source, key) => Change::SliceGone(source, key),
        current::Change::Slices(source, all) => {
            Change::Slices(source, all.into_iter().map(|entry| entry.slice).collect())
        }
    }
}

fn update_of(event: Event) -> Update {
    let entry = |node| NodeEntry {
        ipv6_address: None,
        node,
        zone: None,
        vxlan: VxlanSettings::default(),
        is_leaving: false,
        ipv6_pods: None,
        routes_ipv6: false,
        keys: Vec::new(),
        demands_encryption: false,
        unreachable: None,
    };
    match event {
        Event::Catalog(change) => Update::Catalog(current_change(change)),
        Event::Nodes(all) => Update::Nodes(NodeChange::All(all.into_iter().map(entry).collect())),
        Event::Node(node) => Update::Nodes(NodeChange::One(entry(node))),
        Event::NodeGone(name) => Update::Nodes(NodeChange::Gone(name)),
        Event::Listed(source) => Update::Listed(source),
    }
}

fn event_of(update: Update) -> Option<Event> {
    Some(match update {
        Update::Catalog(change) => Event::Catalog(released_change(change)),
        Update::Nodes(NodeChange::All(all)) => Event::Nodes(all.into_iter().map(|entry| entry.node).collect()),
        Update::Nodes(NodeChange::One(entry)) => Event::Node(entry.node),
        Update::Nodes(NodeChange::Gone(name)) => Event::NodeGone(name),
        Update::Listed(source) => Event::Listed(source),
        Update::Tunnels(_) => return None,
    })
}

fn converted<A: Send + 'static, B: Send + 'static>(
    mut from: mpsc::Receiver<A>,
    convert: fn(A) -> Option<B>,
    scope: &Scope,
) -> mpsc::Receiver<B> {
    let (sender, receiver) = mpsc::channel(FEED_CAPACITY);
    scope.spawn_until_cancelled("feed", async move {
        while let Some(item) = from.recv().await {
            if let Some(item) = convert(item)
                && sender.send(item).await.is_err()
            {
                return;
            }
        }
    });
    receiver
}

/// Starts all watches.
#[deprecated(note = "`run_agent` starts the network with its watches")]
pub fn start_feed(client: &Client, env: &Env, scope: &Scope) -> mpsc::Receiver<Event> {
    converted(feed::updates(&Source::ALL, None, client, env, scope), event_of, scope)
}

/// Starts the watch of nodes alone.
#[deprecated(note = "`reach::start` has its own watch")]
pub fn nodes(client: &Client, env: &Env, scope: &Scope) -> mpsc::Receiver<Event> {
    converted(feed::updates(&[Source::Nodes], None, client, env, scope), event_of, scope)
}

/// What the owner task is started with.
#[deprecated(note = "it cannot carry IPv6 or encryption; `run_agent` starts the network")]
#[derive(Debug)]
pub struct Parts {
    pub constants: Constants,
    pub viewpoint: Viewpoint,
    /// Services are programmed.
    pub proxy: bool,
    /// Addresses of this node, for flows to its ports.
    pub addresses: Vec<Ipv4Addr>,
    pub catalog: SharedCatalog,
    pub ipam: Arc<Mutex<Ipam>>,
    pub netlink: rtnetlink::Handle,
    pub published: Vec<(String, Ipv4Addr, Vec<HostPort>)>,
}

/// Starts the owner task.
#[deprecated(note = "`run_agent` starts the network")]
pub fn start_dataplane(parts: Parts, feed: mpsc::Receiver<Event>, env: &Env, scope: &Scope) -> Dataplane {
    let setup = Setup {
        main_address: parts.addresses.first().copied().map(IpAddr::V4),
        constants: parts.constants,
        viewpoint: parts.viewpoint,
        proxy: parts.proxy,
        addresses: parts.addresses,
        catalog: parts.catalog,
        ipam: parts.ipam,
        netlink: parts.netlink,
        published: parts.published,
        ipv6_address: None,
        ipv6_dns: None,
        underlay: Family::V4,
        without_pod_network: false,
        encrypt_pod_traffic: false,
        tunnel_mtu: None,
        faults: Faults::default(),
        probe_cache: None,
        policy_namespaces: None,
    };
    let updates = converted(feed, |event| Some(update_of(event)), scope);

    dataplane::spawn(setup, updates, None, env, scope).0
}

impl Catalog {
    /// Takes in a change; returns the services whose desired state may have changed.
    #[deprecated(note = "`Change` cannot carry source ranges or topology hints")]
    pub fn apply(&mut self, change: Change) -> std::collections::BTreeSet<ServiceKey> {
        self.update(current_change(change))
    }
}

//! CSI drivers of this node: found by their sockets in `plugins_registry`, and published in the CSINode object.
//!
//! The node's directory has the layout of a kubelet's, so a driver's manifests need only that one path changed.

use std::collections::{BTreeMap, BTreeSet};
use std::os::unix::fs::{FileTypeExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use hyper_util::rt::TokioIo;
use parking_lot::Mutex;
use quorate_env::clock::Instant;
use quorate_env::{Clock, blocking};
use quorate_reflector::client::{self, Client, Request, Resource, items};
use serde_json::{Value, json};
use tokio::net::UnixStream;
use tonic::transport::{Channel, Endpoint, Uri};

use self::proto::node_client::NodeClient;
use self::proto::registration::{self, RegistrationStatus, registration_client::RegistrationClient};
use self::proto::{Empty, Feature, NodeInfo};

pub(crate) mod proto;

const SCAN_PERIOD: Duration = Duration::from_secs(1);
/// Between two attempts to register the same socket, or to write the CSINode.
const RETRY: Duration = Duration::from_secs(5);
const REGISTER_LIMIT: Duration = Duration::from_secs(10);
/// Upstream's limit for one call; staging may have to format a disk.
pub(crate) const CALL_LIMIT: Duration = Duration::from_secs(120);
const NODES: Resource = Resource::new("v1", "nodes", "Node");
const CSI_NODES: Resource = Resource::new("storage.k8s.io/v1", "csinodes", "CSINode");

/// A failed call to a driver, or a failed registration. The messages appear in events and in the registrar's log.
#[derive(Debug, thiserror::Error)]
pub(crate) enum CsiError {
    #[error("{method}: rpc error: code = {code:?} desc = {message}")]
    Rpc { method: &'static str, code: tonic::Code, message: String },
    #[error("{method}: the driver did not answer within {} s", .limit.as_secs())]
    Timeout { method: &'static str, limit: Duration },
    #[error(
        "driver name {name} not found in the list of registered CSI drivers; its node plugin must put a socket into \
         {registry}"
    )]
    NotRegistered { name: String, registry: PathBuf },
    #[error("plugins of type {0:?} are not supported, only CSIPlugin")]
    PluginType(String),
    #[error("driver {name:?} supports CSI {versions:?}, but version 1 is required")]
    Version { name: String, versions: Vec<String> },
    #[error("the driver name {0:?} is not a DNS subdomain")]
    InvalidName(String),
    #[error("topology collision: the driver reports {key}={reported}, but the node has {key}={own}")]
    TopologyCollision { key: String, reported: String, own: String },
    #[error(transparent)]
    Api(#[from] client::Error),
}

#[derive(Clone, Debug)]
pub(crate) struct Driver {
    pub(crate) client: NodeClient<Channel>,
    features: BTreeSet<i32>,
    info: NodeInfo,
    socket: PathBuf,
}

impl Driver {
    pub(crate) fn has(&self, feature: Feature) -> bool {
        self.features.contains(&i32::from(feature))
    }

    fn topology(&self) -> impl Iterator<Item = (&String, &String)> {
        self.info.accessible_topology.iter().flat_map(|topology| &topology.segments)
    }
}

#[derive(Debug)]
pub(crate) struct Drivers {
    node: String,
    registry: PathBuf,
    api: Client,
    clock: Clock,
    registered: Mutex<BTreeMap<String, Driver>>,
    is_published: AtomicBool,
}

/// Tells a socket from an earlier one at the same path: inode and time of creation.
type Identity = (u64, i64, i64);

/// The outcome of a gRPC call, with its name in the error.
pub(crate) async fn call<T>(
    clock: &Clock,
    (method, limit): (&'static str, Duration),
    call: impl Future<Output = Result<tonic::Response<T>, tonic::Status>>,
) -> Result<T, CsiError> {
    match clock.timeout(limit, call).await {
        Ok(Ok(answer)) => Ok(answer.into_inner()),
        Ok(Err(status)) => Err(CsiError::Rpc { method, code: status.code(), message: status.message().to_owned() }),
        Err(_) => Err(CsiError::Timeout { method, limit }),
    }
}

fn connect(socket: PathBuf) -> Channel {
    Endpoint::from_static("http://localhost").connect_with_connector_lazy(tower::service_fn(move |_: Uri| {
        let socket = socket.clone();
        async move { UnixStream::connect(socket).await.map(TokioIo::new) }
    }))
}

fn sockets(directory: &Path) -> std::io::Result<BTreeMap<PathBuf, Identity>> {
    std::fs::create_dir_all(directory)?;
    let visible =
        std::fs::read_dir(directory)?.flatten().filter(|entry| !entry.file_name().to_string_lossy().starts_with('.'));
    let sockets = visible.filter_map(|entry| {
        let found = entry.metadata().ok().filter(|found| found.file_type().is_socket())?;
        Some((entry.path(), (found.ino(), found.mtime(), found.mtime_nsec())))
    });
    Ok(sockets.collect())
}

impl Drivers {
    pub(crate) fn new(node: String, root: &Path, api: Client, clock: Clock) -> Self {
        let registry = root.join("plugins_registry");
        Self { node, registry, api, clock, registered: Mutex::default(), is_published: AtomicBool::new(false) }
    }

    pub(crate) fn get(&self, name: &str) -> Result<Driver, CsiError> {
        let driver = self.registered.lock().get(name).cloned();
        driver.ok_or_else(|| CsiError::NotRegistered { name: name.to_owned(), registry: self.registry.clone() })
    }

    /// A Node object that was created anew has lost the drivers' labels and its CSINode.
    pub(crate) fn publish_again(&self) {
        self.is_published.store(false, Ordering::Release);
    }

    /// Follows the registry until it is dropped.
    pub(crate) async fn run(&self) {
        // Each socket, with the time of the next attempt if its registration has failed.
        let mut known: BTreeMap<PathBuf, (Identity, Option<Instant>)> = BTreeMap::new();
        loop {
            let directory = self.registry.clone();
            let found = blocking(move || sockets(&directory)).await.unwrap_or_else(|error| {
                tracing::debug!(%error, "the plugin registry cannot be read");
                known.iter().map(|(path, (identity, _))| (path.clone(), *identity)).collect()
            });
            known.retain(|path, (identity, _)| found.get(path) == Some(identity));
            self.registered.lock().retain(|name, driver| {
                let stays = known.contains_key(&driver.socket);
                if !stays {
                    tracing::info!(driver = name, "CSI driver deregistered");
                    self.publish_again();
                }
                stays
            });
            for (path, identity) in found {
                let before = known.get(&path).map(|(_, retry_at)| *retry_at);
                if before.is_some_and(|retry_at| retry_at.is_none_or(|at| at > self.clock.now())) {
                    continue;
                }
                let outcome = Box::pin(self.register(&path)).await;
                if let (Err(why), None) = (&outcome, before) {
                    tracing::warn!(socket = %path.display(), %why, "plugin registration failed; retrying");
                }
                known.insert(path, (identity, outcome.err().map(|_| self.clock.now() + RETRY)));
            }
            let published = if self.is_published.load(Ordering::Acquire) { Ok(()) } else { self.publish().await };
            if let Err(why) = &published {
                tracing::debug!(%why, "the CSINode was not written");
            }
            self.clock.sleep(if published.is_ok() { SCAN_PERIOD } else { RETRY }).await;
        }
    }

    async fn register(&self, socket: &Path) -> Result<(), CsiError> {
        let mut plugin = RegistrationClient::new(connect(socket.to_owned()));
        let info = call(&self.clock, ("GetInfo", REGISTER_LIMIT), plugin.get_info(registration::Empty {})).await?;
        let outcome = self.add(socket, &info).await;
        let error = outcome.as_ref().err().map(ToString::to_string).unwrap_or_default();
        let status = RegistrationStatus { plugin_registered: outcome.is_ok(), error };
        call(&self.clock, ("NotifyRegistrationStatus", REGISTER_LIMIT), plugin.notify_registration_status(status))
            .await?;
        outcome
    }

    async fn add(&self, socket: &Path, plugin: &registration::PluginInfo) -> Result<(), CsiError> {
        let name = &plugin.name;
        if plugin.kind != "CSIPlugin" {
            return Err(CsiError::PluginType(plugin.kind.clone()));
        }
        if !plugin
            .supported_versions
            .iter()
            .any(|version| version.trim_start_matches('v').split('.').next() == Some("1"))
        {
            return Err(CsiError::Version { name: name.clone(), versions: plugin.supported_versions.clone() });
        }
        if !quorate_api::validate::dns1123_subdomain(&name.to_lowercase()).is_empty() {
            return Err(CsiError::InvalidName(name.clone()));
        }
        let endpoint = plugin.endpoint.trim_start_matches("unix://");
        let mut client =
            NodeClient::new(connect(if endpoint.is_empty() { socket.to_owned() } else { endpoint.into() }));
        let info = call(&self.clock, ("NodeGetInfo", REGISTER_LIMIT), client.node_get_info(Empty {})).await?;
        let offered =
            call(&self.clock, ("NodeGetCapabilities", REGISTER_LIMIT), client.node_get_capabilities(Empty {})).await?;
        let features = offered.capabilities.iter().filter_map(|own| Some(own.rpc.as_ref()?.feature)).collect();
        self.registered.lock().insert(name.clone(), Driver { client, features, info, socket: socket.to_owned() });
        let published = self.publish().await;
        match &published {
            Ok(()) => tracing::info!(driver = name, "CSI driver registered"),
            Err(_) => drop(self.registered.lock().remove(name)),
        }
        published
    }

    async fn publish(&self) -> Result<(), CsiError> {
        self.is_published.store(true, Ordering::Release);
        let drivers = self.registered.lock().clone();
        self.write(&drivers).await.inspect_err(|_| self.publish_again())
    }

    async fn write(&self, drivers: &BTreeMap<String, Driver>) -> Result<(), CsiError> {
        let node_path = NODES.path("", &self.node);
        let node = self.api.request(&Request::get(&node_path)).await?;
        let labels: BTreeMap<&String, &String> = drivers.values().flat_map(Driver::topology).collect();
        for (key, value) in &labels {
            if let Some(own) = node["metadata"]["labels"][key.as_str()].as_str().filter(|own| own != value) {
                let (key, reported) = ((*key).clone(), (*value).clone());
                return Err(CsiError::TopologyCollision { key, reported, own: own.to_owned() });
            }
        }
        let ids: BTreeMap<&String, &String> = drivers.iter().map(|(name, own)| (name, &own.info.node_id)).collect();
        let annotations = json!({"csi.volume.kubernetes.io/nodeid": (!ids.is_empty()).then(|| json!(ids).to_string())});
        self.api.patch(&node_path, &json!({"metadata": {"labels": labels, "annotations": annotations}})).await?;

        let entries: Vec<Value> = drivers.iter().map(|(name, driver)| entry(name, driver)).collect();
        let owner = json!({"apiVersion": "v1", "kind": "Node", "name": self.node, "uid": node["metadata"]["uid"]});
        let object = |entries: &[Value]| {
            json!({
                "apiVersion": "storage.k8s.io/v1", "kind": "CSINode",
                "metadata": {"name": self.node, "ownerReferences": [owner]}, "spec": {"drivers": entries},
            })
        };
        let path = CSI_NODES.path("", &self.node);
        let known = self.api.get(&path).await?;
        // A CSINode without drivers is served with `drivers: null`, which the Python client cannot read.
        if entries.is_empty() {
            return if known.is_some() { Ok(self.api.delete(&path, None).await?) } else { Ok(()) };
        }
        let Some(known) = known else {
            self.api.create(&CSI_NODES.collection(""), &object(&entries)).await?;
            return Ok(());
        };
        // An entry is immutable, so one that has changed is removed first.
        let known = items(&known, "/spec/drivers");
        let is_changed = |new: &Value| known.iter().any(|old| old["name"] == new["name"] && !is_same(old, new));
        let kept: Vec<Value> = entries.iter().filter(|new| !is_changed(new)).cloned().collect();
        if kept.len() < entries.len() {
            self.api.patch(&path, &object(&kept)).await?;
        }
        self.api.patch(&path, &object(&entries)).await?;
        Ok(())
    }
}

fn entry(name: &str, driver: &Driver) -> Value {
    let keys: Vec<&String> = driver.topology().map(|(key, _)| key).collect();
    let limit = driver.info.max_volumes_per_node.min(i64::from(i32::MAX));
    json!({
        "name": name, "nodeID": driver.info.node_id, "topologyKeys": (!keys.is_empty()).then_some(keys),
        "allocatable": (limit > 0).then(|| json!({"count": limit})),
    })
}

fn is_same(old: &Value, new: &Value) -> bool {
    old["nodeID"] == new["nodeID"] && old["topologyKeys"] == new["topologyKeys"]
}

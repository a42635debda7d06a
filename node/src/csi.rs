//! CSI drivers of this node: found by their sockets in `plugins_registry`, and published in the CSINode object.
//!
//! Each socket is registered by a task of its own, so a driver that hangs delays no other.

use std::collections::{BTreeMap, BTreeSet};
use std::os::unix::fs::{FileTypeExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use hyper_util::rt::TokioIo;
use parking_lot::Mutex;
use quorate_env::{Clock, Scope, blocking};
use quorate_reflector::client::{self, Client, Request, Resource, items};
use serde_json::{Value, json};
use tokio::net::UnixStream;
use tokio_util::sync::{CancellationToken, DropGuard};
use tonic::Code;
use tonic::transport::{Channel, Endpoint, Uri};

use self::proto::node_client::NodeClient;
use self::proto::registration::{self, RegistrationStatus, registration_client::RegistrationClient};
use self::proto::{Empty, Feature, NodeInfo};
use crate::kubelet_paths::DriverPaths;

pub(crate) mod limits;
pub(crate) mod proto;

const SCAN_PERIOD: Duration = Duration::from_secs(1);
/// Between two attempts to register the same socket, or to write the CSINode.
const RETRY: Duration = Duration::from_secs(5);
const REGISTER_LIMIT: Duration = Duration::from_secs(10);
/// Upstream's limit for one call; staging may have to format a disk.
pub(crate) const CALL_LIMIT: Duration = Duration::from_secs(120);
/// Levels of directories below the registry in which sockets are found.
const DEPTH_MAX: usize = 8;
const NODES: Resource = Resource::new("v1", "nodes", "Node");
const CSI_NODES: Resource = Resource::new("storage.k8s.io/v1", "csinodes", "CSINode");

/// A failed call to a driver, or a failed registration. The messages appear in events and in the registrar's log.
#[derive(Debug, thiserror::Error)]
pub(crate) enum CsiError {
    #[error("{method}: rpc error: code = {code:?} desc = {message}")]
    Rpc { method: &'static str, code: Code, message: String },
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

impl CsiError {
    /// Whether the driver has answered that the call has failed. After any other error it may still take effect.
    pub(crate) fn is_final(&self) -> bool {
        let uncertain =
            [Code::Cancelled, Code::DeadlineExceeded, Code::Unavailable, Code::ResourceExhausted, Code::Aborted];
        matches!(self, Self::Rpc { code, .. } if !uncertain.contains(code))
    }
}

#[derive(Clone, Debug)]
pub(crate) struct Driver {
    pub(crate) client: NodeClient<Channel>,
    pub(crate) paths: DriverPaths,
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
    root: PathBuf,
    registry: PathBuf,
    api: Client,
    clock: Clock,
    registered: Mutex<BTreeMap<String, Driver>>,
    is_published: AtomicBool,
    /// Held while the CSINode is written.
    publishing: tokio::sync::Mutex<()>,
}

/// Tells a socket from an earlier one at the same path: inode and time of creation.
type Identity = (u64, i64, i64);

/// The outcome of a gRPC call, with its name in the error. The driver gets `limit` as the call's deadline.
pub(crate) async fn call<M, T, F: Future<Output = Result<tonic::Response<T>, tonic::Status>>>(
    clock: &Clock,
    (method, limit): (&'static str, Duration),
    message: M,
    send: impl FnOnce(tonic::Request<M>) -> F,
) -> Result<T, CsiError> {
    let (mut request, deadline) = (tonic::Request::new(message), clock.now() + limit);
    request.set_timeout(limit);
    match clock.timeout(limit, send(request)).await {
        Ok(Ok(answer)) => Ok(answer.into_inner()),
        Ok(Err(status)) if clock.now() < deadline => {
            // tonic reports a broken connection as UNKNOWN or INTERNAL, which would pass for the driver's answer.
            let code = if std::error::Error::source(&status).is_some() { Code::Unavailable } else { status.code() };
            Err(CsiError::Rpc { method, code, message: status.message().to_owned() })
        }
        Ok(Err(_)) | Err(_) => Err(CsiError::Timeout { method, limit }),
    }
}

fn connect(socket: PathBuf) -> Channel {
    Endpoint::from_static("http://localhost").connect_with_connector_lazy(tower::service_fn(move |_: Uri| {
        let socket = socket.clone();
        async move { UnixStream::connect(socket).await.map(TokioIo::new) }
    }))
}

fn sockets(registry: &Path) -> std::io::Result<BTreeMap<PathBuf, Identity>> {
    std::fs::create_dir_all(registry)?;
    let (mut sockets, mut open) = (BTreeMap::new(), vec![(std::fs::read_dir(registry)?, 0)]);
    while let Some((entries, depth)) = open.pop() {
        for entry in entries.flatten().filter(|entry| !entry.file_name().to_string_lossy().starts_with('.')) {
            let Ok(found) = entry.metadata() else { continue };
            if found.file_type().is_socket() {
                sockets.insert(entry.path(), (found.ino(), found.mtime(), found.mtime_nsec()));
            } else if found.is_dir() && depth < DEPTH_MAX {
                open.extend(std::fs::read_dir(entry.path()).map(|entries| (entries, depth + 1)));
            }
        }
    }
    Ok(sockets)
}

impl Drivers {
    pub(crate) fn new(node: String, root: &Path, api: Client, clock: Clock) -> Self {
        Self {
            node,
            root: root.to_owned(),
            registry: root.join("plugins_registry"),
            api,
            clock,
            registered: Mutex::default(),
            is_published: AtomicBool::new(false),
            publishing: tokio::sync::Mutex::default(),
        }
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
    pub(crate) async fn run(self: &Arc<Self>, scope: &Scope) {
        // Each socket, with the guard of the task that registers it.
        let mut known: BTreeMap<PathBuf, (Identity, DropGuard)> = BTreeMap::new();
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
                known.entry(path.clone()).or_insert_with(|| {
                    let (this, task) = (Arc::clone(self), CancellationToken::new());
                    let guard = task.clone().drop_guard();
                    scope.spawn_until_cancelled("csi-registration", async move {
                        task.run_until_cancelled(Box::pin(this.keep_registering(&path))).await;
                    });
                    (identity, guard)
                });
            }
            let published = if self.is_published.load(Ordering::Acquire) {
                Ok(())
            } else {
                let _alone = self.publishing.lock().await;
                self.publish().await
            };
            if let Err(why) = &published {
                tracing::debug!(%why, "the CSINode was not written");
            }
            self.clock.sleep(if published.is_ok() { SCAN_PERIOD } else { RETRY }).await;
        }
    }

    async fn keep_registering(&self, socket: &Path) {
        let mut is_logged = false;
        while let Err(why) = self.register(socket).await {
            if !std::mem::replace(&mut is_logged, true) {
                tracing::warn!(socket = %socket.display(), %why, "plugin registration failed; retrying");
            }
            self.clock.sleep(RETRY).await;
        }
    }

    async fn register(&self, socket: &Path) -> Result<(), CsiError> {
        let mut plugin = RegistrationClient::new(connect(socket.to_owned()));
        let info =
            call(&self.clock, ("GetInfo", REGISTER_LIMIT), registration::Empty {}, |own| plugin.get_info(own)).await?;
        let outcome = self.add(socket, &info).await;
        let error = outcome.as_ref().err().map(ToString::to_string).unwrap_or_default();
        let status = RegistrationStatus { plugin_registered: outcome.is_ok(), error };
        call(&self.clock, ("NotifyRegistrationStatus", REGISTER_LIMIT), status, |own| {
            plugin.notify_registration_status(own)
        })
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
        let endpoint = if endpoint.is_empty() { socket.to_owned() } else { endpoint.into() };
        let mut client = NodeClient::new(connect(endpoint.clone()));
        let info = call(&self.clock, ("NodeGetInfo", CALL_LIMIT), Empty {}, |own| client.node_get_info(own)).await?;
        let offered =
            call(&self.clock, ("NodeGetCapabilities", CALL_LIMIT), Empty {}, |own| client.node_get_capabilities(own))
                .await?;
        let features = offered.capabilities.iter().filter_map(|own| Some(own.rpc.as_ref()?.feature)).collect();
        let root = self.root.clone();
        let paths = blocking(move || DriverPaths::of(&root, &endpoint)).await;
        let _alone = self.publishing.lock().await;
        self.registered
            .lock()
            .insert(name.clone(), Driver { client, paths, features, info, socket: socket.to_owned() });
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

#[cfg(test)]
mod tests {
    use std::os::unix::net::UnixListener;

    use super::*;

    #[test]
    fn sockets_are_found_in_subdirectories_unless_they_are_hidden() {
        let registry = tempfile::tempdir().unwrap();
        let paths = ["a/b/deep.sock", "top.sock", ".hidden/c.sock"].map(|name| registry.path().join(name));
        for path in &paths {
            std::fs::create_dir_all(path.parent().unwrap()).unwrap();
            UnixListener::bind(path).unwrap();
        }
        assert_eq!(sockets(registry.path()).unwrap().into_keys().collect::<Vec<_>>(), paths[..2]);
    }

    #[tokio::test]
    async fn only_the_drivers_own_answer_can_be_final() {
        let is_final = async |status: tonic::Status| {
            let answer = |request: tonic::Request<()>| {
                assert!(request.metadata().contains_key("grpc-timeout"));
                std::future::ready(Err::<tonic::Response<()>, _>(status))
            };
            call(&Clock::real(), ("NodeStageVolume", CALL_LIMIT), (), answer).await.unwrap_err().is_final()
        };
        assert!(is_final(tonic::Status::unknown("")).await);
        assert!(!is_final(tonic::Status::aborted("")).await);
        assert!(!is_final(tonic::Status::from_error(Box::new(std::io::Error::other("broken pipe")))).await);
    }
}

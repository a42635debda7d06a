//! The CSI drivers that have registered with this node, and their entries in the CSINode object.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use quorate_env::{Clock, blocking};
use quorate_reflector::client::{self, Client, Request, Resource, items};
use serde_json::{Value, json};
use tokio_util::sync::CancellationToken;
use tonic::Code;
use tonic::transport::Channel;

use self::proto::node_client::NodeClient;
use self::proto::{Empty, Feature, NodeInfo};
use crate::host::kubelet_paths::DriverPaths;
use crate::plugins::registry::{self, Plugin};
use crate::plugins::{self, CallError};

pub(crate) mod limits;
pub(crate) mod proto;

const CHECK_PERIOD: Duration = Duration::from_secs(1);
/// Between two attempts to write the CSINode.
const RETRY: Duration = Duration::from_secs(5);
/// Upstream's limit for one call; staging may have to format a disk.
pub(crate) const CALL_LIMIT: Duration = Duration::from_secs(120);
const NODES: Resource = Resource::new("v1", "nodes", "Node");
const CSI_NODES: Resource = Resource::new("storage.k8s.io/v1", "csinodes", "CSINode");

/// A failed call to a driver, or a failed registration. The messages appear in events and in the registrar's log.
#[derive(Debug, thiserror::Error)]
pub enum CsiError {
    #[error("{method}: rpc error: code = {code:?} desc = {message}")]
    Rpc { method: &'static str, code: Code, message: String },
    #[error("{method}: the driver did not answer within {} s", .limit.as_secs())]
    Timeout { method: &'static str, limit: Duration },
    #[error(
        "driver name {name} not found in the list of registered CSI drivers; its node plugin must put a socket into \
         {registry}"
    )]
    NotRegistered { name: String, registry: PathBuf },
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
    gone: CancellationToken,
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

/// [`plugins::call`], for a CSI driver.
pub(crate) async fn call<M, T, F: Future<Output = Result<tonic::Response<T>, tonic::Status>>>(
    clock: &Clock,
    method: (&'static str, Duration),
    message: M,
    send: impl FnOnce(tonic::Request<M>) -> F,
) -> Result<T, CsiError> {
    plugins::call(clock, method, message, send).await.map_err(|error| match error {
        CallError::Rpc { method, code, message } => CsiError::Rpc { method, code, message },
        CallError::Timeout { method, limit } => CsiError::Timeout { method, limit },
    })
}

impl Drivers {
    pub(crate) fn new(node: String, root: &Path, api: Client, clock: Clock) -> Self {
        Self {
            node,
            root: root.to_owned(),
            registry: root.join(registry::DIRECTORY),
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

    /// Keeps the CSINode up to date until it is dropped.
    pub(crate) async fn run(&self) {
        loop {
            self.registered.lock().retain(|name, driver| {
                let stays = !driver.gone.is_cancelled();
                if !stays {
                    tracing::info!(driver = name, "CSI driver deregistered");
                    self.publish_again();
                }
                stays
            });
            let published = if self.is_published.load(Ordering::Acquire) {
                Ok(())
            } else {
                let _alone = self.publishing.lock().await;
                self.publish().await
            };
            if let Err(why) = &published {
                tracing::debug!(%why, "the CSINode was not written");
            }
            self.clock.sleep(if published.is_ok() { CHECK_PERIOD } else { RETRY }).await;
        }
    }

    /// Before `node_registered` the driver is used, but gets no answer: its registrar would exit on a failure.
    pub(crate) async fn add(&self, plugin: Plugin, node_registered: &CancellationToken) -> Result<(), CsiError> {
        let Plugin { ref name, endpoint, versions, gone, .. } = plugin;
        if !versions.iter().any(|version| version.trim_start_matches('v').split('.').next() == Some("1")) {
            return Err(CsiError::Version { name: name.clone(), versions });
        }
        if !quorate_api::validate::dns1123_subdomain(&name.to_lowercase()).is_empty() {
            return Err(CsiError::InvalidName(name.clone()));
        }
        let mut client = NodeClient::new(plugins::connect(endpoint.clone()));
        let info = call(&self.clock, ("NodeGetInfo", CALL_LIMIT), Empty {}, |own| client.node_get_info(own)).await?;
        let offered =
            call(&self.clock, ("NodeGetCapabilities", CALL_LIMIT), Empty {}, |own| client.node_get_capabilities(own))
                .await?;
        let features = offered.capabilities.iter().filter_map(|own| Some(own.rpc.as_ref()?.feature)).collect();
        let root = self.root.clone();
        let paths = blocking(move || DriverPaths::of(&root, &endpoint)).await;
        let driver = Driver { client, paths, features, info, gone };
        if !node_registered.is_cancelled() {
            self.registered.lock().insert(name.clone(), driver.clone());
            node_registered.cancelled().await;
        }

        let _alone = self.publishing.lock().await;
        self.registered.lock().insert(name.clone(), driver);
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
    use super::*;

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

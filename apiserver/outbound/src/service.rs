//! From a reference to a Service to its endpoints. They are dialled directly, so that a member needs no service proxy.

use std::net::SocketAddr;

use quorate_api::object::Object;
use quorate_api::status::Status;
use quorate_apiserver_storage::{Home, Storage, stored_status};
use quorate_raft_store::Consistency;
use serde_json::Value;

const SERVICE_NAME: &str = "kubernetes.io/service-name";
const HTTPS: u16 = 443;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ServiceReference {
    pub namespace: String,
    pub name: String,
    pub port: u16,
}

/// Where a reference leads.
#[derive(Debug, PartialEq, Eq)]
pub enum Resolved {
    NoService,
    NoPort,
    NoSlices,
    NoneReady { port_name: String },
    Ready(Vec<SocketAddr>),
    ExternalName(String),
}

/// An endpoint that takes requests.
#[derive(Debug, PartialEq, Eq)]
pub struct Ready {
    pub address: SocketAddr,
    /// The pod of the slice's namespace that it says that it is.
    pub pod: Option<String>,
}

impl ServiceReference {
    pub fn of(field: &Value) -> Option<Self> {
        let port = field["port"].as_u64().and_then(|port| port.try_into().ok()).unwrap_or(HTTPS);
        Some(Self {
            namespace: field["namespace"].as_str()?.to_owned(),
            name: field["name"].as_str()?.to_owned(),
            port,
        })
    }

    /// By what this member knows.
    pub async fn resolve(&self, storage: &Storage) -> Result<Resolved, Status> {
        let found = storage.get(&Home::new("", "services"), &self.namespace, &self.name, Consistency::Local).await?;
        let Some(stored) = found else { return Ok(Resolved::NoService) };
        let service = stored.object().map_err(stored_status)?;
        let text = |pointer| service.get(pointer).and_then(Value::as_str).unwrap_or_default();
        if text("/spec/type") == "ExternalName" {
            return Ok(Resolved::ExternalName(text("/spec/externalName").to_owned()));
        }
        let Some(port_name) = port_name(&service, self.port.into()) else { return Ok(Resolved::NoPort) };
        let slices = slices(storage, &self.namespace, &self.name).await?;
        if slices.is_empty() {
            return Ok(Resolved::NoSlices);
        }
        let found: Vec<_> = slices.iter().flat_map(|slice| ready(slice, &port_name)).map(|own| own.address).collect();
        Ok(if found.is_empty() { Resolved::NoneReady { port_name } } else { Resolved::Ready(found) })
    }
}

/// Endpoints name a service's ports, whatever their numbers there.
pub fn port_name(service: &Object, number: i64) -> Option<String> {
    let ports = service.get("/spec/ports")?.as_array()?;
    let found = ports.iter().find(|port| port["port"] == number && port["protocol"] != "UDP")?;
    Some(found["name"].as_str().unwrap_or_default().to_owned())
}

pub async fn slices(storage: &Storage, namespace: &str, service: &str) -> Result<Vec<Object>, Status> {
    let (all, _revision) = storage.all(&Home::new("discovery.k8s.io", "endpointslices"), namespace).await?;
    let own = all.iter().filter(|slice| slice.label(SERVICE_NAME) == Some(service));
    own.map(|slice| slice.object().map_err(stored_status)).collect()
}

pub fn ready(slice: &Object, port_name: &str) -> Vec<Ready> {
    let list = |key| slice.get(key).and_then(Value::as_array).into_iter().flatten();
    let port = list("/ports").find(|own| own["name"].as_str().unwrap_or_default() == port_name);
    let Some(port) = port.and_then(|own| u16::try_from(own["port"].as_u64()?).ok()) else { return Vec::new() };
    let of = |endpoint: &Value| {
        let target = &endpoint["targetRef"];
        let is_pod = target["kind"] == "Pod" && target["namespace"].as_str() == slice.namespace();
        let address = SocketAddr::new(endpoint["addresses"][0].as_str()?.parse().ok()?, port);
        Some(Ready { address, pod: target["name"].as_str().filter(|_| is_pod).map(str::to_owned) })
    };
    list("/endpoints").filter(|endpoint| endpoint["conditions"]["ready"] != false).filter_map(of).collect()
}

//! The pod-resources API, by which monitoring agents and network plugins learn which container has which device.

use std::sync::Arc;

use k8s_openapi::api::core::v1::Pod;
use quorate_env::Clock;
use tokio::net::UnixListener;
use tonic::{Request, Response, Status};
use tower::ServiceExt;

use crate::plugins::devices::{ContainerDevices, Devices};
use crate::plugins::proto::pod_resources as proto;
use crate::plugins::proto::pod_resources::pod_resources_lister_server::{PodResourcesLister, PodResourcesListerServer};
use crate::plugins::server;
use crate::pod::manager::is_over;
use crate::pod::shared::Shared;
use crate::pod_spec::{ContainerKind, PodKey, containers};

/// Serves until it is dropped.
pub(crate) async fn serve(listener: UnixListener, devices: Arc<Devices>, shared: Arc<Shared>, clock: Clock) {
    let service = PodResourcesListerServer::new(Lister { devices, shared });
    server::serve(listener, service.map_request(as_v1), clock).await;
}

/// The messages of `v1alpha1`, which has only `List`, are a subset of those of `v1`.
fn as_v1(mut request: http::Request<hyper::body::Incoming>) -> http::Request<hyper::body::Incoming> {
    if request.uri().path() == "/v1alpha1.PodResourcesLister/List" {
        *request.uri_mut() = http::Uri::from_static("/v1.PodResourcesLister/List");
    }
    request
}

struct Lister {
    devices: Arc<Devices>,
    shared: Arc<Shared>,
}

impl Lister {
    /// An empty answer would say that no device is in use.
    fn active_pods(&self) -> Result<impl Iterator<Item = Arc<Pod>>, Status> {
        if !self.shared.knows_pods() {
            return Err(Status::unavailable("the node has not listed its pods yet"));
        }
        Ok(self.shared.pods.all().into_iter().filter(|pod| !is_over(pod)))
    }

    fn describe(&self, pod: &Pod) -> proto::Pod {
        let PodKey { name, namespace, .. } = PodKey::of(pod);
        let lasting = containers(pod)
            .into_iter()
            .filter(|(kind, _)| matches!(kind, ContainerKind::Main | ContainerKind::Sidecar));
        let containers =
            lasting.map(|(_, own)| container(&own.name, &namespace, self.devices.of_container(pod, &own))).collect();
        proto::Pod { name, namespace, containers }
    }
}

fn container(name: &str, namespace: &str, held: ContainerDevices) -> proto::Container {
    let assigned =
        held.assignments.iter().flat_map(|own| own.devices.iter().map(|(id, nodes)| (&own.resource, id, nodes)));
    let mut claims: Vec<proto::Claim> = Vec::new();
    for claim in held.claims {
        let known = claims.iter().position(|own| own.name == claim.name).map(|index| claims.remove(index).devices);
        let mut devices = known.unwrap_or_default();
        for own in claim.devices {
            let cdi_devices = own.cdi_devices.into_iter().map(|name| proto::CdiDevice { name }).collect();
            let device = proto::ClaimDevice {
                cdi_devices,
                driver: own.driver,
                pool: own.pool,
                name: own.name,
                share_id: own.share_id,
            };
            if !devices.contains(&device) {
                devices.push(device);
            }
        }
        claims.push(proto::Claim { name: claim.name, namespace: namespace.to_owned(), devices });
    }
    let devices = assigned.flat_map(|(resource, id, nodes)| entries(resource, id, nodes)).collect();
    proto::Container { name: name.to_owned(), devices, claims }
}

/// As from the kubelet, a device has one entry for each of its NUMA nodes.
fn entries(resource: &str, id: &str, numa_nodes: &[i64]) -> Vec<proto::Devices> {
    let entry = |node: Option<&i64>| proto::Devices {
        resource: resource.to_owned(),
        ids: vec![id.to_owned()],
        topology: node.map(|id| proto::Topology { nodes: vec![proto::NumaNode { id: *id }] }),
    };
    if numa_nodes.is_empty() { vec![entry(None)] } else { numa_nodes.iter().map(Some).map(entry).collect() }
}

#[tonic::async_trait]
impl PodResourcesLister for Lister {
    async fn list(&self, _: Request<proto::Empty>) -> Result<Response<proto::PodList>, Status> {
        Ok(Response::new(proto::PodList { pods: self.active_pods()?.map(|pod| self.describe(&pod)).collect() }))
    }

    async fn get_allocatable_resources(
        &self,
        _: Request<proto::Empty>,
    ) -> Result<Response<proto::Allocatable>, Status> {
        let devices =
            self.devices.allocatable().into_iter().flat_map(|(resource, id, nodes)| entries(&resource, &id, &nodes));
        Ok(Response::new(proto::Allocatable { devices: devices.collect() }))
    }

    async fn get(&self, request: Request<proto::PodName>) -> Result<Response<proto::OnePod>, Status> {
        let proto::PodName { name, namespace } = request.into_inner();
        let is_it = |key: PodKey| key.name == name && key.namespace == namespace;
        let pod = self.active_pods()?.find(|pod| is_it(PodKey::of(pod)));
        let pod = pod.ok_or_else(|| Status::not_found(format!("pod {name} in namespace {namespace} not found")))?;
        Ok(Response::new(proto::OnePod { pod: Some(self.describe(&pod)) }))
    }
}

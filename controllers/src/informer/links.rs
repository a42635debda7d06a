//! What objects refer to. The cache finds them by that, so one change scans none of the others.

use quorate_api::name::ObjectKey;
use quorate_api::quorate::volumes::holdings::HOLDING_PREFIX;
use quorate_api::quorate::volumes::node::{DELETE_PREFIX, REQUEST_PREFIX, TRASH_PREFIX};
use quorate_api::quorate::volumes::volume::{self, Fill, VolumeId};

use super::fit::{Fit, Shelf, position_of};
use crate::objects::persistent::{PersistentVolume, PersistentVolumeClaim, VolumeAttachment};
use crate::objects::{EndpointSlice, Node, Pod, Projected, Service};

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Link {
    /// From the pods that mount it, and the volumes that are reserved for it.
    Claim(ObjectKey),
    /// From the claims that name it, its attachments, the volumes that wait for a copy of it, and the nodes that
    /// have its data or a request about it.
    Volume(String),
    /// From the volumes of a CSI driver's disk.
    Disk {
        driver: String,
        handle: String,
    },
    /// From the claims of this class that have no volume.
    Unbound(String),
    /// From the same claims, and from the free volumes, by what they need and offer.
    Waiting(Box<Fit>),
    Free(Box<Fit>),
    /// From the local volumes that this node has had.
    FormerNode(String),
    /// From its EndpointSlices.
    Service(ObjectKey),
    /// From the Services of type `LoadBalancer`.
    LoadBalancer,
    /// From the Services whose endpoints are shared out among the zones.
    AutoHints,
}

pub(super) fn of_node(node: &Node) -> Vec<Link> {
    node.annotations().keys().filter_map(|key| volume_named_by(key)).map(Link::Volume).collect()
}

/// By an annotation of a node.
pub(crate) fn volume_named_by(annotation: &str) -> Option<String> {
    if let Some(id) = annotation.strip_prefix(TRASH_PREFIX) {
        return VolumeId::parse(id).map(|id| id.name);
    }
    [REQUEST_PREFIX, HOLDING_PREFIX, DELETE_PREFIX]
        .iter()
        .find_map(|own| annotation.strip_prefix(own))
        .map(str::to_owned)
}

pub(super) fn of_service(service: &Service) -> Vec<Link> {
    let links =
        [(service.spec.kind == "LoadBalancer", Link::LoadBalancer), (service.has_auto_hints(), Link::AutoHints)];
    links.into_iter().filter_map(|(has, link)| has.then_some(link)).collect()
}

pub(super) fn of_pod(pod: &Pod) -> Vec<Link> {
    pod.claim_keys().map(Link::Claim).collect()
}

pub(super) fn of_claim(claim: &PersistentVolumeClaim) -> Vec<Link> {
    match claim.spec.volume_name.as_str() {
        "" => {
            let fit = Fit { shelf: Shelf::of_claim(claim), bytes: -claim.bytes(), position: position_of(claim.uid()) };
            vec![Link::Unbound(claim.class().unwrap_or_default().to_owned()), Link::Waiting(Box::new(fit))]
        }
        name => vec![Link::Volume(name.to_owned())],
    }
}

pub(super) fn of_volume(volume: &PersistentVolume) -> Vec<Link> {
    let mut links: Vec<Link> = volume.spec.claim_ref.iter().map(|claim| Link::Claim(claim.key())).collect();
    if volume.is_free() {
        let fit = |shelf| Fit { shelf, bytes: volume.bytes(), position: position_of(volume.name()) };
        links.extend(Shelf::of_volume(volume).map(|shelf| Link::Free(Box::new(fit(shelf)))));
    }
    if let Some(csi) = &volume.spec.csi {
        links.push(Link::Disk { driver: csi.driver.clone(), handle: csi.volume_handle.clone() });
    }
    if let Some(Fill::Clone(source)) = Fill::of(volume.annotations()) {
        links.push(Link::Volume(source.name));
    }
    links.extend(volume::former_nodes(volume.annotations()).into_iter().map(|node| Link::FormerNode(node.to_owned())));
    links
}

pub(super) fn of_attachment(attachment: &VolumeAttachment) -> Vec<Link> {
    vec![Link::Volume(attachment.spec.source.persistent_volume_name.clone())]
}

pub(super) fn of_slice(slice: &EndpointSlice) -> Vec<Link> {
    let service = slice.labels().get(EndpointSlice::SERVICE_LABEL);
    service.map(|name| Link::Service(ObjectKey::namespaced(slice.namespace(), name))).into_iter().collect()
}

/// The node that has a local volume's data.
pub(super) fn node_of_volume(volume: &PersistentVolume) -> &str {
    volume::owner(volume.annotations()).map_or("", String::as_str)
}

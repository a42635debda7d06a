//! What the catalog keeps of one object: the projection that DNS shares, and what only the proxy reads. An entry is
//! replaced as a whole, so a port never opens before its source ranges are known.

use std::net::IpAddr;

use jiff::Timestamp;
use k8s_openapi::api::core::v1 as core;
use k8s_openapi::api::discovery::v1::{Endpoint, EndpointSlice};
use quorate_api::quorate::network::ENDPOINT_WEIGHT_ANNOTATION;

use super::exposure::Exposure;
use super::{Service, Slice, service_from, slice_from};

const HEADLESS_LABEL: &str = "service.kubernetes.io/headless";
const TRIGGER_ANNOTATION: &str = "endpoints.kubernetes.io/last-change-trigger-time";
/// Weights are kept in millionths.
pub(crate) const UNIT_WEIGHT: u64 = 1_000_000;
/// Small enough that the sum over a pool, times its slots, fits into 64 bits.
pub(crate) const MAX_WEIGHT: u64 = 100_000 * UNIT_WEIGHT;

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct ServiceEntry {
    pub(crate) service: Service,
    pub(crate) exposure: Option<Box<Exposure>>,
}

impl ServiceEntry {
    pub(crate) fn of(object: &core::Service) -> Option<Self> {
        Some(Self { service: service_from(object)?, exposure: Exposure::of(object).map(Box::new) })
    }
}

impl From<Service> for ServiceEntry {
    fn from(service: Service) -> Self {
        Self { service, exposure: None }
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct SliceEntry {
    pub(crate) slice: Slice,
    /// Of those endpoints that have any.
    pub(super) hints: Vec<EndpointHints>,
    /// It is for DNS alone.
    pub(super) is_headless: bool,
    /// Of each endpoint, unless it is the default.
    pub(super) weight: Option<u64>,
    /// When its controller saw the change that led to this version.
    pub(crate) triggered: Option<Timestamp>,
}

impl SliceEntry {
    pub(crate) fn of(object: &EndpointSlice) -> Option<Self> {
        Some(Self {
            slice: slice_from(object)?,
            hints: object.endpoints.iter().flatten().filter_map(EndpointHints::of).collect(),
            is_headless: object.metadata.labels.iter().any(|labels| labels.contains_key(HEADLESS_LABEL)),
            weight: object.metadata.annotations.as_ref().and_then(|all| weight(all.get(ENDPOINT_WEIGHT_ANNOTATION)?)),
            triggered: object.metadata.annotations.as_ref().and_then(|all| all.get(TRIGGER_ANNOTATION)?.parse().ok()),
        })
    }
}

fn weight(text: &str) -> Option<u64> {
    let (whole, fraction) = text.split_once('.').unwrap_or((text, ""));
    let millionths: u64 = format!("{whole}{fraction:0<6.6}").parse().ok()?;
    (millionths > 0).then_some(millionths.min(MAX_WEIGHT))
}

impl From<Slice> for SliceEntry {
    fn from(slice: Slice) -> Self {
        Self { slice, hints: Vec::new(), is_headless: false, weight: None, triggered: None }
    }
}

/// The nodes and zones that an endpoint is meant for.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct EndpointHints {
    pub(crate) address: IpAddr,
    pub(crate) nodes: Vec<String>,
    pub(crate) zones: Vec<String>,
}

impl EndpointHints {
    fn of(endpoint: &Endpoint) -> Option<Self> {
        let hints = endpoint.hints.as_ref()?;
        Some(Self {
            address: endpoint.addresses.first()?.parse().ok()?,
            nodes: hints.for_nodes.iter().flatten().map(|node| node.name.clone()).collect(),
            zones: hints.for_zones.iter().flatten().map(|zone| zone.name.clone()).collect(),
        })
    }
}

//! The annotations of a ServiceExport that steer its traffic, and which values they take. Pure.

use std::collections::BTreeSet;
use std::str::FromStr;

use quorate_api::validate::dns1123_label;
use serde::{Deserialize, Serialize};

use super::SpillOver;
use super::weights::Weights;

/// How few ready endpoints make traffic spill over to the next tier of clusters.
pub const SPILL_OVER_ANNOTATION: &str = "federation.quorate.io/spill-over-below";
/// Set to "false": other clusters do not connect to its endpoints to check them.
pub const PROBE_ANNOTATION: &str = "federation.quorate.io/probe";
/// Shares of traffic by cluster, such as `eu=90,us=10`, in place of nearest first.
pub const WEIGHTS_ANNOTATION: &str = "federation.quorate.io/weights";
/// Set to "true": pods see the addresses of the calling cluster, and NetworkPolicies can name that cluster.
pub const PRESERVE_SOURCE_ANNOTATION: &str = "federation.quorate.io/preserve-source";
/// A name in a GlobalZone, which resolves to the Service's load balancers.
pub const HOST_ANNOTATION: &str = "federation.quorate.io/host";
/// Which clusters' addresses the host resolves to: `weighted`, `region` or `failover=CLUSTER,CLUSTER`.
pub const ROUTING_ANNOTATION: &str = "federation.quorate.io/host-routing";
/// The clusters that get a Service of their own in each importer, such as `eu,us`, for an HTTP gateway to weigh.
pub const BACKENDS_ANNOTATION: &str = "federation.quorate.io/backends";

/// An HTTPRoute's rule has no more.
const MAX_BACKENDS: usize = 16;
const MAX_HOST_BYTES: usize = 253;
const MAX_FAILOVER_CLUSTERS: usize = 16;

/// Checks the value of one of these annotations. The error names the next step.
pub fn validate_annotation(key: &str, value: &str) -> Result<(), String> {
    match key {
        SPILL_OVER_ANNOTATION => value.parse::<SpillOver>().map(drop),
        WEIGHTS_ANNOTATION => value.parse::<Weights>().map(drop),
        BACKENDS_ANNOTATION => parse_backends(value).map(drop),
        ROUTING_ANNOTATION => value.parse::<Routing>().map(drop),
        PROBE_ANNOTATION | PRESERVE_SOURCE_ANNOTATION if !matches!(value, "" | "true" | "false") => {
            Err(format!("give \"true\" or \"false\", not {value:?}"))
        }
        HOST_ANNOTATION if value.len() > MAX_HOST_BYTES || value.split('.').any(|it| !dns1123_label(it).is_empty()) => {
            Err(format!("invalid host {value:?}: give a lower-case DNS name, such as shop.global.example.com"))
        }
        _ => Ok(()),
    }
}

pub(super) fn parse_backends(text: &str) -> Result<BTreeSet<String>, String> {
    let clusters: BTreeSet<String> = text.split(',').map(|cluster| cluster.trim().to_owned()).collect();
    if clusters.len() > MAX_BACKENDS || clusters.iter().any(|cluster| !dns1123_label(cluster).is_empty()) {
        return Err(format!("invalid backends {text:?}: give up to {MAX_BACKENDS} clusters, such as eu,us"));
    }
    Ok(clusters)
}

/// How a global name chooses among the clusters that pass their probes.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Routing {
    /// One cluster by the export's weights; without any, all.
    #[default]
    Weighted,
    /// The clusters of the client's region.
    Region,
    /// The first of these clusters.
    Failover(Vec<String>),
}

impl Routing {
    /// In order of preference.
    pub(super) fn clusters(&self) -> &[String] {
        if let Self::Failover(order) = self { order } else { &[] }
    }
}

impl FromStr for Routing {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let order: Vec<&str> = text.strip_prefix("failover=").unwrap_or_default().split(',').collect();
        match text {
            "weighted" => Ok(Self::Weighted),
            "region" => Ok(Self::Region),
            _ if order.len() <= MAX_FAILOVER_CLUSTERS && order.iter().all(|it| dns1123_label(it).is_empty()) => {
                Ok(Self::Failover(order.into_iter().map(str::to_owned).collect()))
            }
            _ => Err(format!(
                "invalid routing {text:?}: give weighted, region, or up to {MAX_FAILOVER_CLUSTERS} clusters in order, \
                 such as failover=eu,us"
            )),
        }
    }
}

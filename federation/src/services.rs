//! Multi-cluster services: the ServiceExport and ServiceImport API, and the routing behind it.
//!
//! The work is split so that the data path never depends on the hub:
//! - The hub (`spawn`) watches the ServiceExports of every member, opens node ports for them, and writes into each
//!   member one `ClusterSetService` for each exported name: all exports of that name, as that member can reach them.
//! - Each member (`import`) turns its ClusterSetServices into a ServiceImport, a derived Service and EndpointSlices,
//!   which any service proxy routes. It reads its own endpoints itself and probes the remote ones.
//!
//! Start reading at `model`, then the two pure planners `export_plan` and `import_plan`. `exporter` and `importer` are
//! their shells. `global` adds names for clients outside the clusters, and `tunnel_plan` encryption between them.
//!
//! Invariants:
//! - what the hub cannot see of a cluster is kept as the importing cluster last received it, also across a restart of
//!   the hub (`tests::exports_of_a_cluster_that_the_hub_has_not_reached_are_kept`);
//! - each member has a task of its own on the hub, which writes only to that member, and only while no other hub owns
//!   its services (`ownership`);
//! - a cluster without exports or imports costs two idle watches and one poll on the hub, and one watch in the member.

use serde_json::Value;
use sha2::{Digest, Sha256};

use crate::client::{Resource, text};

mod changes;
mod definitions;
mod directory;
mod export_plan;
mod exporter;
mod firewall;
mod global;
mod hub_status;
mod import_check;
mod import_plan;
mod importer;
mod merge;
mod mirror;
mod model;
mod offer;
mod outdated;
mod ownership;
mod probe;
mod projections;
mod properties;
mod settings;
mod tiers;
mod tunnel_keys;
mod tunnel_plan;
mod tunnel_record;
mod tunnel_writer;
mod weights;
mod withdrawal;
mod worker;

pub(crate) use self::definitions::{EXPORT_DEFINITION, ZONE_DEFINITION};
pub(crate) use self::exporter::spawn;
pub use self::global::server::serve_names;
pub use self::import_plan::Proxy;
pub(crate) use self::importer::import;
pub use self::offer::validate_node_annotation;
pub use self::settings::{
    BACKENDS_ANNOTATION, HOST_ANNOTATION, PRESERVE_SOURCE_ANNOTATION, PROBE_ANNOTATION, ROUTING_ANNOTATION,
    SPILL_OVER_ANNOTATION, WEIGHTS_ANNOTATION, validate_annotation,
};
use self::tiers::SpillOver;
pub(crate) use self::withdrawal::withdraw_from;

pub const EXPORTS: Resource = Resource::new("multicluster.x-k8s.io/v1beta1", "serviceexports", "ServiceExport");
const IMPORTS: Resource = Resource::new("multicluster.x-k8s.io/v1beta1", "serviceimports", "ServiceImport");
const RECORDS: Resource = Resource::new("federation.quorate.io/v1alpha1", "clustersetservices", "ClusterSetService");
pub const SERVICES: Resource = Resource::new("v1", "services", "Service");
const SLICES: Resource = Resource::new("discovery.k8s.io/v1", "endpointslices", "EndpointSlice");

/// Marks what this module derives from a service, with that service's name.
pub const SERVICE_LABEL: &str = "federation.quorate.io/service";
const SLICE_SERVICE_LABEL: &str = "kubernetes.io/service-name";
const SLICE_MANAGER_LABEL: &str = "endpointslice.kubernetes.io/managed-by";
/// The field manager, and the manager of derived EndpointSlices.
const MANAGER: &str = "quorate-federation-services";
/// The characters of a service's name that fit into a derived name, which is at most 63 long.
const MAX_STEM: usize = 47;
const MAX_NAME: usize = 63;

/// The Service that holds the cluster-set IP. The node's DNS server computes the same name, and users' routes have it.
pub(crate) fn import_name(service: &str) -> String {
    derived_name(service, "import")
}

/// The Service that leads to one cluster's part of an import.
pub fn backend_name(service: &str, cluster: &str) -> String {
    let readable = format!("{}-{cluster}", import_name(service));
    if readable.len() <= MAX_NAME {
        return readable;
    }
    format!("{service:.MAX_STEM$}-import-{:08x}", digest(&format!("{service}/{cluster}")))
}

/// The Service that holds the node ports of an export.
fn gateway_name(service: &str) -> String {
    derived_name(service, "export")
}

/// The stem of the EndpointSlices that give the ordinary Service the other clusters' endpoints.
fn fallback_name(service: &str) -> String {
    derived_name(service, "remote")
}

fn derived_name(service: &str, role: &str) -> String {
    let stem: String = service.chars().take(MAX_STEM).collect();
    format!("{stem}-{role}-{:08x}", digest(service))
}

fn digest(text: &str) -> u32 {
    let digest = Sha256::digest(text.as_bytes());
    u32::from_be_bytes([digest[0], digest[1], digest[2], digest[3]])
}

fn name(object: &Value) -> &str {
    text(object, "/metadata/name")
}

fn label<'a>(object: &'a Value, key: &str) -> Option<&'a str> {
    object["metadata"]["labels"][key].as_str()
}

#[cfg(test)]
mod tests;

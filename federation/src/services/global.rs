//! Global names: hosts in a delegated DNS zone that resolve to the load balancers of an exported Service.
//!
//! The hub decides which service owns each host (`claims`), and writes one GlobalName for each host and zone into every
//! member (`publisher`). It also checks that each GlobalZone is delegated (`delegation`). The name server runs beside a
//! member (`server`), probes the load balancers itself, and answers from memory (`answer`, `choice`). So neither the hub
//! nor any API server takes part in a failover.
//!
//! Invariants:
//! - a host belongs to one namespace by its name or by the zone's `spec.hosts`, never by who asked first;
//! - the name server refuses every name outside its zones, and looks up only load balancers (`balancers`).

use crate::client::Resource;

mod answer;
mod balancers;
mod choice;
pub(super) mod claims;
pub(super) mod delegation;
mod name;
pub(super) mod publisher;
pub(super) mod server;
#[cfg(test)]
mod tests;

const ZONES: Resource = Resource::new("federation.quorate.io/v1alpha1", "globalzones", "GlobalZone");
pub(super) const NAMES: Resource = Resource::new("federation.quorate.io/v1alpha1", "globalnames", "GlobalName");
/// The label below a zone whose TXT record is the GlobalZone's UID. No host can have it.
const CHECK_LABEL: &str = "_delegation";

//! The spec of a GlobalName: what the hub sends a member about one zone or host.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::services::model::Entry;

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct GlobalName {
    pub zone: Option<Apex>,
    /// The service that owns the host; empty for a zone that is no host too.
    pub namespace: String,
    pub service: String,
    /// Oldest first. The first decides the routing and the weights.
    pub targets: Vec<Target>,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(super) struct Apex {
    pub uid: String,
    pub name_servers: Vec<String>,
    pub ttl_seconds: u32,
    /// The ranges of resolvers, by region.
    pub regions: BTreeMap<String, Vec<String>>,
    /// The region of the cluster that holds this object.
    pub region: String,
    /// The domain that ACME challenges are delegated to.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub acme_domain: String,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Target {
    pub cluster: String,
    pub region: String,
    pub entry: Entry,
}

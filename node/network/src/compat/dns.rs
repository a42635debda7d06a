//! The DNS server with an IPv4 address only.

use std::net::{Ipv4Addr, SocketAddr};

use quorate_env::{Env, Scope};

use crate::catalog::SharedCatalog;
use crate::dns::{DnsError, Settings, listen};

#[deprecated(note = "it cannot carry an IPv6 address; `run_agent` serves DNS")]
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Config {
    /// The cluster DNS address.
    pub address: Ipv4Addr,
    /// For example `cluster.local`.
    pub domain: String,
    /// Resolvers for all other names; those of the machine's `/etc/resolv.conf` when empty.
    pub upstreams: Vec<SocketAddr>,
}

impl From<&Config> for Settings {
    fn from(config: &Config) -> Self {
        Self { address: config.address.into(), domain: config.domain.clone(), upstreams: config.upstreams.clone() }
    }
}

/// Listen on the address, which must belong to this node, and serve until the scope ends.
#[deprecated(note = "`run_agent` serves DNS")]
pub async fn start(config: &Config, catalog: SharedCatalog, env: &Env, scope: &Scope) -> Result<SocketAddr, DnsError> {
    listen(&config.into(), catalog, env, scope).await
}

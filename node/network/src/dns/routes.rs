//! Which resolvers are asked for a name. Pure.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::Arc;

use hickory_proto::op::Query;
use hickory_proto::rr::Name;

use super::config::Config;
use super::machine::Machine;

/// A resolver of a stub domain, or of the root for all other names.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Route {
    pub(super) domain: Name,
    pub(super) resolver: SocketAddr,
}

/// The settings in force.
#[derive(Debug, Clone, Default, PartialEq)]
pub(super) struct Routes {
    pub(super) config: Arc<Config>,
    pub(super) machine: Machine,
    /// Skipped, since they lead back to this server.
    pub(super) looping: BTreeSet<Route>,
}

impl Routes {
    /// In the order in which they are asked. A stub domain never falls back to the default resolvers.
    pub(super) fn resolvers(&self, name: &Name) -> Vec<SocketAddr> {
        let root = Name::root();
        let stub_domain = self.config.stub_domain(name).map(|(domain, resolvers)| (domain, resolvers.as_slice()));
        let (domain, resolvers) = stub_domain.unwrap_or((&root, self.defaults()));

        routes_of(domain, resolvers).filter(|route| !self.looping.contains(route)).map(|route| route.resolver).collect()
    }

    pub(super) fn all(&self) -> BTreeSet<Route> {
        let stubs = self.config.stub_domains.iter().flat_map(|(domain, resolvers)| routes_of(domain, resolvers));
        routes_of(&Name::root(), self.defaults()).chain(stubs).collect()
    }

    fn defaults(&self) -> &[SocketAddr] {
        if self.config.is_closed {
            return &[];
        }
        if self.config.upstreams.is_empty() { &self.machine.resolvers } else { &self.config.upstreams }
    }
}

fn routes_of(domain: &Name, resolvers: &[SocketAddr]) -> impl Iterator<Item = Route> {
    resolvers.iter().map(|resolver| Route { domain: domain.clone(), resolver: *resolver })
}

/// Whether an answer that was forwarded under `old` may be cached under `new`. An edit during an outage must not cost
/// the stale answers for unrelated names.
pub(super) fn is_unaffected(query: &Query, old: &Config, new: &Config) -> bool {
    let stub_domain = new.stub_domain(&query.name);

    stub_domain == old.stub_domain(&query.name)
        && (stub_domain.is_some() || new.upstreams == old.upstreams)
        && new.cache_seconds() >= old.cache_seconds()
        && new.host_records(&query.name, query.query_type).is_none()
        && new.rewrite(&query.name).is_none()
}

//! The Service rules of one IP family: their shadow, and the transactions that keep the kernel equal to it.

use std::collections::BTreeSet;
use std::net::IpAddr;

use ipnet::IpNet;
use quorate_env::Clock;

use super::liveness;
use crate::catalog::exposure::{Exposure, Proxy};
use crate::catalog::{Catalog, ServiceKey};
use crate::proxy::conntrack::{self, TrackedFlow};
use crate::proxy::family::Family;
use crate::proxy::maps::{Backend, Chain, Key};
use crate::proxy::nft::{self, NftError};
use crate::proxy::planner::{Plan, PublishedPort, Viewpoint, plan_service};
use crate::proxy::presence;
use crate::proxy::ruleset::{Reload, Ruleset};
use crate::proxy::shadow::{Delta, Model};
use crate::proxy::source_ranges::SourceRanges;
use crate::proxy::topology::Hints;
use crate::proxy::weights::Weights;

pub(super) struct ServiceTable {
    rules: Ruleset,
    viewpoint: Viewpoint,
    /// Of this node.
    addresses: Vec<IpAddr>,
    model: Model,
    source_ranges: SourceRanges,
    /// The kernel has what the shadow has, but for the changes since.
    is_loaded: bool,
    /// Chains that exist in the kernel.
    chains: BTreeSet<Chain>,
}

/// A transaction that is in force, whose tracked flows are still to be deleted.
pub(super) struct Written {
    delta: Delta,
    departed: BTreeSet<Backend>,
}

impl Written {
    pub(super) fn changes_cluster_ips(&self) -> bool {
        let mut keys = self.delta.removed.iter().chain(self.delta.added.iter().map(|(key, _)| key));
        keys.any(|key| matches!(key, Key::ClusterAddress(_)))
    }
}

impl ServiceTable {
    pub(super) fn new(rules: Ruleset, viewpoint: Viewpoint, addresses: Vec<IpAddr>) -> Self {
        let model = Model::default();
        let source_ranges = SourceRanges::new(rules.family, rules.ranges_table());
        Self { rules, viewpoint, addresses, model, source_ranges, is_loaded: false, chains: BTreeSet::new() }
    }

    pub(super) fn family(&self) -> Family {
        self.rules.family
    }

    /// Takes those of this family among the ports of a sandbox.
    pub(super) fn set_host_ports(&mut self, sandbox: &str, ports: &[PublishedPort]) {
        let own: Vec<_> = ports.iter().copied().filter(|port| self.family().has(port.backend.address)).collect();
        self.model.set_host_ports(sandbox, &own);
    }

    pub(super) fn set_pod_ranges(&mut self, local: Option<IpNet>, all: &BTreeSet<IpNet>) {
        self.viewpoint.local_pods = local;
        self.model.set_pod_ranges(local, all);
    }

    /// Takes those of this family.
    pub(super) async fn write_lost_pods(&self, ranges: &[IpNet], clock: &Clock) -> Result<(), NftError> {
        nft::run(clock, &self.rules.lost_pods(ranges)).await
    }

    /// `zone` is this node's; the endpoints on `dead` nodes are avoided.
    pub(super) fn plan(&mut self, key: &ServiceKey, catalog: &Catalog, zone: Option<&str>, dead: &BTreeSet<String>) {
        let service = catalog.proxied_service(key);
        let exposure = catalog.exposure(key);
        let from = &self.viewpoint;

        if self.rules.others.proxy && exposure.is_none_or(|exposure| exposure.proxy != Proxy::Ours) {
            // The other proxy enforces the ranges of load balancers, but knows none for node ports.
            let exposure = exposure.map(|exposure| Exposure { load_balancer_ranges: None, ..exposure.clone() });
            self.source_ranges.set(key, service.zip(exposure.as_ref()), &self.addresses);
            return self.model.set_service(key, &Plan::default(), &Weights::default());
        }

        let groups = catalog.proxied_groups(key);
        let hints = Hints::seen_from(catalog.hints_of(key), &from.node, zone);
        let mut wanted = match (service, liveness::living(groups.iter().copied(), dead)) {
            (Some(service), Some(living)) => plan_service(service, exposure, living.iter(), from, &hints),
            (Some(service), None) => plan_service(service, exposure, groups.into_iter(), from, &hints),
            (None, _) => Plan::default(),
        };
        if self.rules.others.pod_network && !wanted.pools.is_empty() {
            // Another plugin need not take addresses from the node's range.
            let endpoints = catalog.groups_of(key).flat_map(|group| &group.endpoints);
            let local = endpoints.filter(|endpoint| endpoint.node.as_ref() == Some(&from.node));
            wanted.hairpin.extend(local.map(|endpoint| endpoint.address).filter(|address| from.family.has(*address)));
        }
        self.source_ranges.set(key, service.zip(exposure), &self.addresses);
        if wanted.left_out > 0 {
            tracing::warn!(service = %key, left_out = wanted.left_out, "endpoints beyond the bound get no traffic");
        }
        if wanted.addresses_left_out > 0 {
            let left_out = wanted.addresses_left_out;
            tracing::warn!(service = %key, left_out, "external addresses beyond the bound are not served");
        }
        self.model.set_service(key, &wanted, &Weights::of(catalog.weighted_groups(key)));
    }

    pub(super) async fn write(&mut self, clock: &Clock) -> Result<Written, NftError> {
        let (departed, delta) = (self.model.departing(), self.model.take_delta());
        let ranges_changed = self.source_ranges.take_changed();
        // After a failure the kernel may differ from the shadow, so the next attempt loads everything.
        if !std::mem::take(&mut self.is_loaded) {
            self.load(clock).await?;
        } else if ranges_changed || !delta.is_empty() {
            let ranges = if ranges_changed { self.source_ranges.transaction() } else { String::new() };
            nft::run(clock, &(self.rules.update(&delta, &self.chains) + &ranges)).await?;
            self.chains.extend(delta.chains());
        }
        self.is_loaded = true;
        Ok(Written { delta, departed })
    }

    async fn load(&mut self, clock: &Clock) -> Result<(), NftError> {
        let (content, ranges) = (self.model.full(), self.source_ranges.transaction());
        let text = |reload| self.rules.full_load(&content, reload) + &ranges;
        if let Err(error) = nft::run(clock, &text(Reload::Keep)).await {
            tracing::info!(%error, "the rules of an earlier version are replaced");
            nft::run(clock, &text(Reload::Replace)).await?;
        }
        // The settings exist only once the rules have loaded the module.
        crate::proxy::sysctls::raise();
        self.chains = content.chains();
        Ok(())
    }

    /// Whether another program has removed the rules, which the next write then restores.
    pub(super) async fn is_lost(&mut self) -> bool {
        let ranges_lost = !self.source_ranges.is_empty() && presence::is_lost(self.rules.ranges_table(), "check").await;
        let is_lost = ranges_lost || presence::is_lost(self.rules.table(), "services").await;
        self.is_loaded &= !is_lost;
        is_lost
    }

    /// Removes the tables of an earlier run, on a node that does not use this family.
    pub(super) async fn remove_stale(&mut self, clock: &Clock) -> Result<(), NftError> {
        self.is_loaded = false;
        if presence::has_chain(self.rules.table(), "services").await != Some(true) {
            return Ok(());
        }
        nft::run(clock, &[self.rules.table(), self.rules.ranges_table()].map(nft::removal).concat()).await
    }

    /// Lets clients of the `touched` Services leave endpoints that went away.
    pub(super) async fn forget_flows(&self, touched: &BTreeSet<ServiceKey>, written: Written) {
        self.forget_udp(touched, &written.delta).await;
        if written.departed.is_empty() {
            return;
        }
        // A TCP client whose handshake an endpoint never answered then tries another.
        let stale = move |flow: &TrackedFlow| {
            let (address, port) = flow.answering;
            flow.is_translated() && written.departed.contains(&Backend { address, port })
        };
        if let Err(error) = conntrack::delete_unanswered(self.family(), stale).await {
            tracing::warn!(%error, "cannot delete unanswered TCP flows to removed endpoints");
        }
    }

    async fn forget_udp(&self, touched: &BTreeSet<ServiceKey>, delta: &Delta) {
        let fronts = self.model.udp_fronts(touched, delta);
        if fronts.is_empty() {
            return;
        }
        // The rules serve node ports and host ports on every address of the machine.
        let mut addresses = quorate_env::blocking(local_addresses).await;
        addresses.extend(&self.addresses);
        let stale = move |flow: &TrackedFlow| {
            let (address, port) = flow.front;
            let at_address = fronts.get(&(Some(address), port));
            let at_node = || fronts.get(&(None, port)).filter(|_| addresses.contains(&address));
            match at_address.or_else(at_node) {
                None => false,
                Some(None) => flow.is_translated(),
                Some(Some(backends)) => {
                    let (address, port) = flow.answering;
                    !backends.contains(&Backend { address, port })
                }
            }
        };
        match conntrack::delete_udp(self.family(), stale).await {
            Ok(0) => {}
            Ok(count) => tracing::debug!(count, "UDP flows to endpoints that went away were ended"),
            Err(error) => tracing::warn!(%error, "UDP flows to endpoints that went away may go on"),
        }
    }
}

fn local_addresses() -> BTreeSet<IpAddr> {
    let interfaces = nix::ifaddrs::getifaddrs()
        .inspect_err(|error| tracing::warn!(%error, "cannot list the machine's addresses; stale UDP flows may go on"));

    let addresses = interfaces.into_iter().flatten().filter_map(|interface| {
        let address = interface.address?;
        let ipv4 = address.as_sockaddr_in().map(|it| IpAddr::V4(it.ip()));
        ipv4.or(address.as_sockaddr_in6().map(|it| IpAddr::V6(it.ip())))
    });
    addresses.collect()
}

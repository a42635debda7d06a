//! `--cluster-cidr`, and what must fit its IP families.

use std::net::{Ipv4Addr, SocketAddr};

use anyhow::{bail, ensure};
use ipnet::{IpNet, Ipv4Net, Ipv6Net};
use quorate_apiserver_registry::pod_cidr::PodNetwork;
use quorate_apiserver_registry::settings::PodFamilies;

use super::commands::ApiFlags;

const FLAG: &str = "--cluster-cidr";
const EXAMPLE: &str = "such as 10.244.0.0/16,fd00:10:244::/56";
const IPV6_NODE_PREFIX: u8 = 64;
/// An IPv6-only cluster numbers its nodes' ranges by the /24s from here on. Stored clusters depend on both constants.
const NUMBERING: Ipv4Addr = Ipv4Addr::new(240, 0, 0, 0);
const NUMBERING_BITS_MAX: u8 = 20;

#[derive(Debug, Clone, Copy)]
pub(crate) struct PodRanges {
    pub(crate) network: PodNetwork,
    pub(crate) families: PodFamilies,
}

impl PodRanges {
    /// An IPv4 range, an IPv6 range, or both with a /64 for each node's part of the first.
    pub(crate) fn of(flags: &ApiFlags) -> anyhow::Result<Self> {
        let (text, node_prefix) = (flags.cluster_cidr.as_str(), flags.node_cidr_mask_size);
        let (first, second) = text.split_once(',').map_or((text, None), |(first, second)| (first, Some(second)));
        if first.contains(':') {
            ensure!(second.is_none(), "{FLAG} {text:?}: in a dual-stack cluster the IPv4 range comes first, {EXAMPLE}");
            return Self::of_ipv6(text, node_prefix);
        }
        let cidr = super::range(FLAG, first)?;
        let longest = IPV6_NODE_PREFIX - node_prefix.saturating_sub(cidr.prefix_len());
        let ipv6 = second.map(|second| ipv6_range(text, second, longest)).transpose()?;
        let families = ipv6.map_or(PodFamilies::Ipv4, PodFamilies::DualStack);
        Ok(Self { network: PodNetwork { cidr, node_prefix }, families })
    }

    fn of_ipv6(text: &str, node_prefix: u8) -> anyhow::Result<Self> {
        let ipv6 = ipv6_range(text, text, IPV6_NODE_PREFIX)?;
        ensure!(
            node_prefix == PodNetwork::default().node_prefix,
            "--node-cidr-mask-size {node_prefix}: each node of an IPv6-only cluster gets a /64; leave the flag out"
        );
        let bits = (IPV6_NODE_PREFIX - ipv6.prefix_len()).min(NUMBERING_BITS_MAX);
        let network = PodNetwork { cidr: Ipv4Net::new(NUMBERING, node_prefix - bits)?, node_prefix };
        Ok(Self { network, families: PodFamilies::Ipv6Only(ipv6) })
    }

    /// The range of pods' first addresses.
    pub(crate) fn first(self) -> IpNet {
        self.families.first_range(self.network)
    }

    /// Pods must reach DNS and the API, which are in the first range of `--service-cidr`.
    pub(crate) fn check_families(self, services: &str, advertise: SocketAddr) -> anyhow::Result<()> {
        let (first, second) = super::service_ranges(services)?;
        let begins_with_ipv6 = first.addr().is_ipv6();
        if self.families.ipv6_only().is_some() {
            ensure!(
                begins_with_ipv6 && second.is_none(),
                "--service-cidr {services}: the pods have only IPv6; give one IPv6 range, such as fd00:10:96::/112"
            );
            ensure!(
                advertise.is_ipv6() || advertise.ip().is_loopback(),
                "--advertise {advertise}: the pods have only IPv6, and could not reach the API there; give --listen or \
                 --advertise an IPv6 address of this machine"
            );
        } else if begins_with_ipv6 && self.families.ipv6().is_some() {
            bail!("--service-cidr {services}: in a dual-stack cluster the IPv4 range comes first");
        } else if begins_with_ipv6 {
            tracing::warn!(
                "--service-cidr begins with IPv6 and {FLAG} has none, so the pods of Quorate's nodes reach neither DNS \
                 nor the API by its Service; give both the same first family unless the nodes are upstream's"
            );
        }
        Ok(())
    }
}

/// The default of `--advertise`. The API's Service needs endpoints of the pods' family.
pub(crate) fn advertised(flags: &ApiFlags) -> anyhow::Result<SocketAddr> {
    super::default_paths::advertised(flags.listen, PodRanges::of(flags)?.families.ipv6_only().is_some())
}

/// `part` of the flag's `text`, with a prefix of at most `longest` bits.
fn ipv6_range(text: &str, part: &str, longest: u8) -> anyhow::Result<Ipv6Net> {
    let Ok(range) = part.parse::<Ipv6Net>().map(|range| range.trunc()) else {
        bail!("{FLAG} {text:?}: expected one IPv6 range, alone or after an IPv4 range and a comma, {EXAMPLE}");
    };
    // Global and unique local addresses.
    if !matches!(range.network().octets()[0], 0x20..=0x3f | 0xfc | 0xfd) || range.prefix_len() < 7 {
        bail!("{FLAG} {text:?}: expected a range within fc00::/7 or 2000::/3, {EXAMPLE}");
    }
    ensure!(
        range.prefix_len() <= longest,
        "{FLAG} {text:?}: each node gets a /64, so the IPv6 range must be a /{longest} or larger"
    );
    Ok(range)
}

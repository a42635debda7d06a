//! Whether this machine can be a dual-stack node.

use std::collections::BTreeSet;

use ipnet::Ipv6Net;
use quorate_env::{Env, Scope};
use quorate_node_network::network::ipv6;
use quorate_node_network::preflight;

use super::Finding;

const SUBJECT: &str = "IPv6";

/// `ranges` are the IPv6 ranges of pods and Services.
pub async fn dual_stack(ranges: &[Ipv6Net], env: &Env, scope: &Scope) -> Finding {
    if let Err(error) = ipv6::check_available() {
        let cure = "set net.ipv6.conf.default.disable_ipv6=0, and remove ipv6.disable from the kernel's command line";
        return Finding::bad(SUBJECT, format!("pods would get no IPv6 address: {error}"), cure);
    }
    if let Err(error) = preflight::check_ipv6_rules(&env.clock).await {
        return Finding::bad(SUBJECT, error, "modprobe -a nft_fib_ipv6 nft_reject_ipv6");
    }
    match preflight::ipv6_networks(scope).await {
        Ok(links) => overlap(ranges, &links),
        Err(error) => Finding::bad(SUBJECT, error, "run as root"),
    }
}

fn overlap(ranges: &[Ipv6Net], links: &BTreeSet<Ipv6Net>) -> Finding {
    match links.iter().find(|link| ranges.iter().any(|range| range.contains(*link) || link.contains(range))) {
        Some(link) => Finding::bad(
            SUBJECT,
            format!("the machine's network {link} overlaps the cluster's ranges"),
            "choose other IPv6 ranges for --cluster-cidr and --service-cidr",
        ),
        None => Finding::good(SUBJECT, "the kernel takes the rules, and no network of the machine overlaps the ranges"),
    }
}

//! The rules that go with the tunnel. They stay in the kernel when the agent exits, so nothing falls back to clear text.
//!
//! WireGuard accepts from each peer only the sources in its ranges. So what leaves with another source gets this node's
//! address in the tunnel. Other clusters reach node ports, and pods if they are routed, but no server of the machine.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use ipnet::Ipv4Net;
use quorate_env::Clock;
use tokio::time::Instant;

use super::plan::{Observed, Plan};
use super::{DEVICE, PORT};
use crate::SERVER_PORT;
use crate::proxy::nft::{self, NftError};
use crate::proxy::presence;

pub(crate) const TABLE: &str = "ip quorate_wireguard";
/// A chain that has rules as long as the table is intact.
const LEAVING: &str = "leaving";
/// Bits of the connection mark: this direction has led to another cluster. When that cluster leaves, its ranges are no
/// longer protected, but open connections would still retransmit to them.
const TUNNELLED_BITS: [(&str, u32); 2] = [("original", 0x1_0000), ("reply", 0x2_0000)];
/// TCP gives up retransmitting after about 15 minutes.
const LINGER: Duration = Duration::from_mins(16);
const ESTABLISHED: &str = "ct state established,related accept";

#[derive(Debug, Default)]
pub(crate) struct Guard {
    /// The last transaction, which is empty without a table. `None` if the kernel's state is unknown.
    written: Option<String>,
    was_federated: bool,
    /// Until when the table stays after the last other cluster has left.
    lingers_until: Option<Instant>,
    tunnel_only: BTreeSet<Ipv4Net>,
    /// Until when each range that has left the tunnel stays closed, since clients remember its addresses.
    retired: BTreeMap<Ipv4Net, Instant>,
}

impl Guard {
    pub(crate) async fn write(&mut self, plan: &Plan, observed: &Observed<'_>, clock: &Clock) -> Result<(), NftError> {
        let earlier = std::mem::replace(&mut self.tunnel_only, plan.tunnel_only.iter().copied().collect());
        self.retired.extend(earlier.difference(&self.tunnel_only).map(|range| (*range, clock.now() + LINGER)));
        self.retired.retain(|range, _| !overlaps(*range, observed.own_ranges()));
        if std::mem::replace(&mut self.was_federated, plan.is_federated) && !plan.is_federated {
            self.lingers_until = Some(clock.now() + LINGER);
        }
        let wanted = if plan.is_active() || self.lingers_until.is_some() {
            let (contested, closed) = self.retired.keys().partition(|range| overlaps(**range, observed.contested()));
            transaction(plan, closed, contested)
        } else {
            String::new()
        };
        if self.written.as_ref() == Some(&wanted) {
            return Ok(());
        }
        self.written = None;
        if !wanted.is_empty() {
            nft::run(clock, &wanted).await?;
        } else if !presence::is_lost(TABLE, LEAVING).await {
            nft::run(clock, &nft::removal(TABLE)).await?;
        }
        self.written = Some(wanted);
        Ok(())
    }

    /// Whether the table must be written again: it has lingered long enough, or another program has removed it.
    pub(crate) async fn is_outdated(&mut self, clock: &Clock) -> bool {
        let is_lost = self.written.as_ref().is_some_and(|it| !it.is_empty()) && presence::is_lost(TABLE, LEAVING).await;
        if is_lost {
            tracing::warn!("another program removed the WireGuard rules from nftables; restoring them");
            self.written = None;
        }
        let has_expired = self.retired.extract_if(.., |_, until| *until <= clock.now()).count() > 0;
        self.lingers_until.take_if(|until| *until <= clock.now()).is_some() || has_expired || is_lost
    }
}

fn overlaps(range: Ipv4Net, mut others: impl Iterator<Item = Ipv4Net>) -> bool {
    others.any(|other| other.contains(&range) || range.contains(&other))
}

/// Replaces the table. `protected` are the ranges to close beside those of the plan. The machine needs the `contested`
/// ones for a network of its own, so they are closed only to Services, whose endpoints change later than the tunnel. Pure.
fn transaction(plan: &Plan, mut protected: Vec<Ipv4Net>, contested: Vec<Ipv4Net>) -> String {
    let mut lines = vec![format!("{}add table {TABLE}", nft::removal(TABLE))];
    protected.extend(plan.node_ranges.iter().chain(&plan.remote_ranges));
    let (remote, routed) = (plan.remote_ranges.clone(), plan.routed_sources.clone());
    for (name, ranges) in [("protected", protected), ("contested", contested), ("remote", remote), ("routed", routed)] {
        lines.push(format!("add set {TABLE} {name} {{ type ipv4_addr; flags interval; }}"));
        if !ranges.is_empty() {
            lines.push(format!("add element {TABLE} {name} {{ {} }}", nft::list(Ipv4Net::aggregate(&ranges))));
        }
    }
    for (name, hook, rules) in chains(plan) {
        lines.push(format!("add chain {TABLE} {name} {{ type {hook}; }}"));
        lines.extend(rules.into_iter().flatten().map(|rule| format!("add rule {TABLE} {name} {rule}")));
    }
    lines.join("\n") + "\n"
}

fn chains(plan: &Plan) -> [(&'static str, &'static str, Vec<Option<String>>); 7] {
    let rule = |text: &str| Some(text.to_owned());
    let (elsewhere, pods) = (format!("!= {{ \"{DEVICE}\", \"lo\" }}"), plan.local_pods);
    let arriving = vec![
        Some(format!("ip saddr @protected iifname {elsewhere} drop")),
        rule("ip saddr != @remote accept"),
        rule("iifname \"lo\" accept"),
        rule(ESTABLISHED),
        plan.address.map(|own| format!("ip daddr {own} accept")),
        pods.map(|pods| format!("ip saddr @routed ip daddr {pods} accept")),
        rule("drop"),
    ];
    let input = vec![
        rule("ip saddr != @remote accept"),
        rule(ESTABLISHED),
        rule("ct status dnat accept"),
        // The answer to a peer's probe.
        Some(format!("tcp dport {SERVER_PORT} reject with tcp reset")),
        rule("drop"),
    ];
    let source = vec![
        Some(format!("oifname != \"{DEVICE}\" accept")),
        // Translating an address to itself keeps the proxy from masquerading it.
        pods.map(|pods| {
            format!("ip saddr {pods} ip daddr @routed ip daddr != {} snat to ip saddr", super::TUNNEL_ADDRESSES)
        }),
        plan.address.map(|own| format!("ip daddr @remote snat to {own}")),
        pods.zip(plan.node_address()).map(|(pods, own)| format!("ip saddr != {pods} snat to {own}")),
    ];
    let mut leaving = vec![
        Some(format!("ip daddr @protected oifname {elsewhere} drop")),
        Some(format!("ip daddr @contested ct direction original ct status dnat oifname {elsewhere} drop")),
    ];
    for (direction, bit) in TUNNELLED_BITS {
        leaving.push(Some(format!("ct direction {direction} ct mark & {bit:#x} != 0 oifname {elsewhere} drop")));
        leaving.push(Some(format!("ct direction {direction} ip daddr @remote ct mark set ct mark | {bit:#x}")));
    }
    // Translating an address to itself keeps a Service's external IP or a host port from taking the tunnel's packets.
    let own_packets = |which: String| vec![Some(format!("{which} dnat to ip daddr"))];
    let clamp = format!("oifname \"{DEVICE}\" tcp flags syn tcp option maxseg size set rt mtu");
    [
        // After connection tracking, and before the proxy translates the destination.
        ("arriving", "filter hook prerouting priority -150", arriving),
        (
            "received",
            "nat hook prerouting priority -110",
            own_packets(format!("udp dport {PORT} fib daddr type local")),
        ),
        ("sent", "nat hook output priority -110", own_packets(format!("udp sport {PORT}"))),
        ("input", "filter hook input priority -10", input),
        ("forward", "filter hook forward priority -10", vec![Some(clamp)]),
        (LEAVING, "filter hook postrouting priority 0", leaving),
        ("source", "nat hook postrouting priority 90", source),
    ]
}

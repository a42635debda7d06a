//! The constant rules of the policy table, and the text of its transactions. Pure. Only numbers, hashes and the names
//! of our own interfaces reach the text; nothing that a user wrote does.

use std::fmt;
use std::net::Ipv4Addr;

use super::compile::{ALL_PORTS, Direction, Interval, Ports, Remote, Rule};
use super::engine::Operation;
use super::selection::Element;
use crate::proxy::nft;

/// Of both families, since pods can reach their node by IPv6 link-local addresses.
pub(crate) const TABLE: &str = "inet quorate_policy";
/// A chain that has rules as long as the table is intact.
pub(crate) const EGRESS_CHAIN: &str = "from_pod";
/// Elements in one statement: nft parses long lists slowly.
const ELEMENTS_PER_STATEMENT: usize = 512;

/// Statements that replace the table by one with the constant rules only.
///
/// The hooks see destinations after the proxy has translated them and sources before they are masqueraded. Each
/// direction has a base chain of its own, so a connection must be accepted by both. The node's own traffic to its pods
/// passes neither hook, so probes always work.
pub(crate) fn skeleton(own_dns: Option<Ipv4Addr>) -> String {
    let established = "ct state established,related accept";
    // A pod that the proxy sends back to itself.
    let hairpin = "iifname \"qpod*\" fib daddr . iif oif exists accept";
    let not_from_pod = "iifname != \"qpod*\" accept";
    // The DNS address is on the node's loopback interface, where every server of the node listens too.
    let dns_only = own_dns.map(|dns| format!("ip daddr {dns} th dport != 53 drop"));
    let input = [Some(not_from_pod), Some(established), dns_only.as_deref(), Some("goto from_pod")];
    let chains = [
        // A pod with CAP_NET_RAW could otherwise claim the address of a pod that is allowed more.
        (
            "source_check",
            "type filter hook prerouting priority -290;",
            vec!["iifname \"qpod*\" meta nfproto ipv4 fib saddr . iif oif missing drop"],
        ),
        // An interface that is in no map has not been attached, and is allowed nothing.
        (EGRESS_CHAIN, "", vec!["iifname vmap @egress", "drop"]),
        ("to_node", "type filter hook input priority -5;", input.into_iter().flatten().collect()),
        (
            "forward_egress",
            "type filter hook forward priority -6;",
            vec![not_from_pod, established, hairpin, "goto from_pod"],
        ),
        (
            "forward_ingress",
            "type filter hook forward priority -5;",
            vec!["oifname != \"qpod*\" accept", established, hairpin, "oifname vmap @ingress", "drop"],
        ),
    ];
    let mut lines = vec![format!("{}add table {TABLE}", nft::removal(TABLE))];
    lines.extend(Direction::BOTH.map(|map| format!("add map {TABLE} {} {{ type ifname : verdict; }}", map.name())));
    for (name, hook, rules) in chains {
        let body = if hook.is_empty() { String::new() } else { format!(" {{ {hook} }}") };
        lines.push(format!("add chain {TABLE} {name}{body}"));
        lines.extend(rules.iter().map(|rule| format!("add rule {TABLE} {name} {rule}")));
    }
    lines.join("\n") + "\n"
}

pub(crate) fn statements(operations: &[Operation]) -> String {
    operations.iter().map(ToString::to_string).collect()
}

impl fmt::Display for Operation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::AddSet(selection) => {
                let port = if selection.port_names.is_empty() { "" } else { " . inet_proto . inet_service" };
                writeln!(f, "add set {TABLE} {} {{ type ipv4_addr{port}; }}", selection.name)
            }
            Self::AddElements(set, elements) | Self::DeleteElements(set, elements) => {
                let verb = if matches!(self, Self::AddElements(..)) { "add" } else { "delete" };
                let mut chunks = elements.chunks(ELEMENTS_PER_STATEMENT);
                chunks.try_for_each(|chunk| writeln!(f, "{verb} element {TABLE} {set} {{ {} }}", nft::list(chunk)))
            }
            Self::AddChain(chain) => {
                writeln!(f, "add chain {TABLE} {}", chain.name)?;
                chain.rules.iter().try_for_each(|rule| writeln!(f, "add rule {TABLE} {} {rule}", chain.name))
            }
            Self::Bind(direction, interface, chain) => {
                let verdict = chain.as_ref().map_or_else(|| "accept".into(), |chain| format!("goto {}", chain.name));
                writeln!(f, "add element {TABLE} {} {{ \"{interface}\" : {verdict} }}", direction.name())
            }
            Self::Unbind(direction, interface) => {
                writeln!(f, "delete element {TABLE} {} {{ \"{interface}\" }}", direction.name())
            }
            Self::DeleteChain(name) => writeln!(f, "delete chain {TABLE} {name}"),
            Self::DeleteSet(name) => writeln!(f, "delete set {TABLE} {name}"),
        }
    }
}

impl fmt::Display for Element {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.port {
            None => write!(f, "{}", self.address),
            Some((protocol, port)) => write!(f, "{} . {} . {port}", self.address, protocol.lower()),
        }
    }
}

impl fmt::Display for Rule {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (direction, remote, ports) = match self {
            Self::Accept(direction, remote, ports) => (direction, remote, ports),
            Self::Jump(chain) => return write!(f, "jump {}", chain.name),
            Self::Drop => return f.write_str("drop"),
        };
        let end = if *direction == Direction::Ingress { "saddr" } else { "daddr" };
        match remote {
            Remote::Any => {}
            Remote::Blocks(blocks) => {
                write!(f, "ip {end} {} ", intervals(blocks, |bits| Ipv4Addr::from_bits(bits).to_string()))?;
            }
            Remote::Pods(selection) => write!(f, "ip {end} @{} ", selection.name)?,
        }
        match ports {
            Ports::Any => {}
            Ports::Numbers(protocol, ports) if *ports == [ALL_PORTS] => {
                write!(f, "meta l4proto {} ", protocol.lower())?;
            }
            Ports::Numbers(protocol, ports) => {
                write!(f, "{} dport {} ", protocol.lower(), intervals(ports, |port| port.to_string()))?;
            }
            Ports::Named(selection) => write!(f, "ip daddr . meta l4proto . th dport @{} ", selection.name)?,
        }
        f.write_str("accept")
    }
}

/// A single interval needs no set in the kernel.
fn intervals(intervals: &[Interval], spell: fn(u32) -> String) -> String {
    let one = |(first, last): &Interval| {
        if first == last { spell(*first) } else { format!("{}-{}", spell(*first), spell(*last)) }
    };
    match intervals {
        [single] => one(single),
        _ => format!("{{ {} }}", nft::list(intervals.iter().map(one))),
    }
}

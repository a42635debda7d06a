//! The constant rules, and the text of transactions. Pure.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::time::Duration;

use ipnet::{IpNet, Ipv4Net};

use super::family::Family;
use super::maps::{Chain, DROP_POOL, Key, Value};
use super::shadow::Delta;
use super::source_ranges;

/// Everything of IPv4 lives in this table; tables of others are left alone.
pub const TABLE: &str = "ip quorate";
pub(crate) const TABLE_IPV6: &str = "ip6 quorate";
/// Bit of the connection mark: this connection leaves with the node's own address.
pub(crate) const MASQUERADE_BIT: u32 = 0x4000;
/// Bit of the connection mark: the packet mark of this connection's first packet was used to choose its endpoint.
const MARKED_BIT: u32 = 0x2000;
/// Bit of the packet mark, at the default of `--iptables-masquerade-bit`.
const KUBE_PROXY_MARK: u32 = 0x4000;
pub(crate) const LOST_LIFETIME: Duration = Duration::from_secs(15);
/// Clients that session affinity remembers.
pub(crate) const MAX_AFFINITY_ENTRIES: u32 = 65_535;
/// Elements in one statement: nft parses long lists slowly and reports errors by statement.
const ELEMENTS_PER_STATEMENT: usize = 512;
/// Upper bound of the slot numbers that the maps are declared for.
const SLOT_RANGE: u32 = 65_536;

const NODE_FRONT: &str = "meta l4proto . th dport";
/// `dnat` wants to know that the packet has ports.
const HAS_PORTS: &str = "meta l4proto { tcp, udp, sctp }";
const CLIENT_FRONT: &str = "ip saddr . ip daddr . ip protocol . th dport";
/// nft 1.0.6 aborts on a rule that updates a map with keys of more than 16 bytes, so the addresses are hashed. Two
/// clients with one hash merely share an endpoint; two Services must not, so their address gets 64 bits.
const CLIENT_FRONT_IPV6: &str = "jhash ip6 saddr mod 4294967295 seed 1 . jhash ip6 daddr mod 4294967295 seed 2 . \
                                 jhash ip6 daddr . meta l4proto . th dport mod 4294967295 seed 3";
/// With sequential ports, concurrent connections collide and lose their first packet. The kernel gives a client with a
/// privileged port another such port, which NFS servers require.
const SOURCE_NAT: [&str; 2] = ["tcp sport >= 1024 ct status dnat jump port_blocks", "masquerade fully-random"];
/// The blocks divide the ports from 1024 to 65535.
const PORT_BLOCKS: u32 = 16;
const PORTS_PER_BLOCK: u32 = 4032;
/// Fewer than a Linux client opens before it comes back to one of its ports.
const CONNECTIONS_PER_BLOCK: u32 = 1024;
const RAW_PREROUTING: &str = "type filter hook prerouting priority -300;";

/// Name, hook and rules of each chain. An empty hook means that other chains lead there.
type Chains = Vec<(&'static str, &'static str, Vec<String>)>;

/// The parts that other programs implement on this node.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Neighbours {
    pub(crate) pod_network: bool,
    pub(crate) proxy: bool,
}

/// Who loads the rules. Each has tables of its own, because both can run on one node.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) enum Program {
    #[default]
    Agent,
    Firewall,
}

/// How the existing table is treated by a full load.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Reload {
    /// Keep the table, and with it what session affinity remembers.
    Keep,
    /// Remove a table whose declarations differ, as that of another version may.
    Replace,
}

/// The table of one family.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Ruleset {
    pub(crate) program: Program,
    pub(crate) family: Family,
    pub(crate) others: Neighbours,
    /// Packets to an address of this range that nobody translated go nowhere.
    pub(crate) services: Option<Ipv4Net>,
    /// An address of the range that this node answers itself.
    pub(crate) own_dns: Option<IpAddr>,
}

impl Ruleset {
    pub(crate) fn table(&self) -> &'static str {
        match self.program {
            Program::Agent => self.family.pick(TABLE, TABLE_IPV6),
            Program::Firewall => self.family.pick("ip quorate_firewall", "ip6 quorate_firewall"),
        }
    }

    pub(crate) fn ranges_table(&self) -> &'static str {
        match self.program {
            Program::Agent => self.family.pick(source_ranges::TABLE, source_ranges::TABLE_IPV6),
            Program::Firewall => self.family.pick("ip quorate_firewall_sources", "ip6 quorate_firewall_sources"),
        }
    }

    /// The front of a packet: where it was sent to.
    fn front(&self) -> String {
        format!("{} daddr . meta l4proto . th dport", self.family.keyword())
    }

    /// A client that is neither a pod nor this node.
    fn outsider(&self) -> String {
        format!("{} saddr != @pods fib saddr type != local", self.family.keyword())
    }

    /// The table without elements, as statements that create it or leave it as it is.
    fn declarations(&self) -> String {
        let (table, address) = (self.table(), self.family.address_type());
        let front = format!("type {address} . inet_proto . inet_service");
        let node_front = "type inet_proto . inet_service";
        let slot = format!("typeof meta mark . numgen random mod {SLOT_RANGE}");
        let containers = [
            ("map", "cluster_ips", format!("{front} : mark;")),
            ("map", "external", format!("{front} : mark;")),
            ("map", "external_local", format!("{front} : mark;")),
            ("map", "node_ports", format!("{node_front} : mark;")),
            ("map", "node_ports_local", format!("{node_front} : mark;")),
            ("map", "host_ports", format!("{node_front} : {address} . inet_service;")),
            ("map", "host_ports_at", format!("{front} : {address} . inet_service;")),
            ("map", "blocked", format!("{front} : verdict;")),
            ("map", "blocked_node_ports", format!("{node_front} : verdict;")),
            ("map", "pools", "type mark : verdict;".to_owned()),
            ("map", "slots", format!("{slot} : meta mark;")),
            ("map", "addresses", format!("type mark : {address} . inet_service;")),
            ("set", "sticky", "type mark;".to_owned()),
            ("set", "hairpin", format!("type {address} . {address};")),
            ("set", "cluster_addresses", format!("type {address};")),
            ("set", "pods", format!("type {address}; flags interval;")),
            ("set", "local_pods", format!("type {address}; flags interval;")),
            ("set", "lost_pods", format!("type {address}; flags interval,timeout;")),
        ];
        // Names of packet fields only where there is no other way (`numgen`): nft 1.0.6 cannot take the ports of `typeof`
        // out of the kernel again, and then refuses every later transaction with rules.
        let mut text = format!("add table {table}\n");
        for (kind, name, declaration) in &containers {
            line(&mut text, &format!("add {kind} {table} {name} {{ {declaration} }}"));
            line(&mut text, &format!("flush {kind} {table} {name}"));
        }
        // Filled by packets, and therefore kept over a reload.
        let types = self.family.pick(
            "type ipv4_addr . ipv4_addr . inet_proto . inet_service : mark",
            // Three integers, for which nft has no name.
            "typeof numgen random mod 2 . numgen random mod 2 . numgen random mod 2 : meta mark",
        );
        let affinity = format!("{types}; flags dynamic,timeout; timeout 3h; size {MAX_AFFINITY_ENTRIES};");
        line(&mut text, &format!("add map {table} affinity {{ {affinity} }}"));
        text
    }

    /// In an order in which each refers to earlier ones only.
    fn chains(&self) -> Chains {
        let (ip, front, outsider) = (self.family.keyword(), self.front(), self.outsider());
        let mark_outsider = format!("ct mark set ct mark | {MASQUERADE_BIT:#x}");
        // The addresses of another plugin's pods are unknown, and its policies must see them unchanged.
        let masquerade_outsider = (!self.others.pod_network).then(|| format!("{outsider} {mark_outsider}"));
        let endpoint =
            format!("{HAS_PORTS} ct mark set ct mark | {MARKED_BIT:#x} dnat {ip} to meta mark map @addresses");
        let mut chains = vec![
            ("deny", "", vec!["meta l4proto tcp reject with tcp reset".into(), "reject".into()]),
            ("endpoint", "", vec![endpoint]),
            ("pool", "", vec!["meta mark vmap @pools".into()]),
            ("masqueraded_pool", "", vec![mark_outsider.clone(), "goto pool".into()]),
            ("cluster_ip", "", masquerade_outsider.into_iter().chain(["goto pool".into()]).collect()),
        ];
        chains.extend(self.lookup_chains());
        let mut filter = vec![
            // Other programs route and filter by the packet mark.
            format!("ct mark & {MARKED_BIT:#x} != 0 meta mark set 0"),
            format!("{front} vmap @blocked"),
            format!("fib daddr type local {NODE_FRONT} vmap @blocked_node_ports"),
            format!("{ip} daddr @cluster_addresses goto deny"),
        ];
        if let Some(services) = self.services.filter(|_| !self.others.proxy) {
            let but_dns = self.own_dns.map_or_default(|address| format!("ip daddr != {address} "));
            filter.push(format!("{but_dns}ip daddr {services} drop"));
        }
        chains.push(("untranslated", "", filter));
        chains.extend(self.guard_chains());
        chains.extend(self.hook_chains());
        if self.others.proxy {
            chains.extend(forward_chains());
        }
        if let Some(dns) = self.own_dns.filter(|_| self.others.proxy) {
            // Another proxy would refuse new connections to a Service without endpoints; it ignores untracked packets.
            let [query, answer] = [("daddr", "dport"), ("saddr", "sport")]
                .map(|(address, port)| format!("{ip} {address} {dns} {HAS_PORTS} th {port} 53 notrack"));
            chains.push(("dns_prerouting", RAW_PREROUTING, vec![query.clone()]));
            chains.push(("dns_output", "type filter hook output priority -300;", vec![query, answer]));
        }
        chains
    }

    fn lookup_chains(&self) -> Chains {
        let (ip, front, outsider) = (self.family.keyword(), self.front(), self.outsider());
        let node_ports = vec![
            format!("{outsider} meta mark set {NODE_FRONT} map @node_ports_local goto pool"),
            format!("meta mark set {NODE_FRONT} map @node_ports goto masqueraded_pool"),
            format!("{HAS_PORTS} dnat {ip} to {front} map @host_ports_at"),
            format!("{HAS_PORTS} dnat {ip} to {NODE_FRONT} map @host_ports"),
        ];
        let services = vec![
            format!("meta mark set {front} map @cluster_ips goto cluster_ip"),
            format!("{outsider} meta mark set {front} map @external_local goto pool"),
            format!("meta mark set {front} map @external goto masqueraded_pool"),
            format!("fib daddr type local {ip} daddr != {} goto node_ports", self.family.loopback()),
        ];
        // The same look-ups without consequences: the pool of a packet whose mark an outdated affinity entry took.
        let again = vec![
            format!("meta mark set {front} map @cluster_ips return"),
            format!("{outsider} meta mark set {front} map @external_local return"),
            format!("meta mark set {front} map @external return"),
            format!("{outsider} meta mark set {NODE_FRONT} map @node_ports_local return"),
            format!("meta mark set {NODE_FRONT} map @node_ports return"),
        ];
        vec![("node_ports", "", node_ports), ("services", "", services), ("pool_again", "", again)]
    }

    fn guard_chains(&self) -> Chains {
        match self.family {
            // For host ports the kernel lets loopback addresses pass a pod's interface; the pod must not use them there.
            Family::V4 => {
                let guard = ["saddr", "daddr"].map(|end| format!("ip {end} 127.0.0.0/8 iifname \"qpod*\" drop"));
                vec![("raw_prerouting", RAW_PREROUTING, guard.to_vec())]
            }
            Family::V6 if self.others.pod_network => Vec::new(),
            // Pods' packets use only the tunnel between nodes. The default route would take them out in clear text.
            Family::V6 => {
                let guard = |end: &str, interface: &str| {
                    let others = ["qpod*", "quorate-vxlan", "lo"].map(|name| format!("{interface} != \"{name}\""));
                    vec![format!("ip6 {end} @pods {} drop", others.join(" "))]
                };
                vec![
                    ("raw_prerouting", RAW_PREROUTING, guard("saddr", "iifname")),
                    ("filter_postrouting", "type filter hook postrouting priority 0;", guard("daddr", "oifname")),
                ]
            }
        }
    }

    fn hook_chains(&self) -> Chains {
        let (ip, multicast) = (self.family.keyword(), self.family.pick("224.0.0.0/4", "ff00::/8"));
        let mut masqueraded = vec![
            format!("ct mark & {MASQUERADE_BIT:#x} == {MASQUERADE_BIT:#x}"),
            format!("{ip} saddr . {ip} daddr @hairpin"),
        ];
        let mut output = vec!["jump services".to_owned()];
        if !self.others.pod_network {
            // The node's probes of direct routes, which only IPv4 has, keep their pod address.
            let but_probes = self.family.pick(" fib saddr type != local", "");
            masqueraded.extend([
                format!("{ip} saddr @local_pods {ip} daddr != @pods {ip} daddr != {multicast}{but_probes}"),
                // The answer to the node's own address would bypass the tunnel, and a cloud would drop it.
                format!("oifname \"quorate-vxlan\" {ip} saddr != @pods fib saddr type local"),
            ]);
        }
        // The kernel cannot route IPv6's loopback address to a pod.
        if self.family == Family::V4 && !self.others.pod_network {
            masqueraded.push("ip saddr 127.0.0.0/8 ip daddr @pods".into());
            output.push(format!("ip daddr 127.0.0.0/8 {HAS_PORTS} dnat ip to {} map @host_ports_at", self.front()));
            output.push(format!("ip daddr 127.0.0.0/8 {HAS_PORTS} dnat ip to {NODE_FRONT} map @host_ports"));
        }
        let postrouting = masqueraded.iter().map(|which| format!("{which} goto source_nat")).collect();
        // The filters stand behind the translation: what still carries a service address there belongs to nobody.
        let filter = vec![
            "ct state new jump untranslated".to_owned(),
            // New connections still time out: to some clients, a refusal proves that the server has ended.
            format!("{ip} daddr @lost_pods meta l4proto tcp ct state established reject with tcp reset"),
        ];
        // An agent on the same node comes first: it knows which endpoints are on dead nodes.
        let [nat_prerouting, nat_output] = match self.program {
            Program::Agent => ["type nat hook prerouting priority -100;", "type nat hook output priority -100;"],
            Program::Firewall => ["type nat hook prerouting priority -99;", "type nat hook output priority -99;"],
        };
        vec![
            ("port_blocks", "", (0..PORT_BLOCKS).map(port_block).collect()),
            ("source_nat", "", SOURCE_NAT.map(String::from).to_vec()),
            ("nat_prerouting", nat_prerouting, vec!["jump services".into()]),
            ("nat_output", nat_output, output),
            ("nat_postrouting", "type nat hook postrouting priority 100;", postrouting),
            ("filter_prerouting", "type filter hook prerouting priority -90;", filter.clone()),
            ("filter_output", "type filter hook output priority -90;", filter),
        ]
    }

    /// The rules of a chain for pools with a number of endpoints.
    fn pool_chain(&self, chain: Chain) -> Vec<String> {
        match chain {
            Chain::Random { endpoints } => {
                vec![format!("meta mark set meta mark . numgen random mod {endpoints} map @slots goto endpoint")]
            }
            Chain::Sticky { endpoints, timeout } => {
                let client = self.family.pick(CLIENT_FRONT, CLIENT_FRONT_IPV6);
                let remember = format!("update @affinity {{ {client} timeout {}s : meta mark }}", timeout.as_secs());
                let choose = format!("meta mark set meta mark . numgen random mod {endpoints} map @slots");
                vec![
                    format!("meta mark set {client} map @affinity meta mark @sticky {remember} goto endpoint"),
                    "jump pool_again".into(),
                    // An update would only prolong an entry that leads to an endpoint that went away.
                    format!("delete @affinity {{ {client} : meta mark }}"),
                    format!("{choose} {remember} goto endpoint"),
                    // As many are remembered as may be: the endpoint is chosen all the same.
                    "goto endpoint".into(),
                ]
            }
        }
    }

    /// A transaction that replaces the ranges of lost nodes' pods. They expire, since a node can return while no agent runs here.
    pub(crate) fn lost_pods(&self, ranges: &[IpNet]) -> String {
        let table = self.table();
        let mut text = format!("flush set {table} lost_pods\n");

        for range in IpNet::aggregate(&ranges.to_vec()).iter().filter(|range| self.family.has(range.addr())) {
            line(
                &mut text,
                &format!("add element {table} lost_pods {{ {range} timeout {}s }}", LOST_LIFETIME.as_secs()),
            );
        }
        text
    }

    /// A transaction that brings the table to exactly `content`, whatever was there.
    pub(crate) fn full_load(&self, content: &Delta, reload: Reload) -> String {
        let (table, verb) = (self.table(), if reload == Reload::Keep { "flush" } else { "delete" });
        let mut text = format!("add table {table}\n{verb} table {table}\n{}", self.declarations());
        let chains = self.chains();
        for (name, hook, _) in &chains {
            let body = if hook.is_empty() { String::new() } else { format!(" {{ {hook} }}") };
            line(&mut text, &format!("add chain {table} {name}{body}"));
        }
        for (name, _, rules) in &chains {
            self.add_rules(&mut text, name, rules);
        }
        line(&mut text, &format!("add element {table} pools {{ {:#x} : drop }}", DROP_POOL.0));
        for chain in content.chains() {
            self.add_pool_chain(&mut text, chain);
        }
        self.add_elements(&mut text, &content.added);
        text
    }

    /// A transaction for a change. Chains of `known` exist already.
    pub(crate) fn update(&self, delta: &Delta, known: &BTreeSet<Chain>) -> String {
        let mut text = String::new();
        for chain in delta.chains().difference(known) {
            self.add_pool_chain(&mut text, *chain);
        }
        let mut removed: BTreeMap<&str, Vec<String>> = BTreeMap::new();
        for key in &delta.removed {
            removed.entry(key.container()).or_default().push(key.to_string());
        }
        self.statements(&mut text, "delete", &removed);
        self.add_elements(&mut text, &delta.added);
        text
    }

    fn add_pool_chain(&self, text: &mut String, chain: Chain) {
        line(text, &format!("add chain {} {chain}", self.table()));
        // It exists when a table is kept over a reload, or when an earlier pool with this count went away.
        line(text, &format!("flush chain {} {chain}", self.table()));
        self.add_rules(text, &chain.to_string(), &self.pool_chain(chain));
    }

    fn add_rules(&self, text: &mut String, chain: &str, rules: &[String]) {
        for rule in rules {
            line(text, &format!("add rule {} {chain} {rule}", self.table()));
        }
    }

    fn add_elements(&self, text: &mut String, elements: &[(Key, Value)]) {
        let mut added: BTreeMap<&str, Vec<String>> = BTreeMap::new();
        for (key, value) in elements {
            added.entry(key.container()).or_default().push(format!("{key}{value}"));
        }
        self.statements(text, "add", &added);
    }

    fn statements(&self, text: &mut String, verb: &str, elements: &BTreeMap<&str, Vec<String>>) {
        for (container, list) in elements {
            for chunk in list.chunks(ELEMENTS_PER_STATEMENT) {
                line(text, &format!("{verb} element {} {container} {{ {} }}", self.table(), chunk.join(", ")));
            }
        }
    }
}

/// Where `FORWARD` drops by default, kube-proxy accepts the packets that it has marked for masquerading. Ours carry its
/// mark only through that chain, so that it does not translate them again.
fn forward_chains() -> Chains {
    let ours = format!("ct state new ct mark & {MASQUERADE_BIT:#x} != 0");
    let mark = format!("{ours} meta mark set meta mark | {KUBE_PROXY_MARK:#x}");
    let unmark = format!("{ours} meta mark set meta mark & {:#x}", !KUBE_PROXY_MARK);

    vec![
        ("forward_mark", "type filter hook forward priority -10;", vec![mark]),
        ("forward_unmark", "type filter hook forward priority 20;", vec![unmark]),
    ]
}

/// TCP connections to Services take their source ports from one block after another.
///
/// A client that reuses a port frees its former translation while the pod still has that connection in `TIME_WAIT`.
/// If another connection drew the freed port, the pod could reject its SYN by the timestamp, so the block rests first.
fn port_block(index: u32) -> String {
    // A rule counts only the connections that the earlier rules have left.
    let remaining = (PORT_BLOCKS - index) * CONNECTIONS_PER_BLOCK;
    let is_due = format!("numgen inc mod {remaining} <= {}", CONNECTIONS_PER_BLOCK - 1);

    let first = 1024 + index * PORTS_PER_BLOCK;
    format!("meta l4proto tcp {is_due} masquerade to :{first}-{} fully-random", first + PORTS_PER_BLOCK - 1)
}

/// A transaction that removes the IPv4 table.
pub fn removal() -> String {
    super::nft::removal(TABLE)
}

fn line(text: &mut String, line: &str) {
    text.push_str(line);
    text.push('\n');
}

#[cfg(test)]
mod tests;

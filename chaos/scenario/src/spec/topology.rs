//! The clusters that a scenario builds. Every member, node and outside host is a machine of its own.

use std::time::Duration;

use super::host::{self, Host};
use crate::yaml::{Checked, Fields, Node, Typed};

pub(crate) const HUB: &str = "hub";
const MAX_MEMBERS: usize = 7;
const MAX_MACHINES: usize = 48;
const MAX_ROUND_TRIP: Duration = Duration::from_secs(1);
/// Names become parts of socket paths, which are short.
const MAX_NAME: usize = 20;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Role {
    Member,
    Node,
    Host,
}

#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Machine {
    pub(crate) name: String,
    pub(crate) role: Role,
    /// Means nothing for a host.
    pub(crate) cluster: usize,
    /// Empty for a host that is in none.
    pub(crate) zone: String,
    pub(crate) host: Option<Host>,
}

#[derive(Debug, Clone, Default, PartialEq)]
pub(crate) struct Topology {
    pub(crate) zones: Vec<String>,
    round_trip: Duration,
    round_trips: Vec<([String; 2], Duration)>,
    /// One without a name; or the hub, then its member clusters.
    pub(crate) clusters: Vec<String>,
    pub(crate) machines: Vec<Machine>,
    pub(crate) member_flags: Vec<String>,
    pub(crate) node_flags: Vec<String>,
}

impl Topology {
    pub(crate) fn is_federation(&self) -> bool {
        self.clusters.len() > 1
    }

    /// The indexes of the machines that match.
    pub(crate) fn select(&self, matches: impl Fn(&Machine) -> bool) -> Vec<usize> {
        (0..self.machines.len()).filter(|index| matches(&self.machines[*index])).collect()
    }

    pub(crate) fn members(&self, cluster: usize) -> Vec<usize> {
        self.select(|machine| machine.cluster == cluster && machine.role == Role::Member)
    }

    pub(crate) fn hosts(&self) -> impl Iterator<Item = &Host> {
        self.machines.iter().filter_map(|machine| machine.host.as_ref())
    }

    pub(crate) fn names(&self, machines: &[usize]) -> Vec<String> {
        let machines = machines.iter().map(|index| &self.machines[*index]);
        machines.map(|machine| machine.host.as_ref().map_or(&machine.name, |host| &host.name).clone()).collect()
    }

    pub(crate) fn round_trip(&self, one: usize, other: usize) -> Duration {
        let (one, other) = (&self.machines[one].zone, &self.machines[other].zone);
        if one == other {
            return Duration::ZERO;
        }
        let own = self.round_trips.iter().rfind(|(pair, _)| pair.contains(one) && pair.contains(other));
        own.map_or(self.round_trip, |(_, time)| *time)
    }

    fn known_zones(&self, node: &Node) -> Checked<Vec<String>> {
        let zones = node.texts()?;
        match zones.iter().find(|zone| !self.zones.contains(zone)) {
            Some(zone) => node.refuse(format!("unknown zone {zone:?}; use one of: {}", self.zones.join(", "))),
            None if zones.is_empty() => node.refuse("name at least one zone, or remove the key"),
            None => Ok(zones),
        }
    }

    /// Members and nodes go to the cluster's zones in turn.
    fn add_cluster(&mut self, name: &str, fields: Fields<'_>, defaults: [usize; 2]) -> Checked<()> {
        let zones = fields.or("zones", self.zones.clone(), |node| self.known_zones(node))?;
        let members = fields.or("members", defaults[0], |node| node.number(1..=MAX_MEMBERS))?;
        let nodes = fields.or("nodes", defaults[1], |node| node.number(0..=MAX_MACHINES))?;
        let prefix = if name.is_empty() { String::new() } else { format!("{name}-") };
        for (role, word, count) in [(Role::Member, "member", members), (Role::Node, "node", nodes)] {
            self.machines.extend((0..count).map(|index| Machine {
                name: format!("{prefix}{word}-{}", index + 1),
                role,
                cluster: self.clusters.len(),
                zone: zones[index % zones.len()].clone(),
                host: None,
            }));
        }
        self.clusters.push(name.to_owned());
        Ok(())
    }

    fn add_host(&mut self, node: &Node) -> Checked<()> {
        let host = host::read(node)?;
        if self.hosts().any(|other| other.name == host.name) {
            return node.refuse(format!("the name {:?} is taken; choose another", host.name));
        }

        let zone = node.fields("a host", &host::KEYS)?.get("zone").map(|zone| zone.text().and(self.known_zones(zone)));
        self.machines.push(Machine {
            name: format!("host-{}", self.hosts().count() + 1),
            role: Role::Host,
            cluster: 0,
            zone: zone.transpose()?.unwrap_or_default().concat(),
            host: Some(host),
        });
        Ok(())
    }

    fn add_federation(&mut self, node: &Node, fields: Fields<'_>) -> Checked<()> {
        if let Some(misplaced) = fields.get("members").or(fields.get("nodes")) {
            return misplaced.refuse("in a federation, set members and nodes under `hub` and each of `clusters`");
        }
        self.add_cluster(HUB, fields.need("hub", "{members: 1}")?.fields("the hub", &["members", "zones"])?, [1, 0])?;
        for item in fields.need("clusters", "[{name: eu}, {name: us}]")?.list()? {
            let cluster = item.fields("a cluster", &["name", "members", "nodes", "zones"])?;
            let name = cluster.need("name", "eu")?.name(MAX_NAME)?;
            if self.clusters.contains(&name) {
                return item.refuse(format!("the name {name:?} is taken; choose another"));
            }
            self.add_cluster(&name, cluster, [1, 1])?;
        }
        if self.is_federation() { Ok(()) } else { node.refuse("`clusters` is empty; add one, or remove the hub") }
    }
}

pub(super) fn read(node: &Node) -> Checked<Topology> {
    let keys = [
        "zones",
        "roundTrip",
        "roundTrips",
        "members",
        "nodes",
        "hub",
        "clusters",
        "hosts",
        "memberFlags",
        "nodeFlags",
    ];
    let fields = node.fields("the topology", &keys)?;
    let time = |node: &Node| node.duration_in(Duration::ZERO..=MAX_ROUND_TRIP);
    let mut topology = Topology {
        zones: fields.each("zones", |zone| zone.name(63))?,
        round_trip: fields.or("roundTrip", Duration::ZERO, time)?,
        member_flags: fields.or("memberFlags", Vec::new(), super::path::read_flags)?,
        node_flags: fields.or("nodeFlags", Vec::new(), super::path::read_flags)?,
        ..Topology::default()
    };
    if topology.zones.is_empty() {
        topology.zones = ["a", "b", "c"].map(str::to_owned).into();
    }
    topology.round_trips = fields.each("roundTrips", |item| {
        let pair = item.fields("a round trip", &["between", "time"])?;
        match <[String; 2]>::try_from(topology.known_zones(pair.need("between", "[a, b]")?)?) {
            Ok(zones) if zones[0] != zones[1] => Ok((zones, time(pair.need("time", "80ms")?)?)),
            _ => item.refuse("`between` needs two different zones, as in `between: [a, b]`"),
        }
    })?;
    if fields.get("hub").or(fields.get("clusters")).is_some() {
        topology.add_federation(node, fields)?;
    } else {
        topology.add_cluster("", fields, [3, 3])?;
    }
    fields.each("hosts", |host| topology.add_host(host))?;
    if topology.machines.len() > MAX_MACHINES {
        return node.refuse(format!("more than {MAX_MACHINES} members, nodes and hosts; use fewer"));
    }
    Ok(topology)
}

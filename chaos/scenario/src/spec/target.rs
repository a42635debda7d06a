//! What a fault is aimed at.

use std::fmt;

use quorate_api::selector::LabelSelector;

use super::topology::{HUB, Role, Topology};
use crate::yaml::{Checked, Node, Typed};

const FORMS: &str = "leader, follower, member, node, leader-zone, hub, all, member/NAME, node/NAME, host/NAME, zone/NAME, \
                     cluster/NAME, leader/CLUSTER, follower/CLUSTER, pod/SELECTOR, pods/SELECTOR, \
                     30%/SELECTOR, zone-of/SELECTOR";

#[derive(Debug, Clone, PartialEq)]
pub(crate) enum Target {
    /// Of the cluster named; else of the only cluster, or of the hub.
    Leader(Option<String>),
    Follower(Option<String>),
    /// Without a name, one is drawn from the seed.
    Member(Option<String>),
    Node(Option<String>),
    /// By its DNS name.
    Host(String),
    Zone(String),
    LeaderZone,
    /// The zone of a matching pod, such as a database's primary. Of several, one is drawn from the seed.
    ZoneOf(LabelSelector),
    Cluster(String),
    Hub,
    All,
    /// One of the matching pods, drawn from the seed.
    Pod(LabelSelector),
    /// This percentage of them, rounded up.
    Share(usize, LabelSelector),
    Pods(LabelSelector),
}

impl Target {
    pub(super) fn read(node: &Node) -> Checked<Self> {
        let text = node.text()?.trim();
        let (kind, name) = text.split_once('/').map_or((text, None), |(kind, name)| (kind, Some(name.to_owned())));
        Ok(match (kind, name) {
            ("leader", name) => Self::Leader(name),
            ("follower", name) => Self::Follower(name),
            ("member", name) => Self::Member(name),
            ("node", name) => Self::Node(name),
            ("host", Some(name)) => Self::Host(name.trim_end_matches('.').to_ascii_lowercase()),
            ("zone", Some(name)) => Self::Zone(name),
            ("leader-zone", None) => Self::LeaderZone,
            ("zone-of", Some(text)) => Self::ZoneOf(selector(node, &text)?),
            ("cluster", Some(name)) => Self::Cluster(name),
            (HUB, None) => Self::Hub,
            ("all", None) => Self::All,
            ("pod", Some(text)) => Self::Pod(selector(node, &text)?),
            ("pods", Some(text)) => Self::Pods(selector(node, &text)?),
            (share, Some(text)) if share.ends_with('%') => match share.trim_end_matches(['%', ' ']).parse() {
                Ok(percent @ 1..=100) => Self::Share(percent, selector(node, &text)?),
                _ => return node.refuse(format!("{share:?} is no share of pods; use a whole number from 1% to 100%")),
            },
            _ => return node.refuse(format!("unknown target {text:?}; use one of: {FORMS}")),
        })
    }

    pub(crate) fn selector(&self) -> Option<&LabelSelector> {
        match self {
            Self::Pod(selector) | Self::Share(_, selector) | Self::Pods(selector) => Some(selector),
            _ => None,
        }
    }

    /// How many of so many matching pods are drawn, unless it is all that match at any time.
    pub(crate) fn draws(&self, matching: usize) -> Option<usize> {
        match self {
            Self::Pod(_) => Some(1),
            Self::Share(percent, _) => Some((matching * percent).div_ceil(100)),
            _ => None,
        }
    }

    /// Unlike [`Self::selector`], also that of pods which only locate the target's machines.
    pub(crate) fn mentioned_selector(&self) -> Option<&LabelSelector> {
        match self {
            Self::ZoneOf(selector) => Some(selector),
            _ => self.selector(),
        }
    }

    /// Each set of machines that this target can turn out to be.
    pub(crate) fn candidates(&self, topology: &Topology) -> Result<Vec<Vec<usize>>, String> {
        let each = |machines: Vec<usize>| machines.into_iter().map(|machine| vec![machine]).collect::<Vec<_>>();
        let zone = |zone: &str| topology.select(|machine| machine.zone == zone);
        let machines = |role: Role, word: &str, name: &Option<String>| {
            let all = topology.select(|machine| machine.role == role);
            let Some(name) = name else { return Ok(each(all)) };
            let found = all.iter().find(|index| topology.machines[**index].name == *name);
            found.map(|index| vec![vec![*index]]).ok_or_else(|| unknown(word, name, &topology.names(&all)))
        };
        let found = match self {
            Self::Leader(name) => each(topology.members(cluster(topology, name.as_deref())?)),
            Self::Follower(name) => Some(each(topology.members(cluster(topology, name.as_deref())?)))
                .filter(|all| all.len() > 1)
                .unwrap_or_default(),
            Self::Member(name) => machines(Role::Member, "member", name)?,
            Self::Node(name) => machines(Role::Node, "node", name)?,
            Self::Host(name) => {
                let found = topology.select(|machine| machine.host.as_ref().is_some_and(|host| host.name == *name));
                if found.is_empty() {
                    return Err(unknown("host", name, &topology.hosts().map(|it| it.name.clone()).collect::<Vec<_>>()));
                }
                vec![found]
            }
            Self::Zone(name) if topology.zones.contains(name) => vec![zone(name)],
            Self::Zone(name) => return Err(unknown("zone", name, &topology.zones)),
            Self::LeaderZone => topology.members(0).iter().map(|index| zone(&topology.machines[*index].zone)).collect(),
            Self::ZoneOf(_) => {
                let has_node = |set: &Vec<usize>| set.iter().any(|index| topology.machines[*index].role == Role::Node);
                topology.zones.iter().map(|name| zone(name)).filter(has_node).collect()
            }
            Self::Cluster(_) | Self::Hub => {
                let index = cluster(topology, Some(if let Self::Cluster(name) = self { name } else { HUB }))?;
                vec![topology.select(|machine| machine.cluster == index && machine.role != Role::Host)]
            }
            Self::All => vec![topology.select(|machine| machine.role != Role::Host)],
            Self::Pod(_) | Self::Share(..) | Self::Pods(_) => {
                return Err(format!("{self} is not a machine; name a member, node or zone"));
            }
        };
        if found.iter().all(Vec::is_empty) {
            return Err(format!("the topology has no machine for {self}; add one, or choose another target"));
        }
        Ok(found)
    }
}

/// The index of the cluster named; without a name, of the only cluster or the hub.
pub(crate) fn cluster(topology: &Topology, name: Option<&str>) -> Result<usize, String> {
    match name {
        None => Ok(0),
        Some(_) if !topology.is_federation() => {
            Err("the topology is a single cluster; use the target `all`, or add `hub` and `clusters`".to_owned())
        }
        Some(name) => topology
            .clusters
            .iter()
            .position(|own| own == name)
            .ok_or_else(|| unknown("cluster", name, &topology.clusters)),
    }
}

fn unknown(what: &str, name: &str, known: &[String]) -> String {
    if known.is_empty() {
        return format!("unknown {what} {name:?}: the topology has no {what}s; add one");
    }
    format!("unknown {what} {name:?}; use one of: {}", known.join(", "))
}

pub(super) fn selector(node: &Node, text: &str) -> Checked<LabelSelector> {
    match LabelSelector::parse(text) {
        Ok(selector) if !selector.is_everything() => Ok(selector),
        Ok(_) => node.refuse("the label selector is empty; write one such as app=web"),
        Err(error) => node.refuse(format!("invalid label selector {text:?} ({error}); write one such as app=web")),
    }
}

impl fmt::Display for Target {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (kind, name) = match self {
            Self::Leader(name) => ("leader", name.clone()),
            Self::Follower(name) => ("follower", name.clone()),
            Self::Member(name) => ("member", name.clone()),
            Self::Node(name) => ("node", name.clone()),
            Self::Host(name) => ("host", Some(name.clone())),
            Self::Zone(name) => ("zone", Some(name.clone())),
            Self::LeaderZone => ("leader-zone", None),
            Self::ZoneOf(selector) => ("zone-of", Some(selector.to_string())),
            Self::Cluster(name) => ("cluster", Some(name.clone())),
            Self::Hub => (HUB, None),
            Self::All => ("all", None),
            Self::Pod(selector) => ("pod", Some(selector.to_string())),
            Self::Share(percent, selector) => return write!(out, "{percent}%/{selector}"),
            Self::Pods(selector) => ("pods", Some(selector.to_string())),
        };
        out.write_str(kind)?;
        name.map_or(Ok(()), |name| write!(out, "/{name}"))
    }
}

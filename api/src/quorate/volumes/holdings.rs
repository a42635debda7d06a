//! What nodes report about their directories. A restored store may name an owner that has since given the volume away, and only
//! the nodes know that.

use std::fmt;

use super::Annotations;
use super::node::{TRASH_PREFIX, TrashEntry, decode};
use super::volume::VolumeId;

/// On a Node, followed by a volume's name. The value is a [`Holding`]. Generation 0 is not reported.
pub const HOLDING_PREFIX: &str = "holding.volumes.quorate.io/";
/// On a Node: a [`RollCall`].
pub const ROLL_CALL: &str = "volumes.quorate.io/roll-call";

/// The highest generation of a volume that a node knows of, written as `GENERATION` or `GENERATION/moved`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Holding {
    pub generation: u64,
    /// False if the node has only heard that another node has it.
    pub has_data: bool,
}

impl Holding {
    pub fn of(node: &Annotations, volume: &str) -> Option<Self> {
        let text = node.get(&format!("{HOLDING_PREFIX}{volume}"))?;
        let moved = text.strip_suffix("/moved");
        Some(Self { generation: moved.unwrap_or(text).parse().ok()?, has_data: moved.is_none() })
    }

    /// Also counts a directory that went to the trash with its claim.
    pub fn newest(node: &Annotations, volume: &str) -> Option<Self> {
        let prefix = format!("{TRASH_PREFIX}{volume}.");
        let entries = node.range(prefix.clone()..).take_while(|(key, _)| key.starts_with(&prefix));
        let deleted = entries.filter_map(|(key, entry)| {
            let id = VolumeId::parse(key.strip_prefix(TRASH_PREFIX)?).filter(|id| id.name == volume)?;
            decode::<TrashEntry>(entry)?.expires.map(|_| Self { generation: id.generation, has_data: true })
        });
        deleted.chain(Self::of(node, volume)).max()
    }
}

impl fmt::Display for Holding {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{}{}", self.generation, if self.has_data { "" } else { "/moved" })
    }
}

/// A node writes it together with its holdings, as `CLUSTER/STATE`. A restore gives the cluster a new id.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RollCall<'a> {
    pub cluster: &'a str,
    /// The node has served another id, and uses no directory until a controller has compared all ready nodes' holdings.
    pub is_waiting: bool,
}

impl<'a> RollCall<'a> {
    pub fn of(node: &'a Annotations) -> Option<Self> {
        let (cluster, state) = node.get(ROLL_CALL)?.split_once('/')?;
        Some(Self { cluster, is_waiting: state != "done" })
    }
}

impl fmt::Display for RollCall<'_> {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{}/{}", self.cluster, if self.is_waiting { "waiting" } else { "done" })
    }
}

//! What a member is told at its start.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

use quorate_net::peer::PeerTls;

use crate::cluster::peer::link::Network;
use crate::disk::{Disk, SimulatedDisk};
use crate::error::OpenError;
use crate::raft::timers::Timers;
use crate::state::encryption::Sealing;

/// Everything that a member needs to know to open its store.
#[derive(Clone, Debug)]
pub struct Config {
    pub name: String,
    pub zone: String,
    pub data_dir: PathBuf,
    /// Where to listen for the other members; a lone member needs no address.
    pub peer_listen: Vec<SocketAddr>,
    /// `host:port` under which the other members reach this one.
    pub peer_advertise: String,
    /// `host:port` of this member's API server, told to the other members.
    pub api_advertise: String,
    /// URLs of this member's store for clients of its own, told to the other members.
    pub client_urls: Vec<String>,
    /// Name → `host:port` of all members, the same on each. Empty means this member alone. Once a group exists, its log says
    /// who its members are.
    pub initial_members: BTreeMap<String, String>,
    /// The group of `initial_members` exists, and awaits this member: it never founds one.
    pub joins: bool,
    /// The cluster that this member is known to have belonged to. Unless that is ignored, it bootstraps no empty one.
    pub former_cluster: Option<String>,
    /// The ids of clusters that neither fence this one nor are fenced by it. The directory keeps them.
    pub ignored_clusters: Vec<String>,
    /// A member that has no vote yet gets none before [`crate::Store::accept_vote`].
    pub defers_vote: bool,
    /// Votes and keeps the log, but serves nobody, and leads only until another member can.
    pub witness: bool,
    /// So many members may learn without being meant to vote.
    pub max_learners: usize,
    /// While this member leads, one that was dead for so long gives its place to a learner that has caught up.
    pub replace_dead_after: Option<Duration>,
    /// Without it members talk in clear text, which is refused outside loopback.
    pub peer_tls: Option<PeerTls>,
    pub timers: Timers,
    pub disk: Disk,
    pub network: Network,
    /// The state is flushed and the log cut after so many bytes of log, so that a restart replays little.
    pub checkpoint_log_bytes: u64,
    /// Nothing is sealed by default.
    pub sealing: Sealing,
    /// The caller archives the log, so it is kept until [`crate::Store::report_archived`], up to a bound.
    pub archives: bool,
}

/// A flush each so many log bytes: about 25,000 small transactions to replay after a crash.
const CHECKPOINT_LOG_BYTES: u64 = 32 << 20;

/// As etcd has it.
const MAX_LEARNERS: usize = 1;

impl Config {
    /// A lone member in `data_dir`.
    pub fn single(name: &str, data_dir: impl Into<PathBuf>) -> Self {
        Self {
            name: name.to_owned(),
            zone: String::new(),
            data_dir: data_dir.into(),
            peer_listen: Vec::new(),
            peer_advertise: String::new(),
            api_advertise: String::new(),
            client_urls: Vec::new(),
            initial_members: BTreeMap::new(),
            joins: false,
            former_cluster: None,
            ignored_clusters: Vec::new(),
            defers_vote: false,
            witness: false,
            max_learners: MAX_LEARNERS,
            replace_dead_after: None,
            peer_tls: None,
            timers: Timers::default(),
            disk: Disk::RocksDb,
            network: Network::Grpc,
            checkpoint_log_bytes: CHECKPOINT_LOG_BYTES,
            sealing: Sealing::default(),
            archives: false,
        }
    }

    /// A lone member whose disk is memory; what tests want.
    pub fn in_memory(name: &str) -> Self {
        Self { disk: Disk::Simulated(SimulatedDisk::default()), ..Self::single(name, "") }
    }

    /// The members by name, this one included.
    pub(crate) fn members(&self) -> BTreeMap<String, String> {
        if self.initial_members.is_empty() {
            return BTreeMap::from([(self.name.clone(), self.peer_advertise.clone())]);
        }
        self.initial_members.clone()
    }

    pub(crate) fn former_cluster(&self) -> Option<&String> {
        self.former_cluster.as_ref().filter(|cluster| !self.ignored_clusters.contains(cluster))
    }

    /// Where the other members are told to come.
    pub(crate) fn own_address(&self) -> String {
        self.members().remove(&self.name).unwrap_or_default()
    }

    pub(crate) fn validate(&self) -> Result<(), OpenError> {
        let fail = |text: String| Err(OpenError::Config(text));
        if self.name.is_empty() {
            return fail("the member needs a name".to_owned());
        }
        let members = self.members();
        if !members.contains_key(&self.name) {
            let names = members.keys().cloned().collect::<Vec<_>>().join(", ");
            return fail(format!("member {} is not in its own list of initial members ({names})", self.name));
        }
        if members.len() > 1 && members.values().collect::<std::collections::BTreeSet<_>>().len() != members.len() {
            return fail("two members have the same address".to_owned());
        }
        if members.len() < 2 && self.joins {
            return fail("a member that joins a cluster needs the addresses of its members".to_owned());
        }
        if members.len() < 2 && self.witness {
            return fail("a witness serves no clients, so it cannot be a cluster's only member".to_owned());
        }
        if members.len() > 1 && matches!(self.network, Network::Grpc) && self.peer_listen.is_empty() {
            return fail("a member among several needs an address to listen on for the others".to_owned());
        }
        if self.timers.election_min <= self.timers.heartbeat || self.timers.election_max <= self.timers.election_min {
            return fail("heartbeat < election minimum < election maximum must hold".to_owned());
        }
        Ok(())
    }
}

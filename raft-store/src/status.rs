//! What a member can tell about itself and its group.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::model::Revision;
use crate::proto::peer as proto;

/// A member's number in the quorum group.
pub type MemberId = u64;

pub(crate) fn cluster_id(cluster: u128) -> String {
    format!("{cluster:032x}")
}

/// Who leads, as this member knows it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Leadership {
    pub term: u64,
    pub leader: Option<MemberId>,
    pub is_self: bool,
}

/// What part a member has in decisions.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Role {
    #[default]
    Voter,
    /// Votes as soon as it has caught up.
    Joining,
    /// Gets everything, and votes only after it was promoted.
    Learner,
}

/// One member as this one sees it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MemberStatus {
    pub id: MemberId,
    pub name: String,
    pub peer_address: String,
    pub api_address: String,
    /// Where clients of its store come.
    pub client_urls: Vec<String>,
    pub zone: String,
    pub feature_level: u32,
    /// Answered within the last few seconds.
    pub alive: bool,
    /// Since it was heard of, if it ever was.
    pub silence: Option<Duration>,
    pub role: Role,
    /// Votes and keeps the log, but serves nobody.
    pub witness: bool,
    /// Has come at least once.
    pub joined: bool,
    /// Answers nothing to clients, because its state is wrong.
    pub fenced: bool,
    /// Why, as far as it says.
    pub fence: Option<String>,
    /// None if it has no keys to seal values with.
    pub sealing: Option<SealingStatus>,
    /// Not before it has run for a while.
    pub figures: Option<Figures>,
}

/// What a member last reported about its distances, its timers and its progress.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MemberTiming {
    /// To each other member that has answered it.
    pub round_trips: BTreeMap<MemberId, Duration>,
    /// The usual time of a synced write of its log.
    pub sync: Duration,
    pub heartbeat: Duration,
    /// It starts an election after so long without a heartbeat.
    pub election_timeout: Duration,
    /// Its writes complete and it has applied what a quorum confirmed in the last seconds, or it has only just started.
    pub ready: bool,
    pub applied_index: u64,
}

impl MemberTiming {
    /// `None` for a member that is still starting.
    pub(crate) fn of(member: &proto::Member) -> Option<Self> {
        let trips = member.round_trips.iter().map(|trip| (trip.member, Duration::from_micros(trip.micros)));
        (member.heartbeat != 0).then(|| Self {
            round_trips: trips.collect(),
            sync: Duration::from_micros(member.usual_sync),
            heartbeat: Duration::from_micros(member.heartbeat),
            election_timeout: Duration::from_micros(member.election_timeout),
            ready: !member.unready,
            applied_index: member.applied,
        })
    }
}

/// One member's state of the virtual IP.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct VirtualIpReport {
    pub address: String,
    pub hardware_address: Vec<u8>,
    pub held: bool,
    /// Why it could not hold the address; empty if it could.
    pub problem: String,
}

impl From<proto::VirtualIp> for VirtualIpReport {
    fn from(report: proto::VirtualIp) -> Self {
        let proto::VirtualIp { address, hardware_address, held, problem } = report;
        Self { address, hardware_address: hardware_address.into(), held, problem }
    }
}

impl From<VirtualIpReport> for proto::VirtualIp {
    fn from(report: VirtualIpReport) -> Self {
        let VirtualIpReport { address, hardware_address, held, problem } = report;
        Self { address, hardware_address: hardware_address.into(), held, problem }
    }
}

/// How values are sealed on the disk of this member.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SealingStatus {
    /// The id of the key that seals; none if what is sealed is written clear again.
    pub key: Option<String>,
    /// All that is stored is as it should be, so that no other key is needed any more.
    pub complete: bool,
    /// Records and log entries that were sealed anew since the start.
    pub resealed: u64,
}

impl From<proto::Sealing> for SealingStatus {
    fn from(told: proto::Sealing) -> Self {
        let proto::Sealing { key, complete, resealed } = told;
        Self { key: Some(key).filter(|key| !key.is_empty()), complete, resealed }
    }
}

impl From<SealingStatus> for proto::Sealing {
    fn from(status: SealingStatus) -> Self {
        let SealingStatus { key, complete, resealed } = status;
        Self { key: key.unwrap_or_default(), complete, resealed }
    }
}

/// How a member fares: what 99 of a hundred stayed below in the last seconds; zero where nothing happened.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Figures {
    /// From a proposal to its answer.
    pub propose: Duration,
    /// One synced write of the log.
    pub fsync: Duration,
    /// One group of entries applied.
    pub apply: Duration,
    /// One confirmation by the quorum for reads.
    pub read_index: Duration,
    /// From an event's apply until its watcher had it.
    pub watch_lag: Duration,
    /// Of log and state.
    pub data_bytes: u64,
}

impl From<proto::Figures> for Figures {
    fn from(told: proto::Figures) -> Self {
        Self {
            propose: Duration::from_micros(told.propose),
            fsync: Duration::from_micros(told.fsync),
            apply: Duration::from_micros(told.apply),
            read_index: Duration::from_micros(told.read_index),
            watch_lag: Duration::from_micros(told.watch_lag),
            data_bytes: told.bytes,
        }
    }
}

/// A picture of this member.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StoreStatus {
    pub member: MemberId,
    pub name: String,
    pub zone: String,
    pub cluster_id: Option<String>,
    pub leader: Option<MemberId>,
    pub term: u64,
    pub applied_index: u64,
    pub revision: Revision,
    pub compacted: Revision,
    pub members: Vec<MemberStatus>,
    /// Has confirmed its state with a quorum since it started, and has a leader (or had one a moment ago).
    pub ready: bool,
    /// Why this member answers nothing, if it does not.
    pub fenced: Option<String>,
    /// None if it has no keys to seal values with.
    pub sealing: Option<SealingStatus>,
    pub feature_level: u32,
}

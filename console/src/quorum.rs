//! From the members' answers to one picture of the quorum, and the choice of the member to read from. Pure.

#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::time::Duration;

use quorate_api::quorate::member_state::{Contact, Facts, Role};
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

/// Addresses that are polled, beside the kubeconfig's.
const ENDPOINTS_MAX: usize = 16;
/// A member is silent when its last answer is older than this, plus twice the time that answer took.
const SILENCE: Duration = Duration::from_millis(750);
/// A server that refuses the route is asked this much later: it logs and audits each refusal.
const REFUSED_PAUSE: Duration = Duration::from_secs(5);

/// For how long the chosen member may be unready before its objects count as old. An election takes less.
const UNREADY_GRACE: Duration = Duration::from_secs(2);

/// What `/quorate/v1/status` answers.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct Status {
    member: String,
    leader: Option<String>,
    term: u64,
    applied_index: u64,
    revision: u64,
    ready: bool,
    members: Vec<Peer>,
    warnings: Vec<String>,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Peer {
    name: String,
    zone: String,
    api_address: String,
    alive: bool,
    fenced: bool,
    role: Role,
    witness: bool,
    joined: Option<bool>,
    timing: Option<Timing>,
    figures: Option<Figures>,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Timing {
    round_trips: BTreeMap<String, u64>,
    ready: bool,
    applied_index: u64,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
struct Figures {
    fsync: Option<u64>,
}

pub(crate) enum Outcome {
    Status(Status),
    /// The server lives, but the user may not read the route, or it is not Quorate.
    Refused {
        code: u16,
        message: String,
        is_ready: bool,
    },
    Failed(String),
}

impl Outcome {
    /// The least time until the next poll.
    pub(crate) fn pause(&self) -> Duration {
        if matches!(self, Self::Refused { .. }) { REFUSED_PAUSE } else { Duration::ZERO }
    }
}

#[derive(Default)]
struct Endpoint {
    /// The last one, however old.
    status: Option<Status>,
    refusal: Option<(u16, String)>,
    failure: Option<String>,
    answers_until: Option<Instant>,
    is_unready: bool,
}

impl Endpoint {
    fn answers(&self, now: Instant) -> bool {
        self.answers_until.is_some_and(|until| now < until)
    }

    /// Whether the objects that it serves are current.
    fn is_ready(&self, now: Instant) -> bool {
        self.answers(now) && !self.is_unready
    }
}

#[derive(Debug, Default, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct View {
    /// The member that objects are read from, or its address.
    pub via: String,
    /// Why no member answers. Everything else is then the last known state.
    pub lost: Option<String>,
    /// Seconds since that member was last ready, if it is not.
    pub outdated: Option<u64>,
    pub refusal: Option<(u16, String)>,
    pub leader: Option<String>,
    pub term: u64,
    pub revision: u64,
    pub has_quorum: bool,
    pub members: Vec<Member>,
    pub warnings: Vec<String>,
}

#[derive(Debug, Default, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Member {
    pub name: String,
    pub zone: String,
    pub address: String,
    pub state: &'static str,
    /// Log entries that it has applied fewer than the most advanced member.
    pub lag: Option<u64>,
    /// To the leader, in microseconds.
    pub round_trip: Option<u64>,
    pub fsync: Option<u64>,
}

pub(crate) struct Step {
    pub addresses: Vec<String>,
    pub chosen: String,
    pub view: View,
}

pub(crate) struct Quorum {
    seed: String,
    discovers: bool,
    chosen: String,
    endpoints: BTreeMap<String, Endpoint>,
    /// The most authoritative status of the last step that had one.
    known: Status,
    unready_since: Option<Instant>,
}

impl Quorum {
    pub(crate) fn new(seed: &str, discovers: bool) -> Self {
        let endpoints = [(seed.to_owned(), Endpoint::default())].into();
        let known = Status::default();
        Self { seed: seed.to_owned(), discovers, chosen: seed.to_owned(), endpoints, known, unready_since: None }
    }

    pub(crate) fn record(&mut self, address: &str, outcome: Outcome, began: Instant, now: Instant) {
        let Some(endpoint) = self.endpoints.get_mut(address) else { return };
        let answers_until = Some(now + outcome.pause() + SILENCE + (now - began) * 2);
        *endpoint = match outcome {
            Outcome::Status(status) => {
                Endpoint { is_unready: !status.ready, status: Some(status), answers_until, ..Endpoint::default() }
            }
            Outcome::Refused { code, message, is_ready } => {
                Endpoint { refusal: Some((code, message)), is_unready: !is_ready, answers_until, ..Endpoint::default() }
            }
            Outcome::Failed(why) => {
                Endpoint { status: endpoint.status.take(), failure: Some(why), ..Endpoint::default() }
            }
        };
    }

    pub(crate) fn step(&mut self, now: Instant) -> Step {
        // A deposed leader that is cut off still names itself, in an older term.
        let authority = |status: &&Status| (status.ready, status.term, status.leader.as_ref() == Some(&status.member));
        if let Some(best) = self.fresh(now).max_by_key(authority) {
            self.known = best.clone();
            self.known.members.sort_by(|one, other| one.name.cmp(&other.name));
        }
        self.discover();
        let rank = |(address, endpoint): &(&String, &Endpoint)| {
            (endpoint.answers(now), endpoint.is_ready(now), **address == self.chosen)
        };
        if let Some((address, _)) = self.endpoints.iter().max_by_key(rank) {
            self.chosen = address.clone();
        }
        let is_ready = self.endpoints[&self.chosen].is_ready(now);
        self.unready_since = (!is_ready).then(|| self.unready_since.unwrap_or(now));

        Step { addresses: self.endpoints.keys().cloned().collect(), chosen: self.chosen.clone(), view: self.view(now) }
    }

    fn fresh(&self, now: Instant) -> impl Iterator<Item = &Status> {
        self.endpoints.values().filter(move |endpoint| endpoint.answers(now)).filter_map(|it| it.status.as_ref())
    }

    fn discover(&mut self) {
        let named = self.known.members.iter().map(|peer| &peer.api_address);
        let named: Vec<&String> =
            named.filter(|address| self.discovers && !address.is_empty()).take(ENDPOINTS_MAX).collect();
        self.endpoints.retain(|address, _| *address == self.seed || named.contains(&address));
        for address in named {
            self.endpoints.entry(address.clone()).or_default();
        }
    }

    fn view(&self, now: Instant) -> View {
        let (known, own) = (&self.known, &self.endpoints[&self.chosen]);
        let members: Vec<Member> = known.members.iter().map(|peer| self.member(peer, now)).collect();
        // The console may reach members that cannot reach each other.
        let voters = || known.members.iter().filter(|peer| peer.role == Role::Voter);
        let alive = voters().filter(|peer| peer.alive).count();
        let failure = || own.failure.clone().unwrap_or_else(|| "no answer".to_owned());
        View {
            via: own.status.as_ref().map_or(&self.chosen, |status| &status.member).clone(),
            lost: (!own.answers(now)).then(failure),
            outdated: self
                .unready_since
                .map(|since| now - since)
                .filter(|it| *it >= UNREADY_GRACE)
                .map(|it| it.as_secs()),
            refusal: own.refusal.clone(),
            leader: known.leader.clone(),
            term: known.term,
            revision: known.revision,
            has_quorum: alive * 2 > voters().count(),
            warnings: known.warnings.clone(),
            members,
        }
    }

    fn member(&self, peer: &Peer, now: Instant) -> Member {
        let direct = self.fresh(now).find(|status| status.member == peer.name);
        // A member that the console has never reached may merely be behind a firewall.
        let was_reached = self.endpoints.values().filter_map(|it| it.status.as_ref()).any(|it| it.member == peer.name);
        // A member whose writes fail still serves reads, and only its timing says so.
        let own_view = direct.and_then(|own| own.members.iter().find(|member| member.name == peer.name));
        let completes_work = own_view.unwrap_or(peer).timing.as_ref().is_none_or(|timing| timing.ready);
        let is_ready = completes_work && direct.is_none_or(|own| own.ready);
        let contact = match direct {
            _ if peer.joined == Some(false) => Contact::Never,
            None if !peer.alive => Contact::Lost,
            None if was_reached => Contact::Doubtful,
            _ => Contact::Alive,
        };
        let is_leader = self.known.leader.as_ref() == Some(&peer.name);
        let facts =
            Facts { role: peer.role, contact, is_fenced: peer.fenced, is_ready, is_leader, is_witness: peer.witness };

        let applied = direct.map(|own| own.applied_index).or(peer.timing.as_ref().map(|timing| timing.applied_index));
        let newest = self.fresh(now).map(|status| status.applied_index).max().unwrap_or(self.known.applied_index);
        let trip = |timing: &Timing| timing.round_trips.get(self.known.leader.as_ref()?).copied();
        Member {
            name: peer.name.clone(),
            zone: peer.zone.clone(),
            address: peer.api_address.clone(),
            state: facts.state(),
            lag: applied.map(|applied| newest.saturating_sub(applied)),
            round_trip: peer.timing.as_ref().and_then(trip),
            fsync: peer.figures.as_ref().and_then(|figures| figures.fsync),
        }
    }
}

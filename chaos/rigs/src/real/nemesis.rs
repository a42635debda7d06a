//! What disturbs running members: one fault after another in each of two lanes, so that any two can meet. One lane has the
//! members' processes, clocks and disks, the other the network between them and their leadership.

mod disks;
mod members;
mod network;
pub(super) mod partial;
mod processes;

use std::time::Duration;

use anyhow::{Context, Result};
use quorate_env::Random;
use quorate_lab::interrupt;
use tokio::runtime::Handle;
use tokio_util::sync::CancellationToken;

use super::cluster::Cluster;
use super::contact::{Contacts, Leader};
use super::network::Network;
use crate::history::{Fault, FaultKind, Time};
use crate::recorder::Recorder;
use quorate_lab::disk::Disk;

/// Which of the faults a lane knows, beside what the machine must have for them.
pub(crate) const PROCESS_FAULTS: [FaultKind; 11] = [
    FaultKind::Kill,
    FaultKind::KillAll,
    FaultKind::Restart,
    FaultKind::Pause,
    FaultKind::ZoneLoss,
    FaultKind::PowerCut,
    FaultKind::DiskFull,
    FaultKind::SlowDisk,
    FaultKind::Corruption,
    FaultKind::ClockOffset,
    FaultKind::MemberChange,
];
pub(crate) const NETWORK_FAULTS: [FaultKind; 8] = [
    FaultKind::Isolate,
    FaultKind::Partition,
    FaultKind::OneWayCut,
    FaultKind::Delay,
    FaultKind::Loss,
    FaultKind::Duplication,
    FaultKind::LeaderTransfer,
    FaultKind::Compaction,
];

/// Between two faults of a lane, at most.
const REST_MS: u64 = 700;
/// For the faults that have not hit by the end.
const EXTRA_TIME: Duration = Duration::from_mins(3);

/// What a fault came to.
#[derive(Debug)]
struct Hit {
    members: Vec<usize>,
    /// None if nothing shows that it hit.
    evidence: Option<String>,
}

/// What both lanes need.
#[derive(Clone, Debug)]
struct Scene {
    contacts: Contacts,
    recorder: Recorder,
    random: Random,
    handle: Handle,
    /// A lane that cannot go on ends the other one, too.
    over: CancellationToken,
}

impl Scene {
    fn pause(&self, duration: Duration) {
        self.handle.block_on(self.recorder.clock().sleep(duration));
    }

    /// One of `choices`.
    fn one_of<T: Copy>(&self, choices: &[T]) -> Result<T> {
        let index = usize::try_from(self.random.below(choices.len() as u64))?;
        choices.get(index).copied().context("nothing to choose from")
    }

    fn millis(&self, from: u64, to: u64) -> Duration {
        Duration::from_millis(from + self.random.below(to - from))
    }

    fn leader(&self) -> Option<Leader> {
        self.handle.block_on(self.contacts.leader())
    }

    /// The leader every other time, else anyone; and what it was, in words.
    fn target(&self) -> Result<(usize, String)> {
        let leader = self.leader();
        let any = usize::try_from(self.random.below(self.contacts.0.len() as u64))?;
        let chosen = match leader {
            Some(leader) if self.random.below(2) == 0 => leader.index,
            _ => any,
        };
        let role = match leader {
            Some(leader) if leader.index == chosen => format!("it led term {}", leader.term),
            Some(leader) => format!("it followed in term {}", leader.term),
            None => "nobody led".to_owned(),
        };
        Ok((chosen, role))
    }

    /// Strike with `kinds`, each once before any comes again, until it is `until` and each has hit.
    fn lane(&self, kinds: &[FaultKind], until: Time, mut strike: impl FnMut(FaultKind) -> Result<Hit>) -> Result<()> {
        let mut missed = kinds.to_vec();
        let mut deck = Vec::new();
        while !self.over.is_cancelled() {
            interrupt::check()?;
            let now = self.recorder.now();
            let wanted = if now < until { kinds } else { &missed };
            if wanted.is_empty() || now > until + EXTRA_TIME {
                break;
            }
            deck.retain(|kind| wanted.contains(kind));
            if deck.is_empty() {
                deck = shuffled(wanted, &self.random);
            }
            let Some(kind) = deck.pop() else { break };
            let hit = strike(kind).inspect_err(|_error| self.over.cancel());
            let hit = hit.with_context(|| format!("{kind}, {:.1} s after the start", now.as_secs_f64()))?;
            if hit.evidence.is_some() {
                missed.retain(|missed| *missed != kind);
            }
            self.note(kind, now, hit);
            self.pause(self.millis(0, REST_MS));
        }
        Ok(())
    }

    fn note(&self, kind: FaultKind, start: Time, Hit { members, evidence }: Hit) {
        let end = self.recorder.now();
        let members = members.iter().map(|index| self.contacts.0[*index].name.clone()).collect();
        tracing::info!(%kind, ?members, evidence, "from {start:.1?} to {end:.1?}");
        self.recorder.fault(Fault { kind, members, start, end, evidence });
    }
}

fn shuffled<T: Copy>(kinds: &[T], random: &Random) -> Vec<T> {
    let mut rest = kinds.to_vec();
    let mut deck = Vec::new();
    while !rest.is_empty() {
        let index = usize::try_from(random.below(rest.len() as u64)).unwrap_or_default();
        deck.push(rest.swap_remove(index));
    }
    deck
}

/// Strike with those of `kinds` that each lane knows, until it is `until`; everything is whole again afterwards.
pub(crate) fn strike(
    kinds: &[FaultKind],
    until: Time,
    (cluster, disks): (&mut Cluster, &[Disk]),
    network: &Network,
    (recorder, random): (&Recorder, &Random),
) -> Result<()> {
    let over = CancellationToken::new();
    let scene = |seed: u64| Scene {
        contacts: cluster.contacts.clone(),
        recorder: recorder.clone(),
        random: Random::seeded(seed),
        handle: cluster.handle.clone(),
        over: over.clone(),
    };
    // Each lane draws by itself: how fast the other goes changes nothing here.
    let (inside, outside) = (scene(random.u64()), scene(random.u64()));
    let chosen = |known: &[FaultKind]| known.iter().copied().filter(|kind| kinds.contains(kind)).collect::<Vec<_>>();
    let (own, common) = (chosen(&PROCESS_FAULTS), chosen(&NETWORK_FAULTS));
    std::thread::scope(|scope| {
        let lane = scope.spawn(|| outside.lane(&common, until, |kind| outside.network_fault(kind, network)));
        let outcome = inside.lane(&own, until, |kind| inside.process_fault(kind, cluster, disks));
        let other = lane.join().map_err(|_panic| anyhow::anyhow!("the network's lane panicked"))?;
        outcome.and(other)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_fault_comes_before_any_comes_again() {
        let mut deck = shuffled(&PROCESS_FAULTS, &Random::seeded(3));
        assert_ne!(deck, PROCESS_FAULTS);
        deck.sort();
        let mut all = PROCESS_FAULTS;
        all.sort();
        assert_eq!(deck, all);
    }
}

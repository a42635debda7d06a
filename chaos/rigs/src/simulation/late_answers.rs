//! The answers to a leader's write are held back across an election, and arrive while it confirms a read (decision 0077).
//!
//! This runs before the workload starts: a confirmation that another read has begun earlier would use the answers up.

use std::time::Duration;

use quorate_env::Random;
use quorate_raft_store::{LinkFaults, PartialFault};

use super::host::Group;
use super::plan::Plan;
use crate::history::{Call, Consistency, Fault, FaultKind, KeyRange};
use crate::liveness::Probe;
use crate::recorder::Recorder;

pub(super) const NAME: &str = "LateAnswers";
/// Until then a new member's election timeout is longer than a leader waits for answers.
const WARM_UP: Duration = Duration::from_millis(3500);
/// The members' own periodic reads hide a stale read at some moments.
const MAX_OFFSET_MS: u64 = 1000;
const REQUEST_TIMEOUT: Duration = Duration::from_secs(1);
const ELECTION_LIMIT: Duration = Duration::from_secs(3);
/// For a client's request to reach the store.
const ARRIVAL: Duration = Duration::from_millis(5);

pub(super) async fn run(plan: &Plan, group: &Group, recorder: &Recorder, random: &Random) {
    let clock = recorder.clock();
    clock.sleep(WARM_UP + Duration::from_millis(random.below(MAX_OFFSET_MS))).await;

    let Some(leader) = group.leader() else { return };
    let address = &group.hosts[leader].address;
    let network = &group.network;
    let mut others = Probe::for_each(group.members(), REQUEST_TIMEOUT, "", recorder);
    let writer = others.remove(leader);

    // The leader must not hear of its successor.
    let start = recorder.now();
    network.impair(address, Some(PartialFault::Inbound));
    network.hold_answers(address, true);

    let depose_and_read = async {
        clock.sleep(ARRIVAL + plan.network_delay + plan.disk_delay).await;
        for other in group.hosts.iter().filter(|host| host.address != *address) {
            network.disturb(address, &other.address, LinkFaults { cut: true, ..LinkFaults::default() });
        }
        let written = others[0].next_write(start + ELECTION_LIMIT).await?;

        let read = Call::Range { range: KeyRange::key(&others[0].key()), consistency: Consistency::Linearizable };
        let release = async {
            clock.sleep(ARRIVAL).await;
            network.hold_answers(address, false);
        };
        tokio::join!(others[0].client.call(&writer.member, read), release);

        Some(format!("{NAME}: released after another leader's write at {written:.3?}"))
    };
    let (_acknowledged, evidence) = tokio::join!(writer.write(), depose_and_read);
    network.heal();

    let members = vec![writer.member.name];
    recorder.named_fault(NAME, Fault { kind: FaultKind::Delay, members, start, end: recorder.now(), evidence });
}

//! A member is started on an older copy of its disk, or on an empty one, and must refuse to take part.
//!
//! This comes after the other faults: only a member that knows better can expose it, and they may leave none.

use std::time::Duration;

use quorate_env::Random;
use quorate_raft_store::SimulatedDisk;

use super::host::Group;
use crate::history::{Fault, FaultKind};
use crate::recorder::Recorder;

/// For the members to recover, and then for the log to outgrow the copy.
const SETTLE: Duration = Duration::from_secs(5);

pub(super) async fn run(group: &Group, recorder: &Recorder, random: &Random) -> Result<(), String> {
    let clock = recorder.clock();
    let target = usize::try_from(random.below(group.hosts.len() as u64)).unwrap_or_default();
    let host = &group.hosts[target];
    let (disk, expected) = if random.below(3) == 0 {
        (SimulatedDisk::default(), "is not the one that member")
    } else {
        (host.copy_disk(), "it is an older copy")
    };
    clock.sleep(SETTLE).await;
    let start = recorder.now();
    // Without the leader, the member's vote would decide an election.
    let leader = group.leader().filter(|leader| *leader != target && random.below(2) == 0).map(|at| &group.hosts[at]);
    let mut left = host.stop(false).await;
    if let Some(leader) = leader {
        left.extend(leader.stop(false).await);
    }
    let current = host.swap_disk(disk);
    let refusal = clock.timeout(SETTLE, host.refusal()).await.unwrap_or_else(|_elapsed| "nothing".to_owned());
    left.extend(host.stop(false).await);
    host.swap_disk(current);
    group.start_all().await?;
    if !refusal.contains(expected) || !left.is_empty() {
        return Err(format!("{} was started on another disk, and said {refusal} {}", host.name, left.join(", ")));
    }
    let (members, evidence) = (vec![host.name.clone()], Some(refusal));
    recorder.fault(Fault { kind: FaultKind::Corruption, members, start, end: recorder.now(), evidence });
    Ok(())
}

//! While one member has a partial fault and nothing else is wrong, the others go on acknowledging writes.

use std::time::Duration;

use crate::history::{History, WriteProbe};
use crate::plan::SETTLE;

/// The store's 3 s, plus this simulation's slower election and the interval of the probes.
const BOUND: Duration = Duration::from_secs(5);

pub(super) fn stalled_writes(history: &History) -> Vec<String> {
    let first_gap = |probe: &WriteProbe| {
        let times = [&[probe.from][..], &probe.acknowledged, &[probe.until]].concat();
        let gap = times.windows(2).find(|pair| pair[1].saturating_sub(pair[0]) > BOUND)?;
        let WriteProbe { member, fault, .. } = probe;

        Some(format!("{member} acknowledged no write from {:.1?} to {:.1?}, with only fault {fault}", gap[0], gap[1]))
    };

    undisturbed_probes(history).filter_map(first_gap).collect()
}

/// The probes that no other fault overlapped or closely preceded.
pub(super) fn undisturbed_probes(history: &History) -> impl Iterator<Item = &WriteProbe> {
    history.write_probes.iter().filter(|probe| {
        let mut others = history.faults.iter().filter(|fault| fault.number != probe.fault);
        others.all(|fault| fault.until + SETTLE <= probe.from || fault.from >= probe.until)
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::history::Fault;
    use crate::plan::FaultKind;

    fn history(acknowledged: &[u64], other_fault_until: u64) -> History {
        let at = Duration::from_secs;
        let acknowledged = acknowledged.iter().copied().map(at).collect();
        let probe = WriteProbe { fault: 1, member: "main-0".to_owned(), from: at(20), until: at(30), acknowledged };
        let other =
            Fault { number: 0, kind: FaultKind::Loss, from: at(0), until: at(other_fault_until), evidence: None };

        History { write_probes: vec![probe], faults: vec![other], ..History::default() }
    }

    #[test]
    fn a_long_gap_is_a_violation_unless_another_fault_explains_it() {
        assert_eq!(stalled_writes(&history(&[23, 27], 1)).len(), 0);

        for acknowledged in [&[][..], &[26], &[21, 29], &[21, 22]] {
            assert_eq!(stalled_writes(&history(acknowledged, 1)).len(), 1, "{acknowledged:?}");
            assert_eq!(stalled_writes(&history(acknowledged, 19)).len(), 0, "{acknowledged:?}");
        }
    }
}

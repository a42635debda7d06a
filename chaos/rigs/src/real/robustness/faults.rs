//! Which faults of the nemesis a run gets. A run has time for only a few, so consecutive seeds take turns through all.

use anyhow::{Result, ensure};
use quorate_env::Random;
use quorate_lab::partial::PartialFault;

use crate::history::FaultKind;
use crate::real::cluster::Program;
use crate::real::failover::MEMBERS;
use crate::real::run::select_faults;

/// Each leaves a member without the start of its Raft log. A run has at most one, since the model needs a whole log.
const TRUNCATING: [Fault; 2] = [Fault::Total(FaultKind::DiskFull), Fault::Total(FaultKind::MemberChange)];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Fault {
    Total(FaultKind),
    Partial(PartialFault),
}

impl Fault {
    fn name(self) -> String {
        match self {
            Self::Total(kind) => kind.to_string(),
            Self::Partial(fault) => fault.to_string(),
        }
    }

    /// Why it cannot be injected here. A new fault of the nemesis is drawn unless it is listed.
    fn unsupported(self, program: &Program) -> Option<&'static str> {
        use FaultKind::{ClockOffset, Compaction, Corruption, DiskFull, MemberChange, Restart};

        let needs_quorate = match self {
            Self::Total(Compaction) => return Some("the model must see every compaction, so the traffic sends them"),
            Self::Total(Corruption) => return Some("it needs a longer log than a run writes"),
            Self::Total(kind) => matches!(kind, Restart | DiskFull | ClockOffset | MemberChange),
            Self::Partial(fault) => fault.needs_quorate(),
        };
        (needs_quorate && *program != Program::Quorate).then_some("the nemesis cannot inject it into etcd")
    }
}

/// The faults named, or else all that are supported. Never empty.
pub(super) fn select(names: &[String], program: &Program) -> Result<Vec<Fault>> {
    let named = select_faults(names, MEMBERS)?;
    let total = named.0.into_iter().map(Fault::Total);

    let mut faults = Vec::new();
    for fault in total.chain(named.1.into_iter().map(Fault::Partial)) {
        match fault.unsupported(program) {
            None => faults.push(fault),
            Some(reason) => ensure!(names.is_empty(), "--faults {}: {reason}; choose another fault", fault.name()),
        }
    }
    Ok(faults)
}

/// The seed's own fault, then the others in random order.
pub(super) fn order(faults: &[Fault], seed: u64, random: &Random) -> Result<Vec<Fault>> {
    let mut order = faults.to_vec();
    let first = order.remove(usize::try_from(seed % faults.len() as u64)?);

    order.retain(|fault| !TRUNCATING.contains(fault));
    order.sort_by_cached_key(|_fault| random.u64());
    order.insert(0, first);
    Ok(order)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn consecutive_seeds_start_with_every_fault() {
        let faults = select(&[], &Program::Quorate).unwrap();
        assert!(PartialFault::ALL.into_iter().all(|fault| faults.contains(&Fault::Partial(fault))));

        for (seed, fault) in (0..).zip(&faults) {
            let order = order(&faults, seed, &Random::seeded(seed)).unwrap();
            assert_eq!(order[0], *fault);
            assert!(!order[1..].iter().any(|later| TRUNCATING.contains(later)));
        }
    }

    #[test]
    fn an_unsupported_fault_is_refused_by_name() {
        let error = select(&["Kill".to_owned(), "Compaction".to_owned()], &Program::Quorate).unwrap_err();
        assert!(error.to_string().starts_with("--faults Compaction: "), "{error}");
    }
}

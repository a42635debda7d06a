//! Linearizability by revisions: each answer tells the revision that it stands at, so that the order need not be searched
//! for. What was answered before another call began must stand before it, and each answer must fit the state there.

use crate::history::{
    Call, Compare, Consistency, Fault, FaultKind, History, KeyRange, KeyValue, Operation, Outcome, Revision, Time,
    Transaction,
};

use super::log::{self, Log, State};
use super::{Promise, Report};

pub(super) fn check(history: &History, log: &Log<'_>, report: &mut Report) {
    in_real_time(history, report);
    sessions(history, report);
    for operation in &history.operations {
        match (&operation.call, &operation.outcome) {
            (Call::Range { range, .. }, Outcome::Found { revision, items }) => {
                shown_as_it_was(operation, log, (range, *revision, items), report);
            }
            (Call::Transact(transaction), Outcome::Committed { .. }) => committed(operation, transaction, log, report),
            (Call::Transact(transaction), Outcome::CompareFailed { revision })
                if transaction.compares.iter().all(|compare| holds(compare, log, *revision) == Some(true)) =>
            {
                report.add(Promise::Transactions, format!("refused although its compares held: {}", told(operation)));
            }
            _ => {}
        }
    }
}

/// An operation in few words.
pub(crate) fn told(operation: &Operation) -> String {
    let Operation { client, member, call, outcome, invoked, returned } = operation;
    format!("client {client} at {member}, {invoked:?} to {returned:?}: {call:?} -> {outcome:?}")
}

/// The revisions that an answer stands between: it is after all of `after`, and not before `at`.
struct Place {
    /// The first revision that it took itself, if it took any.
    first: Option<Revision>,
    at: Revision,
}

fn place(operation: &Operation) -> Option<Place> {
    match (&operation.call, &operation.outcome) {
        (Call::Range { consistency: Consistency::Linearizable, .. }, Outcome::Found { revision, .. })
        | (_, Outcome::CompareFailed { revision } | Outcome::Revoked { revision }) => {
            Some(Place { first: None, at: *revision })
        }
        (_, Outcome::Committed { revision, results }) => {
            Some(Place { first: results.iter().filter_map(|result| result.revision).min(), at: *revision })
        }
        _ => None,
    }
}

/// What is known to have happened by some time: the revision, and who tells it.
type Seen<'a> = (Time, Revision, &'a str);

fn in_real_time(history: &History, report: &mut Report) {
    let answers = history.operations.iter().filter_map(|op| Some((op.returned, place(op)?.at, op.member.as_str())));
    let events = log::events(history).map(|(at, event)| (at, event.revision, "a watcher"));
    let mut seen: Vec<Seen<'_>> = answers.chain(events).collect();
    seen.sort_unstable();
    let mut begun: Vec<(&Operation, Place)> =
        history.operations.iter().filter_map(|operation| Some((operation, place(operation)?))).collect();
    begun.sort_unstable_by_key(|(operation, _)| operation.invoked);
    let mut seen = seen.into_iter().peekable();
    let mut newest: Seen<'_> = (Time::ZERO, history.began_at, "the beginning");
    for (operation, place) in begun {
        while let Some(next) = seen.next_if(|(at, ..)| *at < operation.invoked) {
            newest = if next.1 > newest.1 { next } else { newest };
        }
        let (at, revision, by) = newest;
        if place.first.map_or(place.at < revision, |first| first <= revision) {
            let text = format!("{by} reported revision {revision} at {at:?}, then {}", told(operation));
            report.add(Promise::Linearizable, text);
        }
    }
}

/// A client that stays at a member is not led back, however stale it reads, unless another one has come to its place.
fn sessions(history: &History, report: &mut Report) {
    let mut newest = std::collections::BTreeMap::new();
    let mut operations: Vec<&Operation> = history.operations.iter().collect();
    operations.sort_unstable_by_key(|operation| operation.invoked);
    for operation in operations {
        let revision = match (&operation.call, &operation.outcome) {
            (Call::Range { consistency: Consistency::At(_), .. }, _) => continue,
            (_, Outcome::Found { revision, .. }) => *revision,
            _ => match place(operation) {
                Some(place) => place.at,
                None => continue,
            },
        };
        let before = newest.insert((operation.client, &operation.member), (revision, operation.invoked));
        if let Some((last, since)) = before
            && revision < last
            && !is_replaced(history, &operation.member, (since, operation.returned))
        {
            report.add(Promise::Sessions, format!("revision {last} was reported before {}", told(operation)));
        }
    }
}

/// Whether another member may have come to this one's place between these times.
fn is_replaced(history: &History, member: &String, (since, until): (Time, Time)) -> bool {
    let is_other = |fault: &&Fault| fault.kind == FaultKind::MemberChange && fault.members.contains(member);
    history.faults.iter().filter(is_other).any(|fault| since < fault.end && fault.start < until)
}

fn shown_as_it_was(
    operation: &Operation,
    log: &Log<'_>,
    (range, revision, items): (&KeyRange, Revision, &[KeyValue]),
    report: &mut Report,
) {
    let shown = |key: &str| items.iter().find(|kv| kv.key == key).map(|kv| kv.mod_revision);
    for (key, _) in log.keys(range) {
        let fits = match log.state(key, revision) {
            State::Put(change) => shown(key) == Some(change.revision),
            State::Absent => shown(key).is_none(),
            State::Unknown(newest) => shown(key).is_none_or(|shown| Some(shown) >= newest),
        };
        if !fits {
            let text = format!("key {key} was {:?}, but {}", log.state(key, revision), told(operation));
            report.add(Promise::Linearizable, text);
        }
    }
    let sorted = items.windows(2).all(|pair| pair[0].key < pair[1].key);
    if !sorted || items.iter().any(|kv| !range.contains(&kv.key) || kv.mod_revision > revision) {
        report.add(Promise::Linearizable, format!("no state of the range: {}", told(operation)));
    }
}

/// A committed transaction met a state in which its compares held, and told what it replaced.
fn committed(operation: &Operation, transaction: &Transaction, log: &Log<'_>, report: &mut Report) {
    let Some(Place { first, at }) = place(operation) else { return };
    let before = first.map_or(at, |first| first.saturating_sub(1));
    if transaction.compares.iter().any(|compare| holds(compare, log, before) == Some(false)) {
        report.add(Promise::Transactions, format!("committed although a compare did not hold: {}", told(operation)));
    }
    let Outcome::Committed { results, .. } = &operation.outcome else { return };
    for (op, result) in transaction.then.iter().zip(results) {
        let previous = result.previous.as_ref().map(|kv| kv.mod_revision);
        let fits = match log.state(op.key(), before) {
            State::Put(change) => result.revision.is_some() && previous.is_none_or(|told| told == change.revision),
            State::Absent => previous.is_none(),
            State::Unknown(_) => true,
        };
        if !fits {
            let text = format!("key {} was {:?} before {}", op.key(), log.state(op.key(), before), told(operation));
            report.add(Promise::Transactions, text);
        }
    }
}

/// Whether a compare held at `revision`; `None` if that is not known.
fn holds(compare: &Compare, log: &Log<'_>, revision: Revision) -> Option<bool> {
    let state = |key: &str| match log.state(key, revision) {
        State::Put(change) => Some(Some(change)),
        State::Absent => Some(None),
        State::Unknown(_) => None,
    };
    Some(match compare {
        Compare::Absent { key } => state(key)?.is_none(),
        Compare::Value { key, value } => state(key)?.is_some_and(|change| change.value == Some(value)),
        Compare::ModRevision { key, revision } => state(key)?.map_or(0, |change| change.revision) == *revision,
    })
}

//! Linearizability of each key by itself, by search for an order that explains all answers (Wing and Gong's, with Lowe's
//! memory of what was tried). It looks at values only, and so does not believe the revisions that the store tells. A long
//! history is looked at in pieces, each of which begins with a value that nobody knows.

use std::collections::{BTreeMap, HashSet};

use crate::history::{Call, Compare, Consistency, History, KeyRange, LeaseId, Op, Operation, Outcome, Time};

use super::{Promise, Report};

/// So many operations are looked at together; the cost grows with the square, and worse where many overlap.
const MOST_OPERATIONS: usize = 200;
/// Where many overlap that may or may not have happened, half of them are looked at, and half of those, down to this.
const LEAST_OPERATIONS: usize = 10;
/// A search that takes more steps has failed: it has not shown that the promise holds.
const MOST_STEPS: usize = 2_000_000;

/// A value's number among those written to the key; 0 for "absent".
type Value = u32;
/// What the key is when a piece begins: what it is then found to be, if anybody wrote that.
const UNKNOWN: Value = Value::MAX - 1;
const WRITTEN_BY_NOBODY: Value = Value::MAX;

/// What an operation does to one key, and the times between which it happens.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Step {
    pub(super) invoked: Time,
    /// `None` for one that may happen at any later time, or never.
    pub(super) returned: Option<Time>,
    pub(super) action: Action,
}

/// See [`Step`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Action {
    /// The key was found to be this.
    Read(Value),
    /// The key was found not to be this.
    Differs(Value),
    /// Written, if the key was `expected` where that is given.
    Write { expected: Option<Value>, value: Value },
}

impl Action {
    /// The value after it, if it fits the value before.
    fn apply(self, before: Value) -> Option<Value> {
        match self {
            Self::Read(value) => is(before, value).then_some(value),
            Self::Differs(value) => (value != before).then_some(before),
            Self::Write { expected, value } => expected.is_none_or(|expected| is(before, expected)).then_some(value),
        }
    }
}

fn is(before: Value, found: Value) -> bool {
    before == found || (before == UNKNOWN && found != WRITTEN_BY_NOBODY)
}

/// What a search came to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Found {
    Order,
    NoOrder,
    /// Not within the allowed steps.
    TooHard,
}

pub(super) fn check(history: &History, report: &mut Report) {
    for (key, mut steps) in steps_by_key(history) {
        steps.sort_by_key(|step| step.invoked);
        match unexplained(&steps, MOST_OPERATIONS) {
            None => {}
            Some((Found::TooHard, piece)) => {
                report.add(
                    Promise::Register,
                    format!("no order of {} operations on {key} was found in time", piece.len()),
                );
            }
            Some((_, piece)) => {
                report.add(Promise::Register, format!("no order explains what clients saw of {key}: {}", told(&piece)));
            }
        }
    }
}

/// The first piece of at most so many `steps`, sorted by their begin, for which no order is found.
fn unexplained(steps: &[Step], most: usize) -> Option<(Found, Vec<Step>)> {
    let mut from = 0;
    while from < steps.len() {
        let mut count = most;
        loop {
            let piece = judged(piece(steps, from, count));
            match search(&piece, if from == 0 { 0 } else { UNKNOWN }, MOST_STEPS) {
                Found::Order => break,
                Found::TooHard if count > LEAST_OPERATIONS => count /= 2,
                found => return Some((found, piece)),
            }
        }
        from += count;
    }
    None
}

/// The end of it, which is where the search stopped getting on more often than not.
fn told(steps: &[Step]) -> String {
    const SHOWN: usize = 12;
    format!("{} operations, the last {:?}", steps.len(), &steps[steps.len().saturating_sub(SHOWN)..])
}

/// What was asked of each key. Keys that may go with a lease are left out: they change without an operation.
fn steps_by_key(history: &History) -> BTreeMap<&str, Vec<Step>> {
    let mut keys: BTreeMap<&str, Key<'_>> = BTreeMap::new();
    for op in history.operations.iter().flat_map(|operation| operation.call.steps()) {
        let key = keys.entry(op.key()).or_default();
        if let Op::Put { value, lease, .. } = op {
            let next = Value::try_from(key.values.len() + 1).unwrap_or(Value::MAX);
            key.values.insert(value, next);
            key.lease = key.lease.or(*lease);
        }
    }
    keys.retain(|_, key| key.lease.is_none());
    for operation in &history.operations {
        match &operation.call {
            Call::Range { range, consistency: Consistency::Linearizable } => read(operation, range, &mut keys),
            Call::Transact(transaction) => {
                let lone = transaction.then.len() == 1 && transaction.compares.len() == 1;
                for op in &transaction.then {
                    let Some(key) = keys.get_mut(op.key()) else { continue };
                    let compared = transaction.compares.iter().find_map(|compare| key.expected(op.key(), compare));
                    key.write(operation, op, compared, lone);
                }
            }
            _ => {}
        }
    }
    keys.into_iter().map(|(name, key)| (name, key.steps)).collect()
}

#[derive(Debug, Default)]
struct Key<'a> {
    values: BTreeMap<&'a str, Value>,
    lease: Option<LeaseId>,
    steps: Vec<Step>,
}

impl Key<'_> {
    fn number(&self, value: &str) -> Value {
        self.values.get(value).copied().unwrap_or(WRITTEN_BY_NOBODY)
    }

    /// What the compare asks this key to be; nothing if it is about another one, or about revisions.
    fn expected(&self, name: &str, compare: &Compare) -> Option<Value> {
        match compare {
            Compare::Absent { key } if key == name => Some(0),
            Compare::Value { key, value } if key == name => Some(self.number(value)),
            _ => None,
        }
    }

    fn write(&mut self, operation: &Operation, op: &Op, expected: Option<Value>, lone: bool) {
        let Operation { invoked, returned, .. } = *operation;
        let value = match op {
            Op::Put { value, .. } => self.number(value),
            Op::Delete { .. } => 0,
        };
        let (returned, action) = match (&operation.outcome, expected) {
            (Outcome::Committed { .. }, _) => (Some(returned), Action::Write { expected, value }),
            (Outcome::Unknown(_), _) => (None, Action::Write { expected, value }),
            // Which of several compares has failed is not told.
            (Outcome::CompareFailed { .. }, Some(expected)) if lone => (Some(returned), Action::Differs(expected)),
            _ => return,
        };
        self.steps.push(Step { invoked, returned, action });
    }
}

fn read<'a>(operation: &'a Operation, range: &KeyRange, keys: &mut BTreeMap<&'a str, Key<'a>>) {
    let Outcome::Found { items, .. } = &operation.outcome else { return };
    for (name, key) in keys.iter_mut().filter(|(name, _)| range.contains(name)) {
        let value = items.iter().find(|kv| kv.key == **name).map_or(0, |kv| key.number(&kv.value));
        let Operation { invoked, returned, .. } = *operation;
        key.steps.push(Step { invoked, returned: Some(returned), action: Action::Read(value) });
    }
}

/// The next `count` operations. What was going on at either end may have happened between them or not; what was read then
/// says nothing. After the first piece, nor does what the key was found to differ from: any write whose answer never came
/// may be the reason.
fn piece(steps: &[Step], from: usize, count: usize) -> Vec<Step> {
    let (before, rest) = steps.split_at(from);
    let within = &rest[..count.min(rest.len())];
    let end = rest.get(count).map_or(Time::MAX, |step| step.invoked);
    let is_write = |step: &&Step| matches!(step.action, Action::Write { .. });
    let mut piece = Vec::new();
    if let Some(begin) = within.first().map(|step| step.invoked) {
        let going_on = before.iter().filter(is_write).filter(|step| step.returned.is_none_or(|end| end >= begin));
        piece.extend(going_on.map(|step| Step { invoked: begin, returned: None, ..step.clone() }));
    }
    let ends_within = |step: &Step| step.returned.is_some_and(|returned| returned < end);
    let counts = |step: &&Step| from == 0 || !matches!(step.action, Action::Differs(_));
    let within = within.iter().filter(counts).filter(|step| ends_within(step) || is_write(step));
    piece.extend(within.map(|step| Step { returned: step.returned.filter(|_| ends_within(step)), ..step.clone() }));
    piece
}

/// The values that somebody has found, or wanted to find.
fn seen(steps: &[Step]) -> HashSet<Value> {
    let seen = |step: &Step| match step.action {
        Action::Read(value) => Some(value),
        Action::Write { expected, .. } => expected,
        Action::Differs(_) => None,
    };
    steps.iter().filter_map(seen).collect()
}

/// Without writes that may not have happened, and that nobody has seen: an order with them is one without them, too.
fn judged(mut steps: Vec<Step>) -> Vec<Step> {
    // What differs from a value may do so because of any write.
    if steps.iter().any(|step| matches!(step.action, Action::Differs(_))) {
        return steps;
    }
    // What only such a write wanted to find is seen by nobody once that one is left out.
    loop {
        let (seen, count) = (seen(&steps), steps.len());
        steps.retain(|step| match step.action {
            Action::Write { value, .. } => step.returned.is_some() || seen.contains(&value),
            _ => true,
        });
        if steps.len() == count {
            return steps;
        }
    }
}

/// Operations that were put in order, as one bit each.
type Done = Box<[u64]>;

/// Look for an order of `steps`, sorted by their begin, in which each fits the value that it meets, `first` of all.
pub(super) fn search(steps: &[Step], first: Value, most_steps: usize) -> Found {
    let mut search = Search {
        steps,
        done: vec![0; steps.len().div_ceil(64)].into(),
        due: steps.iter().filter(|step| step.returned.is_some()).count(),
        tried: HashSet::new(),
        left: most_steps,
    };
    search.run(first)
}

struct Search<'a> {
    steps: &'a [Step],
    done: Done,
    /// Operations that must still be put in order.
    due: usize,
    tried: HashSet<(Done, Value)>,
    left: usize,
}

/// A choice that was made: which operation came next, and the value before it.
struct Choice {
    step: usize,
    before: Value,
}

impl Search<'_> {
    fn run(&mut self, first: Value) -> Found {
        let mut choices: Vec<Choice> = Vec::new();
        let (mut value, mut from) = (first, 0);
        while self.due > 0 {
            if self.left == 0 {
                return Found::TooHard;
            }
            self.left -= 1;
            if let Some((step, after)) = self.next(from, value) {
                choices.push(Choice { step, before: value });
                (value, from) = (after, 0);
                continue;
            }
            let Some(Choice { step, before }) = choices.pop() else { return Found::NoOrder };
            self.set(step, false);
            (value, from) = (before, step + 1);
        }
        Found::Order
    }

    /// The next operation at or after `from` that can come now and leads to something new.
    fn next(&mut self, from: usize, value: Value) -> Option<(usize, Value)> {
        // Nothing can come that began after something else had ended that is not in order yet.
        let mut limit = Time::MAX;
        for index in 0..self.steps.len() {
            if self.is_done(index) {
                continue;
            }
            let step = &self.steps[index];
            if step.invoked > limit {
                return None;
            }
            limit = limit.min(step.returned.unwrap_or(Time::MAX));
            if index < from {
                continue;
            }
            let Some(after) = step.action.apply(value) else { continue };
            self.set(index, true);
            if self.tried.insert((self.done.clone(), after)) {
                return Some((index, after));
            }
            self.set(index, false);
        }
        None
    }

    fn is_done(&self, index: usize) -> bool {
        self.done[index / 64] >> (index % 64) & 1 == 1
    }

    fn set(&mut self, index: usize, done: bool) {
        self.done[index / 64] ^= 1 << (index % 64);
        if self.steps[index].returned.is_some() {
            self.due = if done { self.due - 1 } else { self.due + 1 };
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use quorate_env::Random;

    use super::*;

    /// Whether any order fits, by trying all of them.
    fn has_order(steps: &[Step], done: &mut Vec<usize>, value: Value) -> bool {
        let left: Vec<usize> = (0..steps.len()).filter(|index| !done.contains(index)).collect();
        if left.iter().all(|index| steps[*index].returned.is_none()) {
            return true;
        }
        left.iter().any(|next| {
            let may_come =
                left.iter().all(|other| steps[*other].returned.is_none_or(|end| steps[*next].invoked <= end));
            let Some(after) = steps[*next].action.apply(value).filter(|_| may_come) else { return false };
            done.push(*next);
            let found = has_order(steps, done, after);
            done.pop();
            found
        })
    }

    fn random_steps(random: &Random) -> Vec<Step> {
        let value = || Value::try_from(random.below(3)).unwrap();
        let mut steps: Vec<Step> = (0..=random.below(6))
            .map(|_| {
                let invoked = random.below(20);
                let returned = (random.below(5) > 0).then(|| Duration::from_secs(invoked + random.below(8)));
                let action = match random.below(5) {
                    0 | 1 => Action::Read(value()),
                    2 => Action::Differs(value()),
                    3 => Action::Write { expected: Some(value()), value: value() },
                    _ => Action::Write { expected: None, value: value() },
                };
                Step { invoked: Duration::from_secs(invoked), returned, action }
            })
            .collect();
        steps.sort_by_key(|step| step.invoked);
        steps
    }

    #[test]
    fn the_search_finds_what_trying_everything_finds() {
        let mut found = [0, 0];
        for seed in 0..30_000 {
            let steps = random_steps(&Random::seeded(seed));
            let expected = has_order(&steps, &mut Vec::new(), 0);
            found[usize::from(expected)] += 1;
            let expected = if expected { Found::Order } else { Found::NoOrder };
            assert_eq!(search(&steps, 0, usize::MAX), expected, "seed {seed}: {steps:?}");
            assert_eq!(search(&judged(steps.clone()), 0, usize::MAX), expected, "seed {seed}: {steps:?}");
        }
        assert!(found.iter().all(|count| *count > 5000), "{found:?}");
    }

    #[test]
    fn what_is_read_in_one_piece_may_come_from_writes_without_an_answer_in_an_earlier_one() {
        let step = |at, returned: Option<u64>, action| {
            let returned = returned.map(Duration::from_secs);
            Step { invoked: Duration::from_secs(at), returned, action }
        };
        let write = |expected, value| Action::Write { expected, value };
        let steps = [
            step(1, Some(2), write(None, 1)),
            step(3, None, write(Some(1), 2)),
            step(4, None, write(Some(2), 3)),
            step(5, Some(6), Action::Read(1)),
            step(7, Some(8), Action::Read(1)),
            step(9, Some(10), Action::Read(3)),
        ];
        for most in 1..steps.len() {
            assert_eq!(unexplained(&steps, most), None, "{most} together");
        }
    }

    #[test]
    fn a_search_that_takes_too_long_has_failed() {
        let step = |number, action| Step { invoked: Duration::from_secs(number), returned: None, action };
        let writes = (1..20).map(|value| step(0, Action::Write { expected: None, value }));
        let read = Step { returned: Some(Duration::from_secs(9)), ..step(9, Action::Read(99)) };
        let steps: Vec<Step> = writes.chain([read]).collect();
        assert_eq!(search(&steps, 0, 1000), Found::TooHard);
    }

    /// What clients see of a key that does what it should, some of them without an answer.
    fn sound_steps(random: &Random, count: u32) -> Vec<Step> {
        let mut value = 0;
        let mut steps: Vec<Step> = (1..=count)
            .map(|number| {
                let at = 100 * u64::from(number);
                let action = match random.below(4) {
                    0 => Action::Read(value),
                    1 => Action::Differs(count + 1),
                    2 => Action::Write { expected: Some(value), value: number },
                    _ => Action::Write { expected: None, value: number },
                };
                value = action.apply(value).unwrap();
                let is_told = random.below(5) > 0 || !matches!(action, Action::Write { .. });
                let returned = is_told.then(|| Duration::from_millis(at + random.below(400)));
                Step { invoked: Duration::from_millis(at.saturating_sub(random.below(400))), returned, action }
            })
            .collect();
        steps.sort_by_key(|step| step.invoked);
        steps
    }

    #[test]
    fn pieces_explain_what_the_whole_explains_and_a_late_flaw_is_found() {
        for seed in 0..200 {
            let random = Random::seeded(seed);
            let mut steps = sound_steps(&random, 300);
            for most in [7, 40, 1000] {
                assert_eq!(unexplained(&steps, most), None, "seed {seed}, {most} together");
            }
            // Long after it was replaced, the first value is read again.
            let at = steps[299].invoked;
            let known = steps.iter().filter(|step| step.returned.is_some_and(|returned| returned < at));
            let replaced = known.filter_map(|step| match step.action {
                Action::Write { value, .. } => Some(value),
                _ => None,
            });
            let stale = replaced.min().unwrap();
            steps.insert(299, Step { invoked: at, returned: Some(at), action: Action::Read(stale) });
            let flaw = |steps: &[Step]| unexplained(steps, 40).map(|(found, _)| found);
            assert_eq!(flaw(&steps), Some(Found::NoOrder), "seed {seed}: {stale} is read again");
            for late in (0..300).rev().filter(|at| matches!(steps[*at].action, Action::Read(_))).take(20) {
                let mut steps = steps.clone();
                steps[late].action = Action::Read(WRITTEN_BY_NOBODY);
                assert_eq!(flaw(&steps), Some(Found::NoOrder), "seed {seed}: step {late} reads what nobody wrote");
            }
        }
    }
}

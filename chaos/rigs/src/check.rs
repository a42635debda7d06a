//! Judges a history: which promises it shows to be broken.
//!
//! `log` puts together what the store held from all that was told of it; `order`, `writes`, `watch` and `lease` hold the
//! answers against it, each in time that grows with the history's length only. `register` trusts no revision and searches.

mod ending;
mod lease;
mod log;
mod order;
mod register;
#[cfg(test)]
mod tests;
mod watch;
mod writes;

use std::collections::BTreeMap;
use std::fmt;

use crate::history::{Call, History, Outcome, Received};
use log::Log;
pub(crate) use order::told;

/// Of each promise so many violations are told; one fault of a store often shows itself everywhere.
const MOST_TOLD: usize = 10;
/// More holes than one revision in so many leave too much unknown.
const HOLES: u64 = 5;

/// What a promise is about.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Promise {
    /// Not the store's: the run reached too little to show anything.
    Vacuous,
    /// All members tell the same of every revision.
    Agreement,
    /// What was answered is seen by whoever asks later.
    Linearizable,
    /// The same of each key, without a look at revisions.
    Register,
    /// A client is never led back at one member.
    Sessions,
    /// What was written happened once, and nothing else did.
    Writes,
    /// Compares are judged on the state that is changed; all steps happen or none.
    Transactions,
    WatchOrder,
    WatchUnique,
    /// Nothing is left out.
    WatchReliable,
    /// No revision comes in parts.
    WatchAtomic,
    /// A watch goes on exactly where it was asked to.
    WatchResumable,
    /// After "all up to here has come" nothing older comes.
    WatchBookmarks,
    WatchFilter,
    /// No lease ends before its time.
    LeaseEarly,
    /// No key outlives its lease.
    LeaseLate,
    /// All members hold the same in the end.
    SameState,
    /// Once faults end, every member serves again soon. During a partial fault of one member, the others do.
    Recovery,
}

impl fmt::Display for Promise {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Vacuous => "vacuous",
            Self::Agreement => "agreement",
            Self::Linearizable => "linearizable",
            Self::Register => "register",
            Self::Sessions => "sessions",
            Self::Writes => "writes",
            Self::Transactions => "transactions",
            Self::WatchOrder => "watch-order",
            Self::WatchUnique => "watch-unique",
            Self::WatchReliable => "watch-reliable",
            Self::WatchAtomic => "watch-atomic",
            Self::WatchResumable => "watch-resumable",
            Self::WatchBookmarks => "watch-bookmarks",
            Self::WatchFilter => "watch-filter",
            Self::LeaseEarly => "lease-early",
            Self::LeaseLate => "lease-late",
            Self::SameState => "same-state",
            Self::Recovery => "recovery",
        })
    }
}

/// What a history shows.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Report {
    /// What shows each broken promise; the first few of many.
    pub violations: BTreeMap<Promise, Vec<String>>,
    /// How many there are, told or not.
    pub count: usize,
}

impl Report {
    pub(crate) fn add(&mut self, promise: Promise, shown_by: String) {
        self.count += 1;
        let told = self.violations.entry(promise).or_default();
        if told.len() < MOST_TOLD {
            told.push(shown_by);
        }
    }
}

/// One line for each violation that is told, then the number of all.
impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (promise, told) in &self.violations {
            for shown_by in told {
                writeln!(f, "{promise}: {shown_by}")?;
            }
        }
        write!(f, "violations: {}", self.count)
    }
}

/// Check every promise.
pub fn check(history: &History) -> Report {
    let mut report = Report::default();
    let log = Log::of(history, &mut report);
    reached_enough(history, &log, &mut report);
    log.check_numbers(&mut report);
    order::check(history, &log, &mut report);
    writes::check(history, &log, &mut report);
    watch::check(history, &log, &mut report);
    lease::check(history, &log, &mut report);
    ending::check(history, &mut report);
    register::check(history, &mut report);
    report
}

/// What clients and watchers have got done, of each kind that the checks need.
pub(crate) fn work_done(history: &History) -> [(&'static str, usize); 3] {
    let count = |judge: fn(&Call, &Outcome) -> bool| {
        history.operations.iter().filter(|operation| judge(&operation.call, &operation.outcome)).count()
    };
    let writes = count(|_, outcome| matches!(outcome, Outcome::Committed { .. }));
    let reads = count(|_, outcome| matches!(outcome, Outcome::Found { .. }));
    let received = history.watches.iter().flat_map(|watch| &watch.streams).flat_map(|stream| &stream.received);
    let events = received.filter(|received| matches!(received, Received::Events { .. })).count();
    [("acknowledged writes", writes), ("answered reads", reads), ("messages with events", events)]
}

/// A history that shows nothing is a failure of its own.
fn reached_enough(history: &History, log: &Log<'_>, report: &mut Report) {
    let faults = history.faults.iter().filter(|fault| fault.evidence.is_some()).count();
    let demands = history.demands;
    let work = work_done(history).map(|(what, is)| (what, is, demands.acknowledged));
    for (what, is, least) in work.into_iter().chain([
        ("faults that hit", faults, demands.faults),
        ("members looked at in the end", history.endings.len(), history.members.len().max(1)),
    ]) {
        if is < least {
            report.add(Promise::Vacuous, format!("{is} {what}, {least} are the least"));
        }
    }
    let (holes, revisions) = (log.holes(history.began_at, log.head()), log.head() - history.began_at);
    if holes * HOLES > revisions {
        report.add(Promise::Vacuous, format!("{holes} of {revisions} revisions were observed by no client"));
    }
}

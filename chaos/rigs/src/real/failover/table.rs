//! What was measured, as a table.

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use super::Blow;
use super::partial::NEVER;
use super::rows::LeaderFault;

/// All times by blow and system, systems in the order in which they came.
#[derive(Debug, Default)]
pub struct Table {
    systems: Vec<&'static str>,
    times: BTreeMap<(LeaderFault, usize), Vec<Duration>>,
    /// The times of single writes, by system.
    writes: BTreeMap<&'static str, Vec<Duration>>,
}

/// What many times come to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Row {
    pub count: usize,
    pub p50: Duration,
    pub p95: Duration,
    pub max: Duration,
}

impl Row {
    fn of(times: &[Duration]) -> Option<Self> {
        let mut sorted = times.to_owned();
        sorted.sort();
        // The least time that so many of a hundred do not exceed.
        let at = |percent: usize| sorted.get((sorted.len() * percent).div_ceil(100).saturating_sub(1)).copied();
        Some(Self { count: sorted.len(), p50: at(50)?, p95: at(95)?, max: at(100)? })
    }
}

impl Table {
    pub fn add(&mut self, system: &'static str, blow: Blow, time: Duration) {
        self.add_gap(system, LeaderFault::Total(blow), time);
    }

    pub(super) fn add_gap(&mut self, system: &'static str, fault: LeaderFault, time: Duration) {
        let place = self.systems.iter().position(|known| *known == system).unwrap_or_else(|| {
            self.systems.push(system);
            self.systems.len() - 1
        });
        self.times.entry((fault, place)).or_default().push(time);
    }

    /// The faults after which Quorate's writes did not resume within the manual's bound.
    pub(crate) fn beyond_bound(&self, round_trip: Duration) -> Vec<String> {
        let bound = crate::liveness::bound(round_trip);
        let own = self.times.iter().filter(|((_, place), _)| self.systems[*place] == super::QUORATE);
        let late = own.filter(|(_, times)| times.iter().any(|time| *time > bound));

        late.map(|((fault, _), _)| format!("{fault}: writes did not resume within {bound:?}")).collect()
    }

    pub(super) fn add_writes(&mut self, system: &'static str, times: Vec<Duration>) {
        self.writes.entry(system).or_default().extend(times);
    }

    /// Without those of partial faults.
    pub fn rows(&self) -> impl Iterator<Item = (Blow, &'static str, Row)> {
        self.all_rows().filter_map(|(fault, system, row)| match fault {
            LeaderFault::Total(fault) => Some((fault, system, row)),
            LeaderFault::Partial(_) => None,
        })
    }

    fn all_rows(&self) -> impl Iterator<Item = (LeaderFault, &'static str, Row)> {
        let row = |((fault, place), times): (&(LeaderFault, usize), &Vec<Duration>)| {
            Some((*fault, *self.systems.get(*place)?, Row::of(times)?))
        };
        self.times.iter().filter_map(row)
    }
}

impl fmt::Display for Table {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "| no write is acknowledged for | system | times | p50 | p95 | max |")?;
        writeln!(f, "|---|---|---|---|---|---|")?;
        for (fault, system, Row { count, p50, p95, max }) in self.all_rows() {
            let [p50, p95, max] = [p50, p95, max]
                .map(|time| if time == NEVER { "never".to_owned() } else { format!("{} ms", time.as_millis()) });
            writeln!(f, "| {fault} | {system} | {count} | {p50} | {p95} | {max} |")?;
        }
        for (system, row) in self.writes.iter().filter_map(|(system, times)| Some((system, Row::of(times)?))) {
            let [p50, p95, max] = [row.p50, row.p95, row.max].map(|time| time.as_secs_f64() * 1000.0);
            writeln!(f, "| one client's write | {system} | {} | {p50:.2} ms | {p95:.2} ms | {max:.2} ms |", row.count)?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn writes_that_never_resume_are_a_result() {
        let fault = LeaderFault::Partial(quorate_lab::partial::PartialFault::HangApply);
        let mut table = Table::default();
        table.add_gap("a", fault, NEVER);
        table.add_gap("a", fault, Duration::from_secs(2));

        assert_eq!(
            table.to_string().lines().last(),
            Some("| leader's apply hangs | a | 2 | 2000 ms | never | never |")
        );
    }

    #[test]
    fn a_table_shows_what_was_measured_only() {
        let mut table = Table::default();
        for milli in (1..=20).rev() {
            table.add("b", Blow::Kill, Duration::from_millis(milli));
        }
        table.add("a", Blow::Kill, Duration::from_millis(7));
        assert_eq!(
            table.to_string(),
            "| no write is acknowledged for | system | times | p50 | p95 | max |\n\
             |---|---|---|---|---|---|\n\
             | leader killed (SIGKILL) | b | 20 | 10 ms | 19 ms | 20 ms |\n\
             | leader killed (SIGKILL) | a | 1 | 7 ms | 7 ms | 7 ms |\n"
        );
    }
}

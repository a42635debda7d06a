use proptest::prelude::*;

use super::*;

const MILLISECOND: Duration = Duration::from_millis(1);

fn queuing(lower: u32, nominal: u32, upper: u32) -> Limits {
    Limits { lower, nominal, upper, flow_queue: 8, level_queue: 12, is_reserved: false }
}

/// A dispatcher, and all that it has said. Flows are letters; `O` is of the leader's own parts.
#[derive(Default)]
struct Run {
    dispatcher: Dispatcher,
    arrived: BTreeMap<u64, (Arc<str>, char, Ticket)>,
    verdicts: Vec<Verdict>,
}

impl Run {
    fn of(levels: &[(&str, Limits)]) -> Self {
        let mut run = Self::default();
        let pool = levels.iter().map(|(_, limits)| limits.nominal - limits.lower).sum();
        run.dispatcher.configure(&levels.iter().map(|(name, limits)| ((*name).into(), *limits)).collect(), pool);
        run
    }

    fn arrive(&mut self, level: &str, flows: &str, cost: Duration) {
        for flow in flows.chars() {
            let (ticket, verdicts) =
                self.dispatcher.arrive(&level.into(), Request { flow: flow.into(), cost, is_own: flow == 'O' });
            self.arrived.insert(ticket.id, (level.into(), flow, ticket));
            self.verdicts.extend(verdicts);
        }
    }

    fn leave(&mut self, id: u64) {
        let (level, _, ticket) = &self.arrived[&id];
        self.verdicts.extend(self.dispatcher.leave(level, *ticket));
    }

    /// Requests end in the order in which they start.
    fn drain(&mut self) {
        let mut done = 0;
        while let Some(verdict) = self.verdicts.get(done) {
            self.leave(verdict.id);
            done += 1;
        }
    }

    fn told(&self, outcome: Result<(), Shed>) -> String {
        let told = self.verdicts.iter().filter(|verdict| verdict.outcome == outcome);
        told.map(|verdict| self.arrived[&verdict.id].1).collect()
    }
}

#[test]
fn flows_get_equal_cost_not_equal_counts() {
    let mut run = Run::of(&[("l", queuing(1, 1, 1))]);
    run.arrive("l", "HHHH", 3 * MILLISECOND);
    run.arrive("l", "llllllll", MILLISECOND);
    run.drain();
    assert_eq!(run.told(Ok(())), "HllHlllHlllH");
}

#[test]
fn the_throttle_leaves_room_for_other_flows_and_spares_heartbeats() {
    let mut run = Run::of(&[("l", queuing(50, 50, 50)), ("h", Limits { is_reserved: true, ..queuing(50, 50, 50) })]);
    run.dispatcher.throttle(Some(4));
    run.arrive("l", "FFFFn", MILLISECOND);
    run.arrive("h", "hhhhhh", MILLISECOND);
    assert_eq!((run.told(Ok(())).as_str(), run.dispatcher.busiest()), ("FFnhhhhhh", 3));
    assert_eq!(run.dispatcher.throttle(None).len(), 2);
}

#[test]
fn the_costliest_backlog_is_shed_first() {
    let mut run = Run::of(&[("l", queuing(1, 1, 1))]);
    run.arrive("l", "HHHHHHH", 1000 * MILLISECOND);
    run.arrive("l", "lllllllll", MILLISECOND);
    assert_eq!(run.told(Err(Shed::QueueFull)), "HHl");
    assert_eq!(run.dispatcher.backlog("l", 'H'.into()), Duration::from_secs(4));
}

#[test]
fn a_burst_of_own_parts_may_fill_the_level() {
    let mut run = Run::of(&[("l", queuing(1, 1, 1))]);
    run.arrive("l", &"O".repeat(1 + 12 + 1), MILLISECOND);
    assert_eq!(run.told(Err(Shed::QueueFull)), "O");
}

#[test]
fn a_flow_leaves_room_for_the_next() {
    let mut run = Run::of(&[("l", queuing(8, 8, 8))]);
    run.arrive("l", "aaaaaaaabbbbcd", MILLISECOND);
    assert_eq!(run.told(Ok(())), "aaaabbcd");
}

#[test]
fn what_is_lent_is_there_at_once_for_its_owner() {
    let mut run = Run::of(&[("busy", queuing(1, 2, 99)), ("idle", queuing(1, 3, 3))]);
    run.arrive("busy", "abcdef", MILLISECOND);
    run.arrive("idle", "WXYZ", MILLISECOND);
    assert_eq!(run.told(Ok(())), "abcdWXY");
    run.leave(1);
    run.leave(2);
    assert_eq!(run.told(Ok(())), "abcdWXY", "nothing is borrowed while its owner uses it");
    run.leave(3);
    assert_eq!(run.told(Ok(())), "abcdWXYe");
}

#[test]
fn a_level_without_queues_rejects() {
    let mut run = Run::of(&[("l", Limits { lower: 2, nominal: 2, upper: 2, ..Limits::default() })]);
    run.arrive("l", "aab", MILLISECOND);
    assert_eq!([run.told(Ok(())), run.told(Err(Shed::ConcurrencyLimit))], ["aa", "b"]);
}

#[test]
fn a_deleted_level_serves_those_that_it_has() {
    let mut run = Run::of(&[("l", queuing(1, 1, 1))]);
    run.arrive("l", "abc", MILLISECOND);
    run.dispatcher.configure(&BTreeMap::new(), 0);
    run.drain();
    assert_eq!(run.told(Ok(())), "abc");
}

proptest! {
    #[test]
    fn each_request_gets_one_verdict_and_no_seat_is_lost(
        steps in prop::collection::vec(("[xy]", "[a-d]", 1..30_u32, prop::option::weighted(0.3, 0..99_u64)), 1..80),
    ) {
        let mut run = Run::of(&[("x", queuing(1, 4, 99)), ("y", queuing(2, 3, 5))]);
        let mut gone = Vec::new();
        for (level, flow, cost, leaves) in steps {
            run.arrive(&level, &flow, cost * MILLISECOND);
            if let Some(id) = leaves.map(|pick| 1 + pick % run.dispatcher.arrivals) {
                run.leave(id);
                gone.push(id);
            }
            prop_assert!(run.dispatcher.levels.values().all(|level| level.queued.len() <= 12));
        }
        run.drain();
        for id in run.arrived.keys() {
            let verdicts = run.verdicts.iter().filter(|verdict| verdict.id == *id).count();
            prop_assert!(verdicts == 1 || (verdicts == 0 && gone.contains(id)));
        }
        prop_assert!(run.dispatcher.levels.values().all(|level| level.used == 0 && level.flows.is_empty()));
    }
}

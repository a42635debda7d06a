//! Each check is seen to hold, to fail with its first counterexample, and to fail on an empty recording.

use super::*;
use crate::recording::{FaultRecord, LoadRecord, LostWrite};
use crate::spec::{self, Scenario};

/// A request every half second that takes 0.25 s; `x` fails.
fn requests(pattern: &str) -> Vec<Request> {
    let each = (0..).zip(pattern.chars()).map(|(index, letter): (u32, _)| Request {
        start: f64::from(index) / 2.0,
        latency: 0.25,
        error: (letter == 'x').then(|| "refused".to_owned()),
    });
    each.collect()
}

/// One fault, from 1 s to 4 s.
pub(crate) fn recording(pattern: &str) -> Recording {
    let (title, targets, evidence) = ("kill leader".to_owned(), vec!["member-1".to_owned()], "died".to_owned());
    let leader = |term, member: &str| Leadership { cluster: 0, term, member: member.to_owned(), seen: 2.0 };
    let fault = FaultRecord { title, line: 1, targets, start: 1.0, end: 4.0, evidence, ..FaultRecord::default() };
    Recording {
        duration: 6.0,
        faults: vec![FaultRecord { took_effect: true, ..fault }],
        loads: vec![LoadRecord { name: "web".to_owned(), requests: requests(pattern) }],
        ready_replicas: [("app=web".to_owned(), vec![(0.0, 3), (1.5, 2), (5.0, 3)])].into(),
        leaders: vec![leader(1, "member-1"), leader(2, "member-2")],
        writes: Some(Writes { acknowledged: 9, members: 3, lost: Vec::new() }),
        ..Recording::default()
    }
}

pub(crate) fn scenario(expectation: &str) -> Scenario {
    spec::read(&format!("faults: [wait: 1s]\nexpect:\n- {expectation}"), "test").unwrap()
}

fn verdict(expectation: &str, recording: &Recording) -> (bool, String) {
    let first = judge(&scenario(expectation).expect, recording, &failover::measure(recording), &[]).remove(0);
    (first.passed, first.detail)
}

#[test]
fn expectations_hold_or_name_their_first_counterexample() {
    for (expectation, passed, detail) in [
        ("noAcknowledgedWriteLost", true, "all 9 were read back from each of 3 members"),
        ("oneLeaderPerTerm", true, "terms with a leader: 2"),
        ("recovery: {load: web, within: 2s}", true, "the longest recovery took 1.75 s"),
        (
            "recovery: {load: web, within: 1s}",
            false,
            "after fault 1 (kill leader) at 1.00 s, requests took 1.75 s to recover; the last failure was at 2.00 s: refused",
        ),
        ("errorRate: {load: web, atMost: 20%}", true, "2 of 10 failed (20.00%)"),
        ("errorRate: {load: web, atMost: 19%}", false, "2 of 10 failed (20.00%); the first was at 1.00 s: refused"),
        ("latency: {load: web, atMost: 250ms}", true, "p99 was 250 ms"),
        (
            "latency: {load: web, atMost: 0.2s}",
            false,
            "p99 was 250 ms; the first slow request began at 0.00 s and took 250 ms",
        ),
        ("readyReplicas: {pods: app=web, atLeast: 2}", true, "at least 2 were ready"),
        ("readyReplicas: {pods: app=web, atLeast: 3}", false, "2 ready from 1.50 s on"),
        ("readyReplicas: {pods: app=web, atLeast: 3, when: end}", true, "at least 3 were ready"),
    ] {
        assert_eq!(verdict(expectation, &recording("..x.x.....")), (passed, detail.to_owned()));
        let (passed, detail) = verdict(expectation, &Recording::default());
        assert!(!passed && detail.starts_with("not checked: "), "{expectation}: {detail}");
    }
}

#[test]
fn a_lost_write_and_a_second_leader_are_found() {
    let mut recording = recording("..");
    let lost =
        |name: &str, acknowledged| LostWrite { name: name.to_owned(), acknowledged, member: "member-2".to_owned() };
    recording.writes.as_mut().unwrap().lost = vec![lost("late", 3.0), lost("early", 2.0)];
    recording.leaders[1].term = 1;
    let expected = "ConfigMap early was acknowledged at 2.00 s, and is missing on member-2";
    assert_eq!(verdict("noAcknowledgedWriteLost", &recording), (false, expected.to_owned()));
    assert_eq!(verdict("oneLeaderPerTerm", &recording), (false, "member-1 and member-2 both led in term 1".to_owned()));
}

#[test]
fn a_request_that_the_next_fault_breaks_does_not_count_for_the_healing() {
    // The request from 6 s fails at 6.25 s.
    for (start, counts) in [(6.1, false), (6.4, true)] {
        let mut recording = recording("............x...");
        recording.faults.push(FaultRecord { start, end: start, ..FaultRecord::default() });

        let failovers = failover::measure(&recording);
        assert_eq!(failovers.iter().any(|failover| failover.event == "the end of fault 1"), counts);
    }
}

#[test]
fn failures_count_for_the_fault_or_the_healing_before_them() {
    let times =
        |pattern| failover::measure(&recording(pattern)).iter().map(|at| (at.at, at.seconds)).collect::<Vec<_>>();
    assert_eq!(times("x..........."), [(1.0, Some(0.25))]);
    assert_eq!(times("..x......x.."), [(1.0, Some(0.75)), (4.0, Some(1.25))]);
    assert_eq!(times("..xxxxxxxx.."), [(1.0, Some(4.25))]);
    assert_eq!(times("..xxxxxxxxxx"), [(1.0, None)]);
}

#[test]
fn parallel_faults_share_one_outage() {
    let mut recording = recording("..xxxxxxxx..");
    recording.faults.push(FaultRecord { start: 1.1, end: 4.1, ..recording.faults[0].clone() });

    let found: Vec<_> = failover::measure(&recording).into_iter().map(|at| (at.event, at.seconds)).collect();
    assert_eq!(found, [("fault 1 (kill leader) and fault 2 (kill leader)".to_owned(), Some(4.25))]);
}

#[test]
fn only_a_long_good_stretch_separates_two_outages_of_one_fault() {
    let times = |good: usize| {
        let mut recording = recording(&format!("..xx{}x..", ".".repeat(good)));
        recording.faults[0].end = 70.0;
        failover::measure(&recording).iter().map(|at| (at.at, at.seconds)).collect::<Vec<_>>()
    };

    assert_eq!(times(19), [(1.0, Some(11.25))]);
    assert_eq!(times(20), [(1.0, Some(1.25)), (12.0, Some(0.75))]);
}

#[test]
fn a_fault_without_evidence_and_an_error_fail_the_run() {
    let mut recording = recording("..");
    recording.faults[0].took_effect = false;
    let verdicts = judge(&[], &recording, &[], &["interrupted".to_owned()]);
    assert_eq!(
        verdicts.iter().map(|at| (at.kind, at.passed)).collect::<Vec<_>>(),
        [(Kind::Run, false), (Kind::Fault, false)]
    );
}

#[test]
fn a_run_stops_early_only_for_what_cannot_be_made_up_for() {
    for (expectation, pattern, now, seconds_left, stops) in [
        ("recovery: {load: web, within: 2s}", "..xx", 2.0, 60.0, false),
        ("recovery: {load: web, within: 2s}", "..xxxx", 3.1, 60.0, true),
        ("recovery: {load: web, within: 1s}", "..x.x.....", 5.0, 60.0, true),
        ("errorRate: {load: web, atMost: 0%}", "..x", 2.0, 60.0, true),
        ("errorRate: {load: web, atMost: 10%}", "..xx", 2.0, 8.0, false),
        ("errorRate: {load: web, atMost: 10%}", "..xx", 2.0, 7.0, true),
        ("latency: {load: web, percentile: 50, atMost: 1ms}", "....", 2.0, 2.0, false),
        ("latency: {load: web, percentile: 99.9, atMost: 1ms}", "....", 2.0, 60.0, true),
        ("readyReplicas: {pods: app=web, atLeast: 3}", "..", 2.0, 60.0, true),
        ("readyReplicas: {pods: app=web, atLeast: 4, when: end}", "..", 2.0, 60.0, false),
        ("noAcknowledgedWriteLost", "..", 2.0, 60.0, false),
    ] {
        let text =
            format!("faults: [wait: 1s]\nload: [{{name: web, tcp: 'web:1', rate: 2}}]\nexpect:\n- {expectation}");
        let scenario = spec::read(&text, "test").unwrap();
        let recording = Recording { duration: now, ..recording(pattern) };
        assert_eq!(early::failure(&scenario, &recording, seconds_left).is_some(), stops, "{expectation} {pattern}");
        assert_eq!(early::failure(&scenario, &Recording::default(), seconds_left), None, "{expectation}");
    }
}

#[test]
fn a_percentile_may_have_decimals() {
    let values: Vec<f64> = (1..=1000).map(f64::from).collect();
    let found = [0.01, 50.0, 99.0, 99.9, 99.99, 100.0].map(|rank| percentile(values.clone(), rank));
    assert_eq!(found, [1.0, 500.0, 990.0, 999.0, 1000.0, 1000.0].map(Some));
}

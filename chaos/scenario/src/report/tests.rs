//! Reports of a recording that is made up; `tests/chaos/browser.py` looks at a real one.

use super::*;
use crate::recording::{PlannedFault, State};
use crate::verdict::tests::{recording, scenario};

const MARKUP: &str = "<b a=\"1\">&\u{1b}";

fn report(outcome: Outcome, name: &str) -> Report {
    let mut scenario = scenario("errorRate: {load: web, atMost: 0%}");
    (scenario.name, scenario.description) = (name.to_owned(), name.to_owned());
    Report::new(&scenario, outcome, format!("run {name}"), Timestamp::UNIX_EPOCH)
}

#[test]
fn junit_has_a_case_for_each_verdict() {
    let expected = r#"<?xml version="1.0" encoding="UTF-8"?>
<testsuites tests="2" failures="1" errors="0" skipped="0" time="6.000">
<testsuite name="a&amp;b" tests="2" failures="1" errors="0" skipped="0" time="6.000" timestamp="1970-01-01T00:00:00">
<properties><property name="command" value="run a&amp;b"/></properties>
<testcase classname="a&amp;b" name="web: at most 0.00% of requests fail"><failure message="1 of 4 failed (25.00%); the first was at 1.00 s: refused">1 of 4 failed (25.00%); the first was at 1.00 s: refused</failure></testcase>
<testcase classname="a&amp;b" name="fault 1 takes effect: kill leader"><system-out>member-1: died</system-out></testcase>
</testsuite>
</testsuites>
"#;
    assert_eq!(
        report(Outcome { recording: recording("..x."), errors: Vec::new(), ..Outcome::default() }, "a&b").junit(),
        expected
    );
}

#[test]
fn text_from_users_and_clusters_stays_text() {
    let mut recording = recording("..x.");
    recording.note_state(MARKUP, MARKUP, 0.0, State::Leader);
    recording.ready_replicas.insert(MARKUP.to_owned(), vec![(0.0, 1)]);
    recording.loads[0].requests[2].error = Some(MARKUP.to_owned());
    let fault = &mut recording.faults[0];
    (fault.title, fault.evidence, fault.targets) = (MARKUP.to_owned(), MARKUP.to_owned(), vec![MARKUP.to_owned()]);
    let report = report(Outcome { recording, errors: vec![MARKUP.to_owned()], ..Outcome::default() }, MARKUP);
    for page in [html::render(&report), report.junit()] {
        assert!(page.contains("&lt;b a=&quot;1&quot;&gt;&amp;\u{fffd}"), "{page}");
        assert!(!page.contains("<b ") && !page.contains('\u{1b}'), "{page}");
    }
}

#[test]
fn a_run_that_never_began_has_a_report() {
    let page =
        html::render(&report(Outcome { errors: vec!["node-1 has exited".to_owned()], ..Outcome::default() }, "test"));
    assert!(
        page.contains("node-1 has exited") && page.contains("<title>test: failed") && !page.contains("NaN"),
        "{page}"
    );
}

#[test]
fn the_repeating_command_is_quoted_and_asks_again() {
    let words = ["/bin/x", "scenario", "it's $HOME.yaml", "--yes"].map(str::to_owned);
    assert_eq!(repeat_command(words.into_iter(), Some(7)), r"quorate-chaos scenario 'it'\''s $HOME.yaml' --seed=7");
}

#[test]
fn faults_that_were_cut_short_or_never_injected_neither_pass_nor_fail() {
    let mut recording = recording("..x.");
    recording.faults[0].cut_short = true;
    let planned = PlannedFault { title: "kill leader".to_owned(), line: 1 };
    recording.note_not_injected(vec![planned; 2]);
    let report = report(Outcome { recording, ..Outcome::default() }, "test");

    let expected = "CUT SHORT  fault 1 takes effect: kill leader: healed after 3.00 s; member-1: died\n\
                    NOT INJECTED  fault 2 takes effect: kill leader: the run had stopped\n";
    assert!(report.summary().contains(expected), "{}", report.summary());
    assert!(report.junit().contains(r#"tests="3" failures="1" errors="0" skipped="2""#), "{}", report.junit());
    assert!(html::render(&report).contains("1 kill leader (cut short)"));
}

#[test]
fn a_load_without_a_failed_request_has_no_failover_time() {
    let page = html::render(&report(Outcome { recording: recording("...."), ..Outcome::default() }, "test"));
    assert!(page.contains("<td>–</td><td>–</td></tr>") && !page.contains("<details>"), "{page}");
}

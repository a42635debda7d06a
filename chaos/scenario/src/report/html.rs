//! The report as one page without scripts or links: it can be mailed, or kept as a build's artifact.

use super::{Report, chart, escape, timeline};
use crate::verdict::{Kind, Skipped, Verdict, good_latencies, percentile, time};

const STYLE: &str = include_str!("style.css");
const POLICY: &str = "default-src 'none'; style-src 'unsafe-inline'";

pub(super) fn render(report: &Report) -> String {
    let name = escape(&report.name);
    let (class, word) = badge(report.passed, (!report.passed && report.failures() == 0).then_some(Skipped::Incomplete));
    let (description, command, started) =
        (escape(&report.description), escape(&report.command), escape(&report.started));
    let (total, duration, seed) = (report.verdicts.len(), report.recording.duration, report.seed);
    let held = report.verdicts.iter().filter(|verdict| verdict.passed).count();
    let (timeline, distribution) = (timeline::render(report), chart::distribution(report));
    let (faults, expectations): (Vec<&Verdict>, Vec<&Verdict>) =
        report.verdicts.iter().partition(|at| at.kind == Kind::Fault);
    let (expectations, faults) =
        (verdicts(&expectations, "Measured, or first counterexample"), verdicts(&faults, "Evidence"));
    let (legend, loads, excerpts) = (timeline::legend(), loads(report), excerpts(report));
    format!(
        r#"<!DOCTYPE html>
<html lang="en">
<head>
<meta charset="utf-8">
<meta http-equiv="Content-Security-Policy" content="{POLICY}">
<meta name="viewport" content="width=device-width, initial-scale=1">
<title>{name}: {word}</title>
<style>{STYLE}</style>
</head>
<body>
<header>
<h1>{name} <span id="result" class="badge {class}">{word}</span></h1>
<p id="description">{description}</p>
<p class="muted">{held} of {total} checks passed · {duration:.1} s · seed {seed} · {started}</p>
</header>
<main>
<section id="verdicts"><h2>Expectations</h2>{expectations}</section>
<section id="timeline"><h2>Timeline</h2><div class="scroll">{timeline}</div>{legend}</section>
<section id="failovers"><h2>Failover times</h2><div class="scroll">{distribution}</div>{loads}</section>
<section id="faults"><h2>Faults</h2>{faults}</section>
<section id="excerpts"><h2>Recovery, events and logs</h2>{excerpts}</section>
<section><h2>Repeat this run</h2><pre id="command">{command}</pre></section>
</main>
</body>
</html>
"#
    )
}

fn badge(passed: bool, skipped: Option<Skipped>) -> (&'static str, &'static str) {
    match skipped {
        Some(why) => ("skip", why.words()),
        None if passed => ("pass", "passed"),
        None => ("fail", "failed"),
    }
}

fn table(head: &[&str], rows: &[Vec<String>]) -> String {
    if rows.is_empty() {
        return r#"<p class="muted">None.</p>"#.to_owned();
    }
    let rows: Vec<String> = rows.iter().map(|cells| format!("<tr><td>{}</td></tr>", cells.join("</td><td>"))).collect();
    let (head, rows) = (head.join("</th><th>"), rows.join("\n"));
    format!(r#"<div class="scroll"><table><thead><tr><th>{head}</th></tr></thead><tbody>{rows}</tbody></table></div>"#)
}

fn verdicts(verdicts: &[&Verdict], detail: &str) -> String {
    let rows = verdicts.iter().map(|verdict| {
        let (class, word) = badge(verdict.passed, verdict.skipped);
        let line = verdict.line.map_or_default(|line| line.to_string());
        vec![
            format!(r#"<span class="badge {class}">{word}</span>"#),
            escape(&verdict.title),
            escape(&verdict.detail),
            line,
        ]
    });
    table(&["Result", "Check", detail, "Line"], &rows.collect::<Vec<_>>())
}

fn excerpts(report: &Report) -> String {
    let each = report.recording.faults.iter().zip(1..).map(|(fault, number)| {
        let recovery =
            fault.recovery.map_or("not seen healthy again".to_owned(), |own| format!("healthy after {}", time(own)));
        let (title, lines) = (escape(&fault.title), escape(&fault.excerpt.join("\n")));
        if lines.is_empty() {
            return format!("<div>Fault {number}, {title}: {recovery}</div>");
        }
        format!("<details><summary>Fault {number}, {title}: {recovery}</summary><pre>{lines}</pre></details>")
    });
    each.collect::<Vec<_>>().join("\n")
}

fn loads(report: &Report) -> String {
    let rows = report.recording.loads.iter().map(|load| {
        let good = good_latencies(&load.requests);
        let failovers = report.outages().filter(|failover| failover.load == load.name);
        let failovers: Vec<f64> = failovers.map(|failover| failover.seconds.unwrap_or(f64::INFINITY)).collect();
        let cell = |values: &[f64], rank| match percentile(values.to_vec(), rank) {
            Some(seconds) if seconds.is_finite() => time(seconds),
            Some(_) => "never".to_owned(),
            None => "–".to_owned(),
        };
        let counts = [load.requests.len(), load.requests.len() - good.len()].map(|count| count.to_string());
        let times = [cell(&good, 50.0), cell(&good, 99.0), cell(&failovers, 50.0), cell(&failovers, 100.0)];
        [escape(&load.name)].into_iter().chain(counts).chain(times).collect()
    });
    let head = ["Load", "Requests", "Failed", "Latency p50", "Latency p99", "Failover p50", "Failover max"];
    table(&head, &rows.collect::<Vec<_>>())
}

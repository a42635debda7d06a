//! docs/compatibility.md: `document.md` with its tables filled from a complete run.

use super::kinds::Kind;
use super::report::{Report, Tally};
use super::side::PLUGINS_OFF;

const ALL_VERBS: [&str; 8] = ["create", "delete", "deletecollection", "get", "list", "patch", "update", "watch"];

/// `clients` is tab-separated: client, version, what is tried, make target.
pub(super) fn page(version: &str, kinds: &[Kind], clients: &str, report: &Report) -> String {
    let clients =
        clients.lines().filter(|line| !(line.is_empty() || line.starts_with('#') || line.starts_with("client\t")));
    let clients: Vec<String> = clients.map(|line| format!("| {} |", line.replace('\t', " | "))).collect();
    let known: Vec<String> =
        report.known.iter().map(|(known, _)| format!("- **{}** {}", known.what, known.why)).collect();
    let rows: Vec<String> = report.tallies.iter().map(|(subject, tally)| row(subject, *tally, kinds)).collect();
    let total = |count: fn(&Tally) -> usize| report.tallies.values().map(count).sum::<usize>().to_string();
    include_str!("document.md")
        .replace("$VERSION", version)
        .replace("$OWN_VERSION", env!("CARGO_PKG_VERSION"))
        .replace("$REQUESTS", &total(|tally| tally.requests))
        .replace("$UNEXPLAINED", &total(|tally| tally.unexplained))
        .replace("$PLUGINS", &PLUGINS_OFF.join(", "))
        .replace("$KNOWN", &known.join("\n"))
        .replace("$CLIENTS", &clients.join("\n"))
        .replace("$KINDS", &rows.join("\n"))
}

fn row(subject: &str, tally: Tally, kinds: &[Kind]) -> String {
    let served: Vec<&Kind> = kinds.iter().filter(|kind| kind.subject() == subject).collect();
    let described = served.first().map_or_else(
        || format!("`{subject}` | | |"),
        |kind| {
            let versions: Vec<&str> = served.iter().map(|kind| kind.api_version.as_str()).collect();
            let verbs = if kind.verbs == ALL_VERBS { "all".to_owned() } else { kind.verbs.join(", ") };
            let below: Vec<&str> = kind.subresources.iter().map(|subresource| subresource.name.as_str()).collect();
            format!("{} | {} | {verbs} | {}", kind.response.kind, versions.join(", "), below.join(", "))
        },
    );
    format!("| {described} | {} | {} |", tally.requests, tally.unexplained)
}

//! What two servers print, without what cannot be the same: numbers drawn at random, places, times, sizes, terms.

use serde_json::Value;

use super::{Etcd, Told};

/// Members of JSON that differ between any two clusters.
const OWN: [&str; 14] = [
    "cluster_id",
    "member_id",
    "raft_term",
    "ID",
    "lease",
    "leader",
    "dbSize",
    "dbSizeInUse",
    "dbSizeQuota",
    "raftIndex",
    "raftAppliedIndex",
    "raftTerm",
    "version",
    "storageVersion",
];
/// Random numbers are printed as hexadecimal ones of about so many digits.
const ID_DIGITS: std::ops::RangeInclusive<usize> = 12..=16;
/// What may be left of a lease of ten minutes, a few commands after its grant.
const FRESH_LEASE_SECONDS: std::ops::RangeInclusive<u32> = 580..=600;

pub(super) fn plain(etcd: &Etcd, told: &Told) -> Told {
    Told { code: told.code, output: text(etcd, &told.output), errors: text(etcd, &told.errors) }
}

fn text(etcd: &Etcd, text: &str) -> String {
    let mut text = text.to_owned();
    for (index, member) in etcd.members.iter().enumerate() {
        text = text.replace(&member.client, &format!("CLIENT{index}")).replace(&member.peer, &format!("PEER{index}"));
    }
    for seconds in FRESH_LEASE_SECONDS {
        text = text.replace(&format!("remaining({seconds}s)"), "remaining(nearly all)");
    }
    let lines: Vec<String> = text.lines().map(line).collect();
    lines.join("\n")
}

fn line(line: &str) -> String {
    if line.starts_with(['{', '['])
        && let Ok(mut value) = serde_json::from_str::<Value>(line)
    {
        forget(&mut value);
        return value.to_string();
    }
    if let Some((what, _version)) = line.split_once("version ") {
        return what.to_owned();
    }
    // What comes after it is how long it took.
    let line = line.split("took").next().unwrap_or_default();
    let is_word = |letter: char| letter.is_ascii_alphanumeric();
    let mut out = String::new();
    let mut word = String::new();
    for letter in line.chars().chain(std::iter::once('\n')) {
        if is_word(letter) {
            word.push(letter);
            continue;
        }
        let is_id = ID_DIGITS.contains(&word.len()) && word.chars().all(|letter| letter.is_ascii_hexdigit());
        out.push_str(if is_id { "ID" } else { &word });
        word.clear();
        out.push(letter);
    }
    out.trim_end().to_owned()
}

fn forget(value: &mut Value) {
    match value {
        Value::Object(members) => {
            members.retain(|name, _| !OWN.contains(&name.as_str()));
            members.values_mut().for_each(forget);
        }
        Value::Array(items) => items.iter_mut().for_each(forget),
        Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) => {}
    }
}

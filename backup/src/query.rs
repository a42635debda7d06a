//! Questions about earlier values of keys, and what a replay collects to answer one.

mod summary;

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use anyhow::ensure;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use jiff::Timestamp;
use quorate_raft_store::Revision;
use quorate_raft_store::backup::{Until, Version};
use serde::{Deserialize, Serialize};

use summary::{Rules, Summary};

/// Of a key's versions the latest so many are kept, and no more than fit into `MAX_BYTES`.
const MAX_VERSIONS: usize = 1000;
/// The member holds an answer in memory, a few times over.
const MAX_BYTES: usize = 64 << 20;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum When {
    /// The values that the keys had at so many milliseconds since 1970.
    At(i64),
    /// The same, followed by their later changes.
    Since(i64),
}

impl When {
    pub(crate) fn time(self) -> Timestamp {
        let (Self::At(ms) | Self::Since(ms)) = self;
        Timestamp::from_millisecond(ms).unwrap_or_default()
    }
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Query {
    /// Keys in which `*` stands for anything between two slashes.
    pub patterns: Vec<String>,
    pub when: When,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    summary: Option<Rules>,
}

impl Query {
    pub fn new(patterns: Vec<String>, when: When) -> Self {
        Self { patterns, when, summary: None }
    }

    /// Asks only for the last update of each key before each deletion, and before its value or that of the first pattern's
    /// key gains `marker`. Keys that match `except` are left out.
    #[must_use]
    pub fn summarised(self, marker: String, except: Vec<String>) -> Self {
        Self { summary: Some(Rules { marker, except }), ..self }
    }

    pub(crate) fn until(&self) -> Until {
        match self.when {
            When::At(_) => Until::Time(self.when.time()),
            When::Since(_) => Until::End,
        }
    }

    fn matches(&self, key: &[u8]) -> bool {
        let is_match = |pattern: &String| {
            let mut parts = key.split(|byte| *byte == b'/');
            let fits = |wanted: &str| parts.next().is_some_and(|part| wanted == "*" || wanted.as_bytes() == part);
            pattern.split('/').all(fits) && parts.next().is_none()
        };
        self.patterns.iter().any(is_match) && !self.summary.iter().flat_map(|rules| &rules.except).any(is_match)
    }
}

/// Appends the answer from a later series, which begins at `revision`. What changed between the two has no time.
pub(crate) fn append_series(
    versions: &mut Vec<Version>,
    later: Vec<Version>,
    revision: Revision,
) -> anyhow::Result<()> {
    let latest: BTreeMap<Bytes, Option<Bytes>> =
        versions.iter().map(|version| (version.key.clone(), version.value.clone())).collect();
    let present: BTreeSet<&Bytes> = later.iter().map(|version| &version.key).collect();

    let deleted = latest.iter().filter(|(key, value)| value.is_some() && !present.contains(key));
    versions.extend(deleted.map(|(key, _)| Version { key: key.clone(), value: None, revision, at: None }));
    versions.extend(later.into_iter().filter(|new| new.at.is_some() || latest.get(&new.key) != Some(&new.value)));

    let bytes: usize = versions.iter().map(size).sum();
    ensure!(bytes <= MAX_BYTES, "the answer would exceed {} MiB; ask for a shorter time", MAX_BYTES >> 20);
    Ok(())
}

/// A [`Version`] on its way from the scratch process.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Found {
    key: String,
    value: Option<String>,
    revision: u64,
    second: Option<i64>,
}

impl From<Version> for Found {
    fn from(Version { key, value, revision, at, .. }: Version) -> Self {
        let (key, value) = (STANDARD.encode(key), value.map(|value| STANDARD.encode(value)));
        Self { key, value, revision: revision.0, second: at.map(Timestamp::as_second) }
    }
}

impl TryFrom<Found> for Version {
    type Error = anyhow::Error;

    fn try_from(Found { key, value, revision, second }: Found) -> anyhow::Result<Self> {
        let bytes = |text: String| STANDARD.decode(text).map(Bytes::from);
        let at = second.map(Timestamp::from_second).transpose()?;
        Ok(Self { key: bytes(key)?, value: value.map(bytes).transpose()?, revision: Revision(revision), at })
    }
}

pub(crate) struct Collector<'a> {
    query: &'a Query,
    values: BTreeMap<Bytes, Version>,
    changes: VecDeque<Version>,
    summary: Summary,
    bytes: usize,
    is_too_large: bool,
}

fn size(version: &Version) -> usize {
    version.key.len() + version.value.as_ref().map_or(0, Bytes::len)
}

impl<'a> Collector<'a> {
    pub(crate) fn new(query: &'a Query) -> Self {
        Self {
            query,
            values: BTreeMap::new(),
            changes: VecDeque::new(),
            summary: Summary::default(),
            bytes: 0,
            is_too_large: false,
        }
    }

    pub(crate) fn take(&mut self, version: Version) {
        if self.is_too_large || !self.query.matches(&version.key) {
            return;
        }
        // A value is a slice of a whole block, which it would keep in memory.
        let (key, value) = (Bytes::copy_from_slice(&version.key), version.value.as_deref().map(Bytes::copy_from_slice));
        let version = Version { key, value, revision: version.revision, at: version.at };
        self.bytes += size(&version);
        let is_later = version.at.is_some_and(|at| at.as_second() >= self.query.when.time().as_second());
        let has_begun = is_later || !self.changes.is_empty() || !self.summary.is_empty();
        if matches!(self.query.when, When::At(_)) || !has_begun {
            self.settle(version);
        } else if let Some(rules) = &self.query.summary {
            let is_parent = self.query.patterns.first().is_some_and(|parent| version.key == parent.as_bytes());
            self.bytes -= self.summary.add(version, &rules.marker, is_parent);
        } else {
            self.changes.push_back(version);
        }
        while (self.changes.len() > MAX_VERSIONS || self.bytes > MAX_BYTES)
            && let Some(oldest) = self.changes.pop_front()
        {
            self.settle(oldest);
        }
        self.is_too_large = self.bytes > MAX_BYTES;
    }

    fn settle(&mut self, version: Version) {
        self.bytes -= self.values.remove(&version.key).map_or(0, |replaced| size(&replaced));
        if version.value.is_some() {
            self.values.insert(version.key.clone(), version);
        } else {
            self.bytes -= size(&version);
        }
    }

    pub(crate) fn finish(self) -> anyhow::Result<Vec<Found>> {
        ensure!(!self.is_too_large, "the answer would exceed {} MiB; ask for single objects", MAX_BYTES >> 20);
        Ok(self.values.into_values().chain(self.changes).chain(self.summary.into_versions()).map(Found::from).collect())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn revisions(pattern: &str, when: When, writes: &[(&'static str, bool)]) -> Vec<u64> {
        let query = Query::new(vec![pattern.to_owned()], when);
        let mut collector = Collector::new(&query);
        for (number, (key, is_put)) in (1_u32..).zip(writes) {
            let (revision, at) = (Revision(number.into()), Timestamp::from_second(number.into()).ok());
            collector.take(Version { key: Bytes::from(*key), value: is_put.then(Bytes::new), revision, at });
        }
        collector.finish().unwrap().into_iter().map(|found| Version::try_from(found).unwrap().revision.0).collect()
    }

    #[test]
    fn a_query_gets_the_last_values_and_a_bounded_number_of_changes() {
        let writes = [("a/x", true), ("a/y", true), ("a/x", true), ("a/y", false), ("a/x/z", true), ("ab/x", true)];
        assert_eq!(revisions("a/*", When::At(9000), &writes), [3]);
        assert_eq!(revisions("a/y", When::Since(3000), &writes), [2, 4]);
        let many = revisions("k", When::Since(0), &vec![("k", true); MAX_VERSIONS + 5]);
        assert_eq!((many.len(), many[0]), (MAX_VERSIONS + 1, 5));
    }

    /// Each word is `KEY=VALUE`, or `KEY` for a deletion. The first `untimed` are those of a snapshot.
    fn versions(words: &str, untimed: u32) -> Vec<Version> {
        let version = |(number, word): (u32, &str)| {
            let mut parts = word.split('=').map(|part| Bytes::from(part.to_owned()));
            let at = Timestamp::from_second(number.into()).ok().filter(|_| number > untimed);
            Version { key: parts.next().unwrap(), value: parts.next(), revision: Revision(number.into()), at }
        };
        (1..).zip(words.split_whitespace()).map(version).collect()
    }

    fn words(versions: impl IntoIterator<Item = Version>) -> String {
        let word = |version: Version| {
            let parts: Vec<Bytes> = [version.key].into_iter().chain(version.value).collect();
            String::from_utf8(parts.join(&b'=')).unwrap()
        };
        versions.into_iter().map(word).collect::<Vec<_>>().join(" ")
    }

    fn summary(writes: &str) -> String {
        let query = Query::new(vec!["parent".to_owned(), "*".to_owned()], When::Since(0))
            .summarised("!".to_owned(), vec!["event".to_owned()]);
        let mut collector = Collector::new(&query);
        for version in versions(writes, 1) {
            collector.take(version);
        }
        words(collector.finish().unwrap().into_iter().map(|found| Version::try_from(found).unwrap()))
    }

    #[test]
    fn a_summary_keeps_the_last_value_before_each_teardown() {
        assert_eq!(summary("a=0 a=1 a=2 event=1 a=3! a=4! a a=5 a=6"), "a=0 a=2 a=3! a a=6");
        assert_eq!(summary("a=0 a=1 a=2 parent=! a=3 a=4 a"), "a=0 a=2 a=4 a parent=!");

        let churn = summary(&format!("a=0 a=first a {} a=last", "a=1 a ".repeat(100)));
        assert!(churn.starts_with("a=0 a=first a ") && churn.ends_with(" a a=last"), "{churn}");
        assert_eq!(churn.split(' ').count(), 17);
    }

    #[test]
    fn a_later_series_adds_only_what_differs() {
        let mut all = versions("same=1 changed=1 lost=1 gone=1 gone", 4);
        append_series(&mut all, versions("same=1 changed=2 same=2", 2), Revision(9)).unwrap();

        assert_eq!(all[5].at, None);
        assert_eq!(words(all.split_off(5)), "lost changed=2 same=2");
    }
}

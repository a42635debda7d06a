//! Questions about earlier values of keys, and what a replay collects to answer one.
//!
//! The values go to a [`Spool`] as the replay passes them, so memory holds only keys and offsets.

mod summary;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::path::Path;
use std::sync::Arc;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use jiff::Timestamp;
use quorate_env::Random;
use quorate_raft_store::Revision;
use quorate_raft_store::backup::{Until, Version};
use serde::{Deserialize, Serialize};

use crate::keys::Secret;
use crate::spool::Spool;
use summary::{Rules, Summary};

/// Without a summary, the latest so many changes are kept, and the answer begins later.
const MAX_VERSIONS: usize = 1000;
/// In the scratch folder.
const SPOOL_FILE: &str = "values";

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
    /// key gains `marker`. Keys that match `except` are left out, also of the values at one time.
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

/// A [`Version`] whose value is on the disk.
#[derive(Clone, Debug)]
pub struct Entry {
    pub key: Bytes,
    /// None if the key was deleted.
    pub value: Option<Spooled>,
    pub revision: Revision,
    pub at: Option<Timestamp>,
}

#[derive(Clone, Debug)]
pub struct Spooled {
    spool: Arc<Spool>,
    offset: u64,
}

impl Spooled {
    /// Blocks its thread.
    pub fn read(&self) -> anyhow::Result<Bytes> {
        self.spool.get(self.offset).map(Bytes::from)
    }
}

/// Appends the answer from a later series, which begins at `revision`. What changed between the two has no time.
/// Blocks its thread.
pub(crate) fn append_series(entries: &mut Vec<Entry>, later: Vec<Entry>, revision: Revision) -> anyhow::Result<()> {
    let latest: BTreeMap<Bytes, Option<Spooled>> =
        entries.iter().map(|entry| (entry.key.clone(), entry.value.clone())).collect();
    let present: BTreeSet<&Bytes> = later.iter().map(|entry| &entry.key).collect();

    let deleted = latest.iter().filter(|(key, value)| value.is_some() && !present.contains(key));
    entries.extend(deleted.map(|(key, _)| Entry { key: key.clone(), value: None, revision, at: None }));

    for new in later {
        let is_repeated = match (latest.get(&new.key), &new.value) {
            (Some(Some(old)), Some(value)) if new.at.is_none() => old.read()? == value.read()?,
            _ => false,
        };
        entries.extend((!is_repeated).then_some(new));
    }
    Ok(())
}

/// What the scratch process has collected.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct Found {
    secret: Secret,
    /// The key in base64, the offset of the value, the revision and the second.
    entries: Vec<(String, Option<u64>, u64, Option<i64>)>,
    /// The time of the last change that was left out, if there were too many.
    pub(crate) cut_at: Option<i64>,
}

impl Found {
    /// The entries stay readable when `scratch` is removed. Blocks its thread.
    pub(crate) fn open(self, scratch: &Path) -> anyhow::Result<Vec<Entry>> {
        let spool = Arc::new(Spool::open(&scratch.join(SPOOL_FILE), &self.secret)?);
        let entry = |(key, offset, revision, second): (String, Option<u64>, u64, Option<i64>)| {
            Ok(Entry {
                key: STANDARD.decode(key)?.into(),
                value: offset.map(|offset| Spooled { spool: Arc::clone(&spool), offset }),
                revision: Revision(revision),
                at: second.map(Timestamp::from_second).transpose()?,
            })
        };
        self.entries.into_iter().map(entry).collect()
    }
}

pub(crate) struct Collector<'a> {
    query: &'a Query,
    spool: Arc<Spool>,
    secret: Secret,
    values: BTreeMap<Bytes, Entry>,
    changes: VecDeque<Entry>,
    summary: Summary,
    cut_at: Option<Timestamp>,
    /// A replay cannot be stopped by its observer, so this is reported at the end.
    failure: Option<anyhow::Error>,
}

impl<'a> Collector<'a> {
    pub(crate) fn new(query: &'a Query, scratch: &Path, random: &Random) -> anyhow::Result<Self> {
        let (spool, secret) = Spool::create(&scratch.join(SPOOL_FILE), random)?;
        Ok(Self {
            query,
            spool: Arc::new(spool),
            secret,
            values: BTreeMap::new(),
            changes: VecDeque::new(),
            summary: Summary::default(),
            cut_at: None,
            failure: None,
        })
    }

    pub(crate) fn take(&mut self, version: Version) {
        if self.failure.is_none() && self.query.matches(&version.key) {
            self.failure = self.add(version).err();
        }
    }

    fn add(&mut self, Version { key, value, revision, at }: Version) -> anyhow::Result<()> {
        let offset = value.as_deref().map(|value| self.spool.put(value)).transpose()?;
        let spooled = offset.map(|offset| Spooled { spool: Arc::clone(&self.spool), offset });
        // A key is a slice of a whole block, which it would keep in memory.
        let entry = Entry { key: Bytes::copy_from_slice(&key), value: spooled, revision, at };

        let is_later = at.is_some_and(|at| at.as_second() >= self.query.when.time().as_second());
        let has_begun = is_later || !self.changes.is_empty() || !self.summary.is_empty();
        if matches!(self.query.when, When::At(_)) || !has_begun {
            self.settle(entry);
        } else if let Some(rules) = &self.query.summary {
            let is_marked = value.is_some_and(|value| String::from_utf8_lossy(&value).contains(&rules.marker));
            let is_parent = self.query.patterns.first().is_some_and(|parent| key == parent.as_bytes());
            self.summary.add(entry, is_marked, is_parent);
        } else {
            self.changes.push_back(entry);
        }

        if self.changes.len() > MAX_VERSIONS
            && let Some(oldest) = self.changes.pop_front()
        {
            self.cut_at = oldest.at;
            self.settle(oldest);
        }
        Ok(())
    }

    fn settle(&mut self, entry: Entry) {
        self.values.remove(&entry.key);
        if entry.value.is_some() {
            self.values.insert(entry.key.clone(), entry);
        }
    }

    pub(crate) fn finish(self) -> anyhow::Result<Found> {
        if let Some(failure) = self.failure {
            return Err(failure);
        }

        let row = |Entry { key, value, revision, at }| {
            (STANDARD.encode(key), value.map(|value| value.offset), revision.0, at.map(Timestamp::as_second))
        };
        let entries = self.values.into_values().chain(self.changes).chain(self.summary.into_entries());
        Ok(Found {
            secret: self.secret,
            entries: entries.map(row).collect(),
            cut_at: self.cut_at.map(Timestamp::as_second),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The entries, and the second at which they were cut.
    fn collect(query: &Query, versions: impl IntoIterator<Item = Version>) -> (Vec<Entry>, Option<i64>) {
        let scratch = tempfile::tempdir().unwrap();
        let mut collector = Collector::new(query, scratch.path(), &Random::seeded(1)).unwrap();
        for version in versions {
            collector.take(version);
        }

        let found = collector.finish().unwrap();
        let cut_at = found.cut_at;
        (found.open(scratch.path()).unwrap(), cut_at)
    }

    fn revisions(pattern: &str, when: When, writes: &str) -> (Vec<u64>, Option<i64>) {
        let (entries, cut_at) = collect(&Query::new(vec![pattern.to_owned()], when), versions(writes, 0));
        (entries.iter().map(|entry| entry.revision.0).collect(), cut_at)
    }

    #[test]
    fn a_query_gets_the_last_values_and_a_bounded_number_of_changes() {
        let writes = "a/x=1 a/y=1 a/x=2 a/y a/x/z=1 ab/x=1";
        assert_eq!(revisions("a/*", When::At(9000), writes), (vec![3], None));
        assert_eq!(revisions("a/y", When::Since(3000), writes), (vec![2, 4], None));

        let (many, cut_at) = revisions("k", When::Since(0), &"k=1 ".repeat(MAX_VERSIONS + 5));
        assert_eq!((many.len(), many[0], cut_at), (MAX_VERSIONS + 1, 5, Some(5)));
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

    fn words(entries: Vec<Entry>) -> String {
        let word = |entry: Entry| {
            let parts: Vec<Bytes> = [entry.key].into_iter().chain(entry.value.map(|it| it.read().unwrap())).collect();
            String::from_utf8(parts.join(&b'=')).unwrap()
        };
        entries.into_iter().map(word).collect::<Vec<_>>().join(" ")
    }

    fn summary(writes: &str) -> String {
        let query = Query::new(vec!["parent".to_owned(), "*".to_owned()], When::Since(0))
            .summarised("!".to_owned(), vec!["event".to_owned()]);
        words(collect(&query, versions(writes, 1)).0)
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
        let series =
            |writes, untimed| collect(&Query::new(vec!["*".to_owned()], When::Since(0)), versions(writes, untimed)).0;
        let mut all = series("same=1 changed=1 lost=1 gone=1 gone", 4);
        append_series(&mut all, series("same=1 changed=2 same=2", 2), Revision(9)).unwrap();

        assert_eq!(all[5].at, None);
        assert_eq!(words(all.split_off(5)), "lost changed=2 same=2");
    }
}

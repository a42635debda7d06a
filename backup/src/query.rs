//! Questions about earlier values of keys, and what a replay collects to answer one.

use std::collections::{BTreeMap, VecDeque};

use anyhow::ensure;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use jiff::Timestamp;
use quorate_raft_store::Revision;
use quorate_raft_store::backup::{Until, Version};
use serde::{Deserialize, Serialize};

/// Of a key's versions the latest so many are kept, and no more than fit into `MAX_BYTES`.
const MAX_VERSIONS: usize = 1000;
/// The member holds an answer in memory, a few times over.
const MAX_BYTES: usize = 64 << 20;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum When {
    /// The values that the keys had at so many milliseconds since 1970.
    At(i64),
    /// The same for one key, followed by its later changes.
    Since(i64),
}

impl When {
    pub(crate) fn time(self) -> Timestamp {
        let (Self::At(ms) | Self::Since(ms)) = self;
        Timestamp::from_millisecond(ms).unwrap_or_default()
    }
}

#[derive(Clone, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Query {
    /// Keys in which `*` stands for anything between two slashes.
    pub patterns: Vec<String>,
    pub when: When,
}

impl Query {
    pub fn new(patterns: Vec<String>, when: When) -> Self {
        Self { patterns, when }
    }

    pub(crate) fn until(&self) -> Until {
        match self.when {
            When::At(_) => Until::Time(self.when.time()),
            When::Since(_) => Until::End,
        }
    }

    fn matches(&self, key: &[u8]) -> bool {
        self.patterns.iter().any(|pattern| {
            let mut parts = key.split(|byte| *byte == b'/');
            let fits = |wanted: &str| parts.next().is_some_and(|part| wanted == "*" || wanted.as_bytes() == part);
            pattern.split('/').all(fits) && parts.next().is_none()
        })
    }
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
        Ok(Self::new(bytes(key)?, value.map(bytes).transpose()?, Revision(revision), at))
    }
}

pub(crate) struct Collector<'a> {
    query: &'a Query,
    values: BTreeMap<Bytes, Version>,
    changes: VecDeque<Version>,
    bytes: usize,
    is_too_large: bool,
}

fn size(version: &Version) -> usize {
    version.key.len() + version.value.as_ref().map_or(0, Bytes::len)
}

impl<'a> Collector<'a> {
    pub(crate) fn new(query: &'a Query) -> Self {
        Self { query, values: BTreeMap::new(), changes: VecDeque::new(), bytes: 0, is_too_large: false }
    }

    pub(crate) fn take(&mut self, version: Version) {
        if self.is_too_large || !self.query.matches(&version.key) {
            return;
        }
        // A value is a slice of a whole block, which it would keep in memory.
        let (key, value) = (Bytes::copy_from_slice(&version.key), version.value.as_deref().map(Bytes::copy_from_slice));
        let version = Version::new(key, value, version.revision, version.at);
        self.bytes += size(&version);
        let is_later = version.at.is_some_and(|at| at.as_second() >= self.query.when.time().as_second());
        if matches!(self.query.when, When::Since(_)) && (is_later || !self.changes.is_empty()) {
            self.changes.push_back(version);
        } else {
            self.settle(version);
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
        Ok(self.values.into_values().chain(self.changes).map(Found::from).collect())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn revisions(pattern: &str, when: When, writes: &[(&'static str, bool)]) -> Vec<u64> {
        let query = Query { patterns: vec![pattern.to_owned()], when };
        let mut collector = Collector::new(&query);
        for (number, (key, is_put)) in (1_u32..).zip(writes) {
            let (revision, at) = (Revision(number.into()), Timestamp::from_second(number.into()).ok());
            collector.take(Version::new(Bytes::from(*key), is_put.then(Bytes::new), revision, at));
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
}

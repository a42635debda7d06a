//! The cache of forwarded answers. Pure: the caller passes the time.
//!
//! A key has one entry, positive or negative, and failures are never stored, so nothing can shadow a newer answer. An expired
//! entry stays as a stale answer until it is evicted. Eviction gives an entry that was used a second chance, so names that are
//! asked only once do not displace those in use.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::Duration;

use hickory_proto::op::{Message, Query, ResponseCode};
use hickory_proto::rr::{RData, RecordType};
use quorate_env::clock::Instant;

use super::config::Config;
use super::upstream::Response;
use super::wire::Template;

const MAX_BYTES: usize = 8 << 20;
/// The TTL of a stale answer, and the highest of a later resolver's: the preferred resolver may be back soon.
pub(super) const PROVISIONAL_TTL: u32 = 5;
/// For this long after a failed refresh, clients do not wait for the next one.
const FAILURE_MEMORY: Duration = Duration::from_secs(30);

pub(super) type Key = Arc<[u8]>;

#[derive(Debug, Default)]
pub(super) struct Cache {
    entries: HashMap<Key, Box<Entry>>,
    /// The order of eviction, by the entries' `sequence`.
    queue: BTreeMap<u64, Key>,
    bytes: usize,
}

#[derive(Debug)]
struct Entry {
    query: Query,
    template: Template,
    /// Of the resolver that gave a positive answer.
    rank: Option<usize>,
    expires: Instant,
    failed_at: Option<Instant>,
    sequence: u64,
    is_used: bool,
    hits: usize,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Freshness {
    Fresh,
    /// To be served only if a refresh fails.
    Expired,
    /// A refresh has failed lately.
    Failing,
}

impl Entry {
    fn bytes(&self, key: &[u8]) -> usize {
        size_of::<Self>() + key.len() + self.template.heap_bytes()
    }

    fn is_usable(&self, config: &Config, now: Instant) -> bool {
        now < self.expires + Duration::from_secs(config.stale_seconds().into())
    }
}

impl Cache {
    /// Writes the cached response to `query`, whose key is `key`.
    pub(super) fn get(
        &mut self,
        key: &[u8],
        query: &[u8],
        config: &Config,
        now: Instant,
        response: &mut Vec<u8>,
    ) -> Option<Freshness> {
        let entry = self.entries.get_mut(key).filter(|entry| entry.is_usable(config, now))?;
        let freshness = match entry.failed_at {
            _ if now < entry.expires => Freshness::Fresh,
            Some(failed_at) if now < failed_at + FAILURE_MEMORY => Freshness::Failing,
            _ => Freshness::Expired,
        };
        let ttl = match freshness {
            Freshness::Fresh => u32::try_from((entry.expires - now).as_secs()).ok()?,
            Freshness::Expired | Freshness::Failing => PROVISIONAL_TTL,
        };

        entry.is_used = true;
        entry.hits = entry.hits.wrapping_add(1);
        entry.template.render(query, ttl, entry.hits, response);
        Some(freshness)
    }

    pub(super) fn record_failure(&mut self, key: &[u8], now: Instant) {
        if let Some(entry) = self.entries.get_mut(key) {
            entry.failed_at = Some(now);
        }
    }

    /// Whether the cached answer is better than `response`. While a company's resolver is down, the public one behind it
    /// denies the company's names.
    pub(super) fn outranks(&self, key: &[u8], response: &Response, config: &Config, now: Instant) -> bool {
        let Some(entry) = self.entries.get(key).filter(|entry| entry.is_usable(config, now)) else { return false };
        let is_preferred = entry.rank.is_some_and(|rank| rank < response.rank);

        response.is_failure() || (is_preferred && is_negative(&response.message))
    }

    /// Replaces the entry. An answer that must not be cached only removes it.
    pub(super) fn insert(&mut self, key: &Key, response: &Response, config: &Config, now: Instant) {
        let message = &response.message;
        if message.metadata.truncation
            || !matches!(message.metadata.response_code, ResponseCode::NoError | ResponseCode::NXDomain)
        {
            return;
        }

        let is_used = self.remove(key).is_some();
        let Some(ttl) = lifetime(message) else { return };
        let Some(template) = Template::new(message) else { return };

        let entry = Entry {
            query: message.queries[0].clone(),
            template,
            rank: (!is_negative(message)).then_some(response.rank),
            expires: now + Duration::from_secs(ttl.min(config.cache_seconds()).into()),
            failed_at: None,
            sequence: 0,
            is_used,
            hits: 0,
        };
        self.evict_to(MAX_BYTES.saturating_sub(entry.bytes(key)));
        self.push(Arc::clone(key), Box::new(entry));
    }

    pub(super) fn retain(&mut self, keep: impl Fn(&Query) -> bool) {
        let unwanted = self.entries.iter().filter(|(_, entry)| !keep(&entry.query));
        let unwanted: Vec<Key> = unwanted.map(|(key, _)| Arc::clone(key)).collect();

        for key in unwanted {
            self.remove(&key);
        }
    }

    fn evict_to(&mut self, bytes: usize) {
        while self.bytes > bytes
            && let Some((_, key)) = self.queue.pop_first()
        {
            if let Some(mut entry) = self.remove(&key)
                && std::mem::take(&mut entry.is_used)
            {
                self.push(key, entry);
            }
        }
    }

    fn push(&mut self, key: Key, mut entry: Box<Entry>) {
        entry.sequence = self.queue.last_key_value().map_or(0, |(last, _)| last + 1);
        self.bytes += entry.bytes(&key);
        self.queue.insert(entry.sequence, Arc::clone(&key));
        self.entries.insert(key, entry);
    }

    fn remove(&mut self, key: &[u8]) -> Option<Box<Entry>> {
        let entry = self.entries.remove(key)?;
        self.queue.remove(&entry.sequence);
        self.bytes -= entry.bytes(key);
        Some(entry)
    }
}

fn is_negative(message: &Message) -> bool {
    let is_asked = |kind| message.queries.iter().any(|query| [kind, RecordType::ANY].contains(&query.query_type));
    !message.metadata.truncation && !message.answers.iter().any(|record| is_asked(record.record_type()))
}

/// Seconds for which the answer is fresh. `None` if a TTL of zero forbids keeping it at all.
fn lifetime(message: &Message) -> Option<u32> {
    let mut ttl = message.all_sections().map(|record| record.ttl).min().unwrap_or(0);

    if is_negative(message) {
        let minimum = message.authorities.iter().find_map(|record| match &record.data {
            RData::SOA(soa) => Some(soa.minimum),
            _ => None,
        });
        // Without an SOA it is never fresh (RFC 2308). In an outage it still takes a client to its next search domain.
        let Some(minimum) = minimum else { return Some(0) };
        ttl = ttl.min(minimum);
    }

    (ttl > 0).then_some(ttl)
}

#[cfg(test)]
mod tests;

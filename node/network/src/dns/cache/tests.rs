use hickory_proto::op::Edns;
use hickory_proto::op::ResponseCode::{NXDomain, NoError, ServFail};
use proptest::prelude::{any, proptest};

use super::*;
use crate::dns::testing::{request, response, summary, zone};
use crate::dns::wire::cache_key;

struct Fixture {
    cache: Cache,
    start: Instant,
}

fn key(request: &Message) -> Key {
    let mut key = Vec::new();
    cache_key(&request.to_vec().unwrap(), &mut key).unwrap();
    key.into()
}

fn web() -> Message {
    request("web.example", RecordType::A)
}

impl Fixture {
    fn with(message: Message) -> Self {
        let mut fixture = Self { cache: Cache::default(), start: quorate_env::Clock::real().now() };
        fixture.insert(&key(&web()), message);
        fixture
    }

    fn insert(&mut self, key: &Key, message: Message) {
        self.cache.insert(key, &Response { message, rank: 0 }, &Config::default(), self.start);
    }

    fn get(&mut self, request: &Message, seconds: u64) -> Option<(Freshness, Message)> {
        let now = self.start + Duration::from_secs(seconds);
        let mut encoded = Vec::new();
        let found = self.cache.get(&key(request), &request.to_vec().unwrap(), &Config::default(), now, &mut encoded)?;
        Some((found, Message::from_vec(&encoded).unwrap()))
    }

    fn ttl_at(&mut self, seconds: u64) -> Option<(Freshness, u32)> {
        self.get(&web(), seconds).map(|(found, message)| (found, message.all_sections().next().unwrap().ttl))
    }
}

#[test]
fn an_answer_counts_down_expires_and_is_dropped_after_a_day() {
    let mut fixture = Fixture::with(response(&web(), NoError, 10, &[1]));
    assert_eq!(fixture.ttl_at(3), Some((Freshness::Fresh, 7)));
    assert_eq!(fixture.ttl_at(10), Some((Freshness::Expired, 5)));

    fixture.cache.record_failure(&key(&web()), fixture.start + Duration::from_secs(10));
    assert_eq!(fixture.ttl_at(39), Some((Freshness::Failing, 5)));
    assert_eq!(fixture.ttl_at(40), Some((Freshness::Expired, 5)));
    assert_eq!(fixture.ttl_at(86_410), None);
}

#[test]
fn only_a_complete_answer_replaces_an_entry() {
    let mut fixture = Fixture::with(response(&web(), NoError, u32::MAX, &[1]));
    let key = key(&web());

    fixture.insert(&key, response(&web(), ServFail, 0, &[]));
    fixture.insert(&key, response(&web(), NoError, 9, &[2]).truncate());
    assert_eq!(fixture.ttl_at(0), Some((Freshness::Fresh, 30)));

    let mut denial = response(&web(), NXDomain, 0, &[]);
    fixture.insert(&key, denial.clone());
    assert_eq!(fixture.get(&web(), 0).unwrap().0, Freshness::Expired, "without an SOA");

    denial.add_authority(zone().soa());
    denial.authorities[0].ttl = 3600;
    fixture.insert(&key, denial);
    assert_eq!(fixture.ttl_at(1), Some((Freshness::Fresh, 4)), "the SOA's minimum counts");

    fixture.insert(&key, response(&web(), NoError, 0, &[2]));
    assert_eq!(fixture.ttl_at(0), None);
    assert_eq!(fixture.cache.bytes, 0);
}

#[test]
fn a_hit_has_the_clients_id_and_spelling_and_rotates_the_addresses() {
    let mut fixture = Fixture::with(response(&web(), NoError, 10, &[1, 2]));
    let mut other = request("WeB.example", RecordType::A);
    other.metadata.id = 999;

    for expected in ["NoError 192.0.2.2 192.0.2.1", "NoError 192.0.2.1 192.0.2.2"] {
        let (_, hit) = fixture.get(&other, 0).unwrap();
        assert_eq!(hit.metadata.id, 999);
        assert_eq!(hit.queries[0].name.to_ascii(), "WeB.example.");
        assert_eq!(summary(&hit), expected);
    }
}

#[test]
fn queries_with_different_answers_have_different_keys() {
    let mut requests = vec![web(); 7];
    requests[1].metadata.checking_disabled = true;
    requests[2].metadata.recursion_desired = true;
    requests[3].edns = Some(Edns::new());
    requests[4].edns.insert(Edns::new()).set_dnssec_ok(true);
    // The numbers of these types differ like the cases of a letter.
    requests[5].queries[0].query_type = RecordType::HTTPS;
    requests[6].queries[0].query_type = RecordType::Unknown(97);

    assert_eq!(requests.iter().map(key).collect::<std::collections::BTreeSet<_>>().len(), 7);
}

#[test]
fn names_that_are_asked_once_neither_grow_the_cache_nor_displace_one_in_use() {
    let answer = response(&web(), NoError, 10, &[1]);
    let mut fixture = Fixture::with(answer.clone());

    for number in 0..48 {
        fixture.insert(&vec![number; MAX_BYTES / 16].into(), answer.clone());
        assert!(fixture.cache.bytes <= MAX_BYTES);
        assert!(fixture.get(&web(), 0).is_some());
    }
    assert_eq!([fixture.cache.entries.len(), fixture.cache.queue.len()], [16, 16]);
}

proptest! {
    #[test]
    fn a_damaged_query_has_the_same_key_only_if_it_asks_the_same(
        position in 0..29_usize, byte in any::<u8>(), length in 0..90_usize,
    ) {
        let mut packet = web().to_vec().unwrap();
        packet[position] = byte;
        packet.truncate(length);

        let mut found = Vec::new();
        if cache_key(&packet, &mut found).is_some() && *found == *key(&web()) {
            assert_eq!(Message::from_vec(&packet).unwrap().queries, web().queries);
        }
    }
}

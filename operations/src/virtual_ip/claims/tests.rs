use super::Verdict::{Foreign, Free, Unknown};
use super::*;

const ADDRESS: Ipv4Addr = Ipv4Addr::new(10, 0, 0, 100);
const MEMBER_ADDRESS: Ipv4Addr = Ipv4Addr::new(10, 0, 0, 2);
const REPORTED: Mac = Mac([2; 6]);
const UNREPORTED: Mac = Mac([4; 6]);
const OCCUPIED: Mac = Mac([6; 6]);

fn members() -> Members {
    Members {
        tag: Some(ClusterTag::of("ours")),
        macs: vec![REPORTED, OCCUPIED],
        addresses: [MEMBER_ADDRESS].into(),
        occupied: vec![OCCUPIED],
    }
}

/// The leader's verdicts in `rounds` rounds beside a silent host that answers probes for its `addresses`.
fn lead(claims: &mut Claims, rounds: usize, host: Mac, addresses: &[Ipv4Addr]) -> Vec<Verdict> {
    let mut replies = Vec::new();
    let round = || {
        claims.observe(&std::mem::take(&mut replies), &members(), 0);
        for (destination, target) in claims.probes(&members(), true) {
            if [host, Mac::BROADCAST].contains(&destination) && addresses.contains(&target) {
                replies.push(Packet { is_reply: true, ..Packet::request(host, target, Ipv4Addr::UNSPECIFIED) });
            }
        }
        claims.verdict()
    };
    std::iter::repeat_with(round).take(rounds).collect()
}

#[test]
fn the_owner_of_the_address_is_identified_before_it_is_taken() {
    let verdicts = |host, addresses: &[Ipv4Addr]| lead(&mut Claims::new(ADDRESS), 4, host, addresses);

    assert_eq!(verdicts(UNREPORTED, &[]), [Unknown, Unknown, Unknown, Free]);
    assert_eq!(verdicts(UNREPORTED, &[ADDRESS]), [Unknown, Unknown, Unknown, Foreign(UNREPORTED)]);
    assert_eq!(verdicts(UNREPORTED, &[ADDRESS, MEMBER_ADDRESS]), [Unknown, Unknown, Free, Free]);
    assert_eq!(verdicts(REPORTED, &[ADDRESS]), [Unknown, Free, Free, Free]);
    assert_eq!(verdicts(OCCUPIED, &[ADDRESS])[1..], [Foreign(OCCUPIED); 3]);
}

#[test]
fn a_silent_owner_has_the_address_for_as_long_as_it_answers() {
    let mut claims = Claims::new(ADDRESS);
    let phases = [&[][..], &[ADDRESS], &[]];

    let mut verdicts = phases.map(|addresses| lead(&mut claims, 100, UNREPORTED, addresses)).concat();
    verdicts.dedup();

    assert_eq!(verdicts, [Unknown, Free, Unknown, Foreign(UNREPORTED), Unknown, Free]);
}

#[test]
fn a_follower_may_succeed_a_member_at_once_but_not_a_copy_on_its_machine() {
    for (cluster, verdict) in [(Some("ours"), Free), (None, Free), (Some("restored"), Foreign(REPORTED))] {
        let untagged = Packet::request(REPORTED, ADDRESS, ADDRESS);
        let mut claims = Claims::new(ADDRESS);

        claims.observe(&[Packet { tag: cluster.map(ClusterTag::of), ..untagged }, untagged], &members(), 0);

        assert_eq!(claims.probes(&members(), false), []);
        assert_eq!(claims.verdict(), verdict);
    }
}

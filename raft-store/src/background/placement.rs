//! Leadership moves to the member nearest to a quorum: every write waits for the leader's round trip to one.

use std::time::Duration;

use quorate_env::clock::Instant;

use crate::cluster::group::Group;
use crate::cluster::leader::LeaderLink;
use crate::cluster::members::MEET_EVERY;
use crate::cluster::peer::proto;
use crate::status::{MemberId, Role};

/// Another member must be nearer by a quarter, and by so much at least: less is noise, or not worth a change of leaders …
const LEAST_GAIN: Duration = Duration::from_millis(10);
/// … and it must have been for so long.
const STEADY_FOR: Duration = Duration::from_secs(15);

/// The round trip within which `member` reaches most of the `voters` in all, of which those in `alive` answer.
fn quorum_round_trip(member: &proto::Member, alive: &[proto::Member], voters: usize) -> Option<Duration> {
    let others = member.round_trips.iter().filter(|trip| alive.iter().any(|other| other.id == trip.member));
    let mut trips: Vec<u64> = others.map(|trip| trip.micros).chain([0]).collect();
    trips.sort_unstable();
    trips.get(voters / 2).copied().map(Duration::from_micros)
}

/// The voter that is to lead instead of `own`, if any.
fn nearer(own: &proto::Member, alive: &[proto::Member], voters: usize) -> Option<MemberId> {
    let current = quorum_round_trip(own, alive, voters)?;
    let can_lead = |member: &&proto::Member| {
        !(member.witness || member.fenced || member.disk_full || member.avoided || member.unready)
    };
    let distances =
        alive.iter().filter(can_lead).filter_map(|member| Some((quorum_round_trip(member, alive, voters)?, member.id)));
    let (distance, id) = distances.min()?;
    (distance + LEAST_GAIN.max(current / 4) <= current).then_some(id)
}

pub(crate) async fn run(leader: LeaderLink, group: Group) {
    let clock = leader.clock().clone();
    let mut nearer_since: Option<Instant> = None;
    loop {
        clock.sleep(MEET_EVERY).await;
        let Some(to) = leader.is_self().then(|| choose(&group)).flatten() else {
            nearer_since = None;
            continue;
        };
        let now = clock.now();
        if now.saturating_duration_since(*nearer_since.get_or_insert(now)) >= STEADY_FOR {
            tracing::info!(to, "another member is nearer to a quorum and is asked to lead");
            leader.hand_over_to(to).await;
            nearer_since = None;
        }
    }
}

fn choose(group: &Group) -> Option<MemberId> {
    let voters = group.statuses().into_iter().filter(|member| member.role == Role::Voter);
    let voters: Vec<MemberId> = voters.map(|member| member.id).collect();
    let own = group.members.own();
    let mut alive = group.members.alive();
    alive.push(own.clone());
    alive.retain(|member| voters.contains(&member.id));
    nearer(&own, &alive, voters.len())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Members on a line, at these distances in milliseconds from its start.
    fn along(places: &[u64]) -> Vec<proto::Member> {
        let member = |(id, here): (u64, &u64)| {
            let others = (0..).zip(places).filter(|(other, _)| *other != id);
            let trips = others.map(|(member, there)| proto::RoundTrip { member, micros: here.abs_diff(*there) * 1000 });
            proto::Member { id, round_trips: trips.collect(), ..proto::Member::default() }
        };
        (0..).zip(places).map(member).collect()
    }

    #[test]
    fn only_a_fit_member_that_is_clearly_nearer_takes_over() {
        let mut members = along(&[0, 80, 82]);
        assert_eq!(nearer(&members[0], &members, 3), Some(1));
        assert_eq!(nearer(&members[2], &members, 3), None);
        assert_eq!(nearer(&members[0], &members[..2], 3), None, "its neighbour is dead");
        members[1].witness = true;
        assert_eq!(nearer(&members[0], &members, 3), Some(2));
        members[2].round_trips.clear();
        assert_eq!(nearer(&members[0], &members, 3), None, "a member that has just started reports no round trips");
        let rack = along(&[0, 5, 6]);
        assert_eq!(nearer(&rack[0], &rack, 3), None);
        let five = along(&[0, 1, 50, 60, 70]);
        assert_eq!(nearer(&five[0], &five, 5), Some(3));
    }
}

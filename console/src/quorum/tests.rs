use quorate_env::Clock;
use serde_json::{Value, json};

use super::*;

const NAMES: [&str; 3] = ["a", "b", "c"];

/// The answer of `member` in a healthy cluster led by `a`, with `changes` on top.
fn status(member: &str, changes: Value) -> Outcome {
    let dead = changes["dead"].as_array().cloned().unwrap_or_default();
    let peer =
        |name: &str| json!({"name": name, "apiAddress": name, "role": "voter", "alive": !dead.contains(&json!(name))});
    let mut answer = json!({"member": member, "leader": "a", "term": 1, "appliedIndex": 10, "ready": true, "members": NAMES.map(peer)});
    answer.as_object_mut().unwrap().extend(changes.as_object().unwrap().clone());
    Outcome::Status(serde_json::from_value(answer).unwrap())
}

fn refused(is_ready: bool) -> Outcome {
    Outcome::Refused { code: 403, message: "forbidden".to_owned(), is_ready }
}

fn healthy() -> (Quorum, Instant) {
    let (mut quorum, now) = (Quorum::new("a", true), Clock::real().now());
    for name in NAMES {
        quorum.record(name, status(name, json!({})), now, now);
        quorum.step(now);
    }
    (quorum, now)
}

fn states(step: &Step) -> Vec<&'static str> {
    step.view.members.iter().map(|member| member.state).collect()
}

#[test]
fn a_killed_leader_shows_before_its_peers_declare_it_dead() {
    let (mut quorum, now) = healthy();
    assert_eq!(states(&quorum.step(now)), ["leader", "follower", "follower"]);
    quorum.record("a", Outcome::Failed("connection refused".to_owned()), now, now);
    quorum.record("b", status("b", json!({"leader": "b", "term": 2, "appliedIndex": 14})), now, now);
    let step = quorum.step(now);
    assert_eq!(states(&step), ["unreachable", "leader", "follower"]);
    assert_eq!((step.chosen.as_str(), step.view.term, step.view.members[2].lag), ("c", 2, Some(4)));

    // No needless move back.
    quorum.record("a", status("a", json!({"leader": "b", "term": 2})), now, now);
    assert_eq!(quorum.step(now).chosen, "c");
}

#[test]
fn a_silent_member_is_left_but_a_distant_one_is_not() {
    for (took, chosen) in [(Duration::ZERO, "b"), (Duration::from_millis(600), "a")] {
        let (mut quorum, began) = healthy();
        quorum.record("a", status("a", json!({})), began, began + took);
        let later = began + took + SILENCE;
        quorum.record("b", status("b", json!({})), later, later);
        assert_eq!(quorum.step(later).chosen, chosen);
    }
}

#[test]
fn a_member_that_is_cut_off_is_left_and_not_trusted() {
    let (mut quorum, now) = healthy();
    quorum.record("a", status("a", json!({"ready": false, "dead": ["b", "c"]})), now, now);
    quorum.record("c", status("c", json!({"leader": "c", "term": 2, "dead": ["a"]})), now, now);
    let step = quorum.step(now);
    assert_eq!((states(&step), step.chosen.as_str()), (vec!["not ready", "follower", "leader"], "c"));
}

#[test]
fn a_lost_quorum_and_a_lost_cluster_differ() {
    let (mut quorum, began) = healthy();
    let now = began + SILENCE;
    quorum.record("b", status("b", json!({"ready": false, "leader": null, "dead": ["a", "c"]})), now, now);
    let view = quorum.step(now).view;
    assert_eq!((view.via.as_str(), view.has_quorum, view.lost), ("b", false, None));
    quorum.record("b", Outcome::Failed("connection refused".to_owned()), now, now);
    assert_eq!(quorum.step(now).view.lost.as_deref(), Some("connection refused"));
}

#[test]
fn members_that_were_never_reached_are_shown_as_their_peers_see_them() {
    for (discovers, addresses) in [(true, vec!["a", "b", "balancer", "c"]), (false, vec!["balancer"])] {
        let (mut quorum, now) = (Quorum::new("balancer", discovers), Clock::real().now());
        quorum.record("balancer", status("b", json!({"dead": ["c"]})), now, now);
        let step = quorum.step(now);
        assert_eq!(states(&step), ["leader", "follower", "dead"]);
        assert_eq!(step.addresses, addresses);
    }
}

#[test]
fn a_server_that_refuses_the_route_is_not_lost_between_its_rare_polls() {
    let (mut quorum, now) = (Quorum::new("a", true), Clock::real().now());
    quorum.record("a", refused(true), now, now);
    let view = quorum.step(now + REFUSED_PAUSE).view;
    assert_eq!((view.lost, view.refusal), (None, Some((403, "forbidden".to_owned()))));
}

#[test]
fn the_objects_of_an_unready_member_are_outdated_for_every_user() {
    let outcomes: [fn(bool) -> Outcome; 2] = [refused, |is_ready| status("a", json!({ "ready": is_ready }))];
    for outcome in outcomes {
        let mut quorum = Quorum::new("a", false);
        let began = Clock::real().now();
        for (second, is_ready, outdated) in [(0, true, None), (1, false, None), (9, false, Some(8)), (10, true, None)] {
            let now = began + Duration::from_secs(second);
            quorum.record("a", outcome(is_ready), now, now);
            assert_eq!(quorum.step(now).view.outdated, outdated);
        }
    }
}

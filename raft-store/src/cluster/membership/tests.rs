use std::time::Duration;

use quorate_env::Clock;

use super::*;
use crate::cluster::membership::zones::zone_warning;

const RULES: Rules = Rules { max_learners: 1, replace_dead_after: None };
const LAST: u64 = 50_000;

/// A member that runs and has the whole log.
fn seen(id: MemberId, role: Role) -> Seen {
    let status = MemberStatus {
        id,
        name: format!("m{id}"),
        peer_address: format!("m{id}:2380"),
        zone: format!("z{id}"),
        alive: true,
        joined: true,
        role,
        ..MemberStatus::default()
    };
    Seen { status, matched: Some(LAST), heard: None, defers_vote: false }
}

fn group(members: Vec<Seen>) -> View {
    View {
        own: 1,
        own_address: "m1:2380".to_owned(),
        members: members.into_iter().map(|seen| (seen.status.id, seen)).collect(),
        joint: false,
        gone: Vec::new(),
        last_index: LAST,
        term: 3,
        configured_at: None,
    }
}

fn three() -> View {
    group((1..=3).map(|id| seen(id, Role::Voter)).collect())
}

fn dead(view: &mut View, id: MemberId) {
    view.members.get_mut(&id).unwrap().status.alive = false;
}

fn add(id: MemberId, address: &str, learner: bool) -> Change {
    Change::Add(AddMember { id, name: String::new(), address: address.to_owned(), learner })
}

fn remove(id: MemberId) -> Change {
    Change::Remove(RemoveMember { id, force: false })
}

#[test]
fn a_new_member_learns_first() {
    let step = three().judge(&add(4, "m4:2380", false), RULES).unwrap();
    let learn = Configure::Learn { id: 4, name: String::new(), address: "m4:2380".to_owned() };
    assert_eq!(step.configure, Some(learn));
    let record = Event::Added(MemberAdded { name: String::new(), learner: false });
    assert_eq!((step.before, step.after), (Some(event(4, record)), None));

    let mut view = three();
    view.members.insert(4, Seen { matched: Some(LAST - 5000), ..seen(4, Role::Joining) });
    let now = Clock::real().now();
    assert_eq!(view.plan(RULES, now, now), None, "it is far behind");
    view.members.insert(4, seen(4, Role::Joining));
    assert_eq!(view.plan(RULES, now, now).unwrap().configure, Some(Configure::Vote { id: 4 }));
    view.members.insert(4, seen(4, Role::Learner));
    assert_eq!(view.plan(RULES, now, now), None, "nobody promoted it");
}

#[test]
fn refusals_name_what_is_in_the_way() {
    let mut view = three();
    view.members.insert(4, Seen { matched: None, ..seen(4, Role::Learner) });
    let named = Change::Add(AddMember { id: 5, name: "m2".into(), address: "m5:2380".into(), learner: false });
    let moved = |id, address: &str| Change::Update(UpdateMember { id, address: address.to_owned() });
    for (change, error) in [
        (add(5, "m2:2380", false), MemberError::AddressTaken),
        (named, MemberError::NameTaken),
        (add(5, "m5:2380", true), MemberError::TooManyLearners),
        (Change::Promote(9), MemberError::NotFound),
        (Change::Promote(2), MemberError::NotLearner),
        (Change::Promote(4), MemberError::NotCaughtUp),
        (moved(9, "m9:1"), MemberError::NotFound),
        (moved(2, "m3:2380"), MemberError::AddressTaken),
        (remove(9), MemberError::NotFound),
        (Change::Replace(ReplaceMember { id: 2, by: 3 }), MemberError::NotLearner),
        (Change::Replace(ReplaceMember { id: 2, by: 4 }), MemberError::NotCaughtUp),
    ] {
        assert_eq!(view.judge(&change, RULES), Err(error), "{change:?}");
    }
    let mut alone = group(vec![seen(1, Role::Voter)]);
    assert_eq!(alone.judge(&remove(1), RULES), Err(MemberError::LastMember));
    alone.members.get_mut(&1).unwrap().status.peer_address.clear();
    assert_eq!(alone.judge(&add(2, "m2:2380", false), RULES), Err(MemberError::NoAddress));
    let now = Clock::real().now();
    let moved = Configure::Move { id: 1, name: "m1".into(), address: "m1:2380".into() };
    assert_eq!(alone.plan(RULES, now, now).unwrap().configure, Some(moved));
}

#[test]
fn no_removal_loses_the_quorum_unless_it_is_forced() {
    let mut view = three();
    assert!(view.judge(&remove(3), RULES).is_ok());
    dead(&mut view, 3);
    assert!(view.judge(&remove(3), RULES).is_ok(), "the dead one may go");
    assert_eq!(view.judge(&remove(2), RULES), Err(MemberError::QuorumAtRisk));
    let forced = view.judge(&Change::Remove(RemoveMember { id: 2, force: true }), RULES).unwrap();
    assert_eq!(forced.configure, Some(Configure::Remove { id: 2, votes: true }));
    assert_eq!(forced.after, Some(event(2, Event::Removed(MemberRemoved {}))));
    for id in [2, 3] {
        view.members.get_mut(&id).unwrap().status.witness = true;
    }
    assert_eq!(view.judge(&remove(1), RULES), Err(MemberError::LastMember), "witnesses serve nobody");
}

#[test]
fn what_an_earlier_leader_did_or_began_is_known() {
    let mut view = three();
    view.members.insert(4, seen(4, Role::Learner));
    assert!(view.has(&add(4, "m4:2380", true)) && view.has(&Change::Promote(3)) && view.has(&remove(9)));
    assert!(!view.has(&Change::Promote(4)) && !view.has(&remove(3)) && !view.has(&add(5, "m5:2380", true)));
    let now = Clock::real().now();
    (view.joint, view.gone) = (true, vec![7]);
    assert_eq!(view.plan(RULES, now, now).unwrap().configure, Some(Configure::Settle));
    view.joint = false;
    let tombstone = Step { after: Some(event(7, Event::Removed(MemberRemoved {}))), ..Step::default() };
    assert_eq!(view.plan(RULES, now, now), Some(tombstone));
}

#[test]
fn a_dead_member_gives_its_place_to_a_learner_of_its_zone() {
    const PATIENCE: Duration = Duration::from_mins(5);
    let rules = Rules { replace_dead_after: Some(PATIENCE), ..RULES };
    let began = Clock::real().now();
    let mut view = three();
    let in_zone = |id, zone: &str| {
        let mut standby = seen(id, Role::Learner);
        zone.clone_into(&mut standby.status.zone);
        standby
    };
    view.members.extend([(4, in_zone(4, "z9")), (5, in_zone(5, "z3"))]);
    dead(&mut view, 3);
    let plan = |view: &View, since, now| view.plan(rules, since, now).map(|step| step.configure.unwrap());
    let swap = |by| Some(Configure::Replace { id: 3, by });
    assert_eq!(plan(&view, began, began + PATIENCE), swap(5));
    assert_eq!(plan(&view, began, began + PATIENCE / 2), None, "it may come back");
    view.members.get_mut(&3).unwrap().heard = Some(began + PATIENCE / 2);
    assert_eq!(plan(&view, began, began + PATIENCE), None, "it was heard of since");
    assert_eq!(plan(&view, began + PATIENCE, began + PATIENCE * 3 / 2), None, "who leads now may have been cut off");
    assert_eq!(plan(&view, began, began + PATIENCE * 2), swap(5));
    dead(&mut view, 5);
    assert_eq!(plan(&view, began, began + PATIENCE * 2), swap(4));
    view.members.get_mut(&4).unwrap().status.witness = true;
    assert_eq!(plan(&view, began, began + PATIENCE * 2), None, "a witness serves nobody");
    assert_eq!(view.plan(RULES, began, began + PATIENCE * 2), None, "nobody asked for it");
}

#[test]
fn a_zone_that_must_not_be_lost_is_named() {
    let standing = |zones: &[&str]| {
        let members = (1..)
            .zip(zones)
            .map(|(id, zone)| MemberStatus { zone: (*zone).to_owned(), ..seen(id, Role::Voter).status });
        zone_warning(&members.collect::<Vec<_>>())
    };
    for fine in [&["x", "y", "z"][..], &["x"], &["", "", ""], &["local"; 3], &["x", "x", "y", "y", "z"]] {
        assert_eq!(standing(fine), None);
    }
    assert_eq!(
        standing(&["x", "x", "y"]).unwrap(),
        "zone x has 2 of 3 voting members (m1, m2): its loss would stop the cluster; \
         replace one of them by a witness in a third zone (`--witness`)"
    );
    assert!(standing(&["x", "x", "y", "y"]).unwrap().starts_with("zone x has 2 of 4"), "half of them is not enough");
    // Whoever follows the advice is told no more.
    for (next, before, after) in [
        ("; add a witness in a third zone (`--witness`)", &["x", "y"][..], &["x", "y", "z"][..]),
        ("; add a witness in a third zone (`--witness`)", &["x", "x", "y", "y"], &["x", "x", "y", "y", "z"]),
        ("; replace one of them by a witness in a third zone (`--witness`)", &["x", "x", "y"], &["z", "x", "y"]),
        (
            "; replace one of them by a witness in a third zone (`--witness`)",
            &["y", "x", "y", "x", "x"],
            &["y", "x", "y", "x", "z"],
        ),
        ("; spread them over three zones", &["x", "x", "x"], &["x", "y", "z"]),
        ("; spread them over three zones", &["x", "x", "x", "x", "y"], &["x", "x", "z", "z", "y"]),
    ] {
        assert!(standing(before).unwrap().ends_with(next), "{before:?}");
        assert_eq!(standing(after), None);
    }
}

#[test]
fn who_was_heard_of_before_the_question_may_be_dead_by_now() {
    let clock = Clock::real();
    let (before, asked) = (clock.now(), clock.now() + Duration::from_secs(1));
    let mut view = three();
    let mut heard = |id: MemberId, at| {
        view.members.get_mut(&id).unwrap().heard = Some(at);
        view.has_heard_of_others(2, asked)
    };
    assert!(!heard(3, before));
    assert!(!heard(2, asked + Duration::from_secs(1)), "the one that is removed does not count");
    assert!(heard(3, asked + Duration::from_secs(1)));
}

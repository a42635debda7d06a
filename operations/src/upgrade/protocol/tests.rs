//! The literals are the bytes of release 0.2.0. A change to one breaks upgrades from that release.

use super::*;

const ORDER: &str = r#"{"sha256":"ab","attempt":"x1","limitSeconds":300,"featureLevel":4,"onlyChecks":true}"#;
const STATE: &str = concat!(
    r#"{"isAllowed":true,"sha256":"ab","failure":{"attempt":"x0","message":"it crashed"},"#,
    r#""keepsPods":true,"checked":"x1","ownNode":"n1","isHeld":true}"#,
);

fn order() -> Order {
    Order { sha256: "ab".into(), attempt: "x1".into(), limit_seconds: 300, feature_level: 4, only_checks: true }
}

fn state() -> State {
    State {
        is_allowed: true,
        sha256: Some("ab".into()),
        failure: Some(Failure { attempt: "x0".into(), message: "it crashed".into() }),
        keeps_pods: true,
        checked: Some("x1".into()),
        own_node: Some("n1".into()),
        is_held: true,
    }
}

fn position() -> Position {
    Position { sha256: "ab".into(), offset: 7 }
}

#[test]
fn requests_have_the_released_bytes() {
    for (action, query, body) in [
        (Action::State, "action=state", ""),
        (Action::Upload { position: position(), piece: "ELF".into() }, "action=upload&sha256=ab&offset=7", "ELF"),
        (Action::Forget, "action=forget", ""),
        (Action::Apply(order()), "action=apply", ORDER),
        (Action::Permit { node: "n-1.a&b".into(), sha256: "ab".into() }, "action=permit&node=n-1.a%26b&sha256=ab", ""),
        (Action::Hold, "action=hold", ""),
        (Action::Release, "action=release", ""),
    ] {
        let request = action.encode().unwrap();
        assert_eq!(format!("{} {}", request.method(), request.uri()), format!("POST /quorate/v1/upgrade?{query}"));
        assert_eq!(request.body(), body);
        assert_eq!(Action::decode(&Query::parse(query), body.into()).unwrap(), action);
    }

    assert_eq!(position().uri(), "/quorate/v1/upgrade?sha256=ab&offset=7");
}

#[test]
fn replies_have_the_released_bytes() {
    assert_eq!(Reply::State(state()).encode().unwrap(), STATE.as_bytes());
    assert_eq!(Reply::decode_state(STATE.as_bytes()).unwrap(), state());

    assert_eq!(Reply::Length(PIECE_BYTES).encode().unwrap(), b"2097152");
    assert_eq!(Reply::decode_length(b"2097152").unwrap(), PIECE_BYTES);
}

#[test]
fn annotations_have_the_released_keys_and_values() {
    let on_node = BTreeMap::from([
        ("upgrade.quorate.io/state", STATE),
        ("upgrade.quorate.io/order", ORDER),
        ("upgrade.quorate.io/cordoned", "true"),
        ("upgrade.quorate.io/workloads", r#"{"shop/ReplicaSet/web":2}"#),
    ]);
    let workloads = Some([("shop/ReplicaSet/web".to_owned(), 2)].into());

    let expected = Annotations { state: state(), order: Some(order()), is_cordoned: true, workloads };
    assert_eq!(Annotations::decode(|key| on_node.get(key).copied()), expected);
}

#[test]
fn an_undecodable_annotation_counts_as_absent() {
    assert_eq!(Annotations::decode(|key| (key != CORDONED_ANNOTATION).then_some("{")), Annotations::default());
}

#[test]
fn other_releases_may_send_more_fields_or_a_shorter_state() {
    let with_more = |json: &str| json.replace('{', r#"{"later":[1],"#);
    let action = Action::decode(&Query::parse("later=1&action=apply"), with_more(ORDER).into());

    assert_eq!(action.unwrap(), Action::Apply(order()));
    assert_eq!(Reply::decode_state(with_more(STATE).as_bytes()).unwrap(), state());
    assert_eq!(Reply::decode_state(b"{}").unwrap(), State::default());
}

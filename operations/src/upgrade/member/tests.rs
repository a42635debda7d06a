//! A member's answers and refusals are those of release 0.2.0.

use quorate_env::{Env, Scope};
use quorate_raft_store::Config;
use tempfile::TempDir;

use super::*;
use crate::upgrade::machine::{Process, Role};
use crate::upgrade::trial::Trial;

/// A candidate reports no digest, so its state does not depend on the test program.
#[derive(Debug)]
struct Candidate;

impl Process for Candidate {
    fn restart_for(&self, trial: Trial) {
        panic!("a candidate must not begin {trial:?}");
    }

    fn is_on_trial(&self) -> bool {
        true
    }

    fn report_healthy(&self) {
        panic!("a request must not end a trial");
    }
}

struct Fixture {
    member: Member,
    home: TempDir,
}

impl Fixture {
    async fn new(is_allowed: bool) -> Self {
        let env = Env::real();
        let home = tempfile::tempdir().unwrap();
        let installed = home.path().join("quorate");
        let machine = Machine::new(home.path(), Role::Member, installed, is_allowed, Box::new(Candidate)).unwrap();

        let store = Store::open(Config::in_memory("a"), env.clone(), Scope::root("test")).await.unwrap();
        let own_node = Some(OwnNode { name: "a".to_owned(), keeps_pods: true });
        Self { member: Member { machine, own_node, store, clock: env.clock }, home }
    }

    /// The body of the answer, or the code and the message of the refusal. `SUM` stands for a digest.
    async fn ask(&self, node: Option<&str>, query: &str, body: &'static str) -> String {
        let query = Query::parse(&query.replace("SUM", &digest()));
        match self.member.answer(node, &query, body.into()).await.map_err(refusal) {
            Ok(body) => String::from_utf8(body).unwrap(),
            Err(status) => format!("{} {}", status.code, status.message),
        }
    }

    async fn stored(&self, key: &'static str) -> Bytes {
        self.member.store.get(key, Consistency::Linearizable).await.unwrap().0.unwrap().value
    }
}

fn digest() -> String {
    "ab".repeat(32)
}

#[tokio::test]
async fn the_state_shows_a_hold_until_its_release() {
    let fixture = Fixture::new(true).await;
    let held = r#"{"isAllowed":true,"sha256":null,"failure":null,"keepsPods":true,"checked":null,"ownNode":"a","isHeld":true}"#;

    assert_eq!(fixture.ask(None, "action=hold", "").await, "");
    assert_eq!(fixture.stored(LEVEL_HOLD_KEY).await, "held");
    assert_eq!(fixture.ask(None, "action=state", "").await, held);

    assert_eq!(fixture.ask(None, "action=release", "").await, "");
    assert_eq!(fixture.ask(None, "action=state", "").await, held.replace("true}", "false}"));
    fixture.member.store.close().await;
}

#[tokio::test]
async fn an_upload_resumes_and_only_a_permitted_node_downloads_it() {
    let fixture = Fixture::new(true).await;
    let not_permitted = "409 no administrator has permitted this node that binary";

    for (node, query, body, expected) in [
        (None, "action=upload&sha256=SUM&offset=0", "abc", "3"),
        (None, "action=upload&sha256=SUM&offset=0", "", "3"),
        (None, "action=upload&sha256=SUM&offset=9", "xyz", "3"),
        (None, "action=upload&sha256=SUM&offset=3", "de", "5"),
        (Some("n1"), "sha256=SUM&offset=x", "", not_permitted),
        (None, "action=permit&node=n1&sha256=SUM", "", ""),
        (Some("n1"), "sha256=SUM&offset=1", "", "bcde"),
        (Some("n1"), "sha256=SUM&offset=5", "", ""),
        (Some("n1"), "sha256=SUM&offset=x", "", "409 offset: invalid digit found in string"),
        (Some("n1"), "sha256=other&offset=0", "", not_permitted),
        (Some("n1"), "action=forget", "", not_permitted),
        (Some("n2"), "sha256=SUM&offset=0", "", not_permitted),
    ] {
        assert_eq!(fixture.ask(node, query, body).await, expected, "{node:?} {query}");
    }
    assert_eq!(fixture.stored("local/-/upgrade-permit/n1").await, digest());
    assert_eq!(std::fs::read(fixture.home.path().join("upgrade-member").join(digest())).unwrap(), b"abcde");

    let missing = "409 this member does not have that binary: No such file or directory (os error 2)";
    assert_eq!(fixture.ask(None, "action=forget", "").await, "");
    assert_eq!(fixture.ask(Some("n1"), "sha256=SUM&offset=0", "").await, missing);
    fixture.member.store.close().await;
}

#[tokio::test]
async fn a_bad_request_is_a_conflict_and_a_closed_store_is_unavailable() {
    let fixture = Fixture::new(false).await;
    let order = r#"{"sha256":"ab","attempt":"x1","limitSeconds":300,"featureLevel":4,"onlyChecks":false}"#;

    for (query, body, expected) in [
        ("", "", r#"409 unknown action ""; use the `quorate upgrade` of this member's version"#),
        ("action=later", "", r#"409 unknown action "later"; use the `quorate upgrade` of this member's version"#),
        ("action=upload&sha256=ab", "", "409 offset: cannot parse integer from empty string"),
        ("action=upload&sha256=ab&offset=0", "", r#"409 "ab" is not a SHA-256 digest"#),
        ("action=upload&sha256=SUM&offset=2147483648", "", "409 a binary has at most 2147483648 bytes"),
        ("action=apply", "{}", "409 missing field `sha256` at line 1 column 2"),
        ("action=apply", order, "409 it was not started with --allow-upgrades"),
    ] {
        assert_eq!(fixture.ask(None, query, body).await, expected, "{query}");
    }

    fixture.member.store.clone().close().await;
    let answer = fixture.ask(None, "action=hold", "").await;
    assert!(answer.starts_with("503 "), "{answer}");
}

//! Credentials that are revoked or expire: on open streams, and as a member's token.

use std::time::Duration;

use http::{Method, Request, Response};
use http_body_util::BodyExt;
use quorate_api::quorate::routes::{JOIN_PATH, MEMBERS_PATH, STATUS_PATH};
use quorate_apiserver::bootstrap::token::Token;
use quorate_apiserver_outbound::body::{Body, no_body};
use quorate_apiserver_pki::identity::Identity;
use quorate_apiserver_registry::settings::Settings;
use serde_json::{Value, json};

use crate::identity::{Rooted, rooted_in};
use crate::world::World;

const BINDINGS: &str = "/apis/rbac.authorization.k8s.io/v1/clusterrolebindings";
const SECRETS: &str = "/api/v1/namespaces/kube-system/secrets";
const WATCH: &str = "/api/v1/services?watch=1";
const FEED: &str = "/apis/network.quorate.io/v1/networkfeed?watch=true";
const ACCOUNT: &str = "system:serviceaccount:a:default";
/// The period of the checks, and that of the cache of tokens.
const ENDS_WITHIN: Duration = Duration::from_secs(12);
/// The invitation was accepted: only a server inside a member's process can go on from there.
const ACCEPTED: u16 = 503;

/// Returns the path of the binding.
pub(crate) async fn grant_all(world: &World, user: &str) -> String {
    let binding = json!({
        "metadata": {"name": user}, "subjects": [{"kind": "User", "name": user}],
        "roleRef": {"apiGroup": "rbac.authorization.k8s.io", "kind": "ClusterRole", "name": "cluster-admin"},
    });
    world.post(BINDINGS, &binding).await.expect(201);
    format!("{BINDINGS}/{user}")
}

/// A watch with a token of [`ACCOUNT`] that lasts 10 minutes.
async fn watch(cluster: &Rooted, as_user: &str) -> Response<Body> {
    let token = cluster.token("default", &json!({"expirationSeconds": 600})).await.field("/status/token");
    let request = Request::get(WATCH).header("authorization", format!("Bearer {}", token.as_str().unwrap()));
    cluster.world.server.handle(request.header("impersonate-user", as_user).body(no_body()).unwrap()).await
}

async fn ends(cluster: &Rooted, stream: &mut Response<Body>) -> bool {
    assert_eq!(stream.status(), 200);
    cluster.env.clock.timeout(ENDS_WITHIN, stream.body_mut().collect()).await.map(Result::unwrap).is_ok()
}

#[tokio::test(start_paused = true)]
async fn a_watch_ends_with_its_account_or_with_a_binding_that_it_needs() {
    for (as_user, deleted) in [
        ("", "/api/v1/namespaces/a/serviceaccounts/default".to_owned()),
        ("", format!("{BINDINGS}/{ACCOUNT}")),
        ("ann", format!("{BINDINGS}/{ACCOUNT}")),
        ("ann", format!("{BINDINGS}/ann")),
    ] {
        let cluster = rooted_in(Settings::default()).await;
        grant_all(&cluster.world, ACCOUNT).await;
        grant_all(&cluster.world, "ann").await;
        let mut stream = watch(&cluster, as_user).await;
        assert!(!ends(&cluster, &mut stream).await);

        cluster.world.delete(&deleted, &Value::Null).await.expect(200);
        assert!(ends(&cluster, &mut stream).await, "as {as_user:?}, without {deleted}");
    }
}

#[tokio::test(start_paused = true)]
async fn streams_end_when_their_token_or_certificate_expires() {
    let cluster = rooted_in(Settings::default()).await;
    grant_all(&cluster.world, ACCOUNT).await;
    let admin = json!(cluster.pki.admin().unwrap().certificate);
    let node = json!(cluster.pki.node_client("n1").unwrap().certificate);
    let set_minutes_after_expiry = |minutes: i64| cluster.env.clock.set_offset((365 * 24 * 60 + minutes) * 60_000);

    set_minutes_after_expiry(-20);
    let mut streams = vec![watch(&cluster, "").await];
    for (certificate, path) in [(&admin, WATCH), (&node, WATCH), (&node, FEED)] {
        streams.push(cluster.open_presenting(certificate, "10.0.0.1", path, &Value::Null).await);
    }
    for stream in &mut streams {
        assert!(!ends(&cluster, stream).await);
    }

    set_minutes_after_expiry(1);
    for stream in &mut streams {
        assert!(ends(&cluster, stream).await);
    }
}

struct JoinToken {
    bearer: String,
    secret: Value,
    uid: String,
}

impl JoinToken {
    async fn create(cluster: &Rooted, hours: u64) -> Self {
        let token = Token::generate(&cluster.env);
        let secret = token.object(&cluster.env, Duration::from_hours(hours));
        let uid = cluster.world.post(SECRETS, &secret).await.expect(201).field("/metadata/uid");
        let bearer = token.with_ca_hash("").trim_end_matches('.').to_owned();
        Self { bearer, secret, uid: uid.as_str().unwrap().to_owned() }
    }

    async fn join(&self, cluster: &Rooted) -> u16 {
        cluster.bearing(&self.bearer, Method::POST, JOIN_PATH, &member_request()).await.code
    }

    async fn delete(&self, cluster: &Rooted) {
        let name = self.secret["metadata"]["name"].as_str().unwrap();
        cluster.world.delete(&format!("{SECRETS}/{name}"), &Value::Null).await.expect(200);
    }
}

fn member_request() -> Value {
    json!({"member": "b", "peerAddress": "127.0.0.1:1", "invitation": "secret"})
}

async fn invite(cluster: &Rooted, query: &str) {
    let invite = json!({"action": "invite", "digest": quorate_apiserver_pki::digest(b"secret")});
    cluster.world.post(&format!("{MEMBERS_PATH}{query}"), &invite).await.expect(200);
}

#[tokio::test(start_paused = true)]
async fn an_invitation_works_only_with_its_own_token_while_that_exists() {
    let cluster = rooted_in(Settings::default()).await;
    let own = JoinToken::create(&cluster, 1).await;
    invite(&cluster, &format!("?tokenUid={}", own.uid)).await;

    assert_eq!(JoinToken::create(&cluster, 1).await.join(&cluster).await, 403);
    cluster.by(Identity::node("n1"), Method::POST, JOIN_PATH, &member_request()).await.expect(403);
    assert_eq!([own.join(&cluster).await, own.join(&cluster).await], [ACCEPTED; 2]);

    own.delete(&cluster).await;
    assert_eq!(own.join(&cluster).await, 403, "although the token is still cached");
    cluster.world.post(SECRETS, &own.secret).await.expect(201);
    assert_eq!(own.join(&cluster).await, 403, "although its Secret was created again");
}

#[tokio::test(start_paused = true)]
async fn a_failed_join_does_not_prolong_an_invitation() {
    let cluster = rooted_in(Settings::default()).await;
    let own = JoinToken::create(&cluster, 24).await;
    invite(&cluster, &format!("?tokenUid={}", own.uid)).await;

    for (minutes, code) in [(50, ACCEPTED), (61, 403)] {
        cluster.env.clock.set_offset(minutes * 60_000);
        assert_eq!(own.join(&cluster).await, code);
    }
}

#[tokio::test(start_paused = true)]
async fn an_invitation_that_names_no_token_admits_nobody() {
    let cluster = rooted_in(Settings::default()).await;
    invite(&cluster, "").await;

    assert_eq!(JoinToken::create(&cluster, 1).await.join(&cluster).await, 403);
}

#[tokio::test(start_paused = true)]
async fn a_node_reads_the_members_but_not_their_backups() {
    let cluster = rooted_in(Settings::default()).await;
    let status = cluster.by(Identity::node("n1"), Method::GET, STATUS_PATH, &Value::Null).await.expect(200);

    assert_eq!([status.field("/members/0/name"), status.field("/backups")], [json!("m1"), Value::Null]);
    assert_eq!(cluster.world.get(STATUS_PATH).await.field("/backups"), json!([]));
}

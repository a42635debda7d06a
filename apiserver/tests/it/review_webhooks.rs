//! Authorization and image policy webhooks that fail, or have more calls than they may take.

use std::path::Path;
use std::time::Duration;

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use http::{Method, Request, Response};
use http_body_util::BodyExt;
use quorate_apiserver_admission::Plugins;
use quorate_apiserver_auth::access::Document;
use quorate_apiserver_outbound::body::{Body, no_body};
use quorate_apiserver_pki::identity::Identity;
use serde_json::{Value, json};

use crate::remote::{Remote, json_response};
use crate::revocation::grant_all;
use crate::world::{World, configured};

/// The calls that one tenant may have in flight.
const SHARE: usize = 128;

/// A cluster that asks the webhook about the users `ann` and `bob`, and RBAC if it has no opinion or fails.
async fn authorized_by(remote: &Remote, dir: &Path) -> World {
    let webhook = json!({
        "timeout": "30s", "subjectAccessReviewVersion": "v1", "failurePolicy": "NoOpinion",
        "cacheAuthorizedRequests": false, "cacheUnauthorizedRequests": false,
        "matchConditionSubjectAccessReviewVersion": "v1", "matchConditions": [{"expression": "request.user in ['ann', 'bob']"}],
        "connectionInfo": {"type": "KubeConfigFile", "kubeConfigFile": remote.kubeconfig(dir, "/")},
    });
    let authorization = json!({
        "apiVersion": "apiserver.config.k8s.io/v1", "kind": "AuthorizationConfiguration",
        "authorizers": [{"type": "Webhook", "name": "policy", "webhook": webhook}, {"type": "RBAC", "name": "rbac"}],
    });

    World::bootstrapped(configured(|config| {
        config.access.authorization = Some(Document::Given(authorization.to_string()));
        config.access.token_file = Some(dir.join("tokens"));
        std::fs::write(dir.join("tokens"), "ann,ann,1\nbob,bob,2\n").unwrap();
    }))
    .await
}

async fn watch(world: &World, token: &str) -> Response<Body> {
    let request = Request::get("/api/v1/services?watch=1").header("authorization", format!("Bearer {token}"));
    let response = world.server.handle(request.body(no_body()).unwrap()).await;
    assert_eq!(response.status(), 200);
    response
}

#[tokio::test]
async fn in_an_outage_of_the_webhook_only_a_stream_that_loses_its_binding_ends() {
    let remote = Remote::json(|asked| json!({"status": {"allowed": asked.json()["spec"]["user"] == "bob"}})).await;
    let dir = tempfile::tempdir().unwrap();
    let world = authorized_by(&remote, dir.path()).await;
    let binding = grant_all(&world, "ann").await;
    let (mut by_binding, mut by_webhook) = (watch(&world, "ann").await, watch(&world, "bob").await);
    let ends = async |stream: &mut Response<Body>| {
        world.server.env().clock.timeout(Duration::from_mins(2), stream.body_mut().collect()).await.is_ok()
    };

    drop(remote);
    tokio::time::pause();
    assert!(!ends(&mut by_binding).await);

    world.delete(&binding, &Value::Null).await.expect(200);
    assert_eq!([ends(&mut by_binding).await, ends(&mut by_webhook).await], [true, false]);
}

async fn silent() -> Remote {
    Remote::start(|_asked| async {
        std::future::pending::<()>().await;
        json_response(&Value::Null)
    })
    .await
}

/// Sends one request more than the share, and returns the codes of the first and the last that end.
async fn beyond_the_share(world: &World, remote: &Remote, request: impl AsyncFn() -> u16) -> (u16, u16) {
    let requests: FuturesUnordered<_> = (0..=SHARE).map(|_| request()).collect();
    let skip_the_wait = async {
        world.await_field("/version", "", |_| remote.asked().len() >= SHARE).await;
        tokio::time::pause();
    };

    let (codes, ()) = tokio::join!(requests.collect::<Vec<u16>>(), skip_the_wait);
    (codes[0], codes[SHARE])
}

#[tokio::test]
async fn a_request_that_only_waited_for_its_turn_does_not_skip_the_authorizer() {
    let (remote, dir) = (silent().await, tempfile::tempdir().unwrap());
    let world = authorized_by(&remote, dir.path()).await;
    grant_all(&world, "ann").await;

    // Streams of pods take no seat of API Priority and Fairness. The pod does not exist.
    let path = "/api/v1/namespaces/default/pods/p/log";
    let log = async || world.by(Identity::new("ann", &[]), Method::GET, path, &Value::Null).await.code;
    assert_eq!(beyond_the_share(&world, &remote, log).await, (500, 404));
}

#[tokio::test]
async fn a_pod_that_only_waited_for_its_turn_does_not_skip_the_image_policy() {
    let (remote, dir) = (silent().await, tempfile::tempdir().unwrap());
    let settings = json!({"imagePolicy": {"kubeConfigFile": remote.kubeconfig(dir.path(), "/"), "defaultAllow": true}});
    let mut plugins = Plugins::choose(&["ImagePolicyWebhook".to_owned()], &[]).unwrap();
    plugins.configure("ImagePolicyWebhook", settings).unwrap();
    let world = World::with(configured(|config| config.plugins = plugins)).await;
    world.default_account("a").await;

    let pod = json!({"metadata": {"generateName": "p"}, "spec": {"containers": [{"name": "c", "image": "i"}]}});
    let create = async || world.post("/api/v1/namespaces/a/pods", &pod).await.code;
    assert_eq!(beyond_the_share(&world, &remote, create).await, (429, 201));
}

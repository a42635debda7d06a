//! A tenant that holds all it can of a pool leaves some for others.

use futures::FutureExt;
use http::{Request, Response};
use quorate_api::quorate::routes::HISTORY_PATH;
use quorate_apiserver_admission::Plugins;
use quorate_apiserver_outbound::body::{Body, no_body};
use quorate_apiserver_pki::identity::Identity;
use quorate_apiserver_server::config::ServerConfig;
use quorate_apiserver_services::Services;
use quorate_apiserver_services::backup::history;
use quorate_raft_store::Config as StoreConfig;
use serde_json::json;
use tower::ServiceExt;

use crate::remote::{Remote, json_response};
use crate::revocation::grant_all;
use crate::world::{World, configured};

async fn open(world: &World, user: Identity, path: &str) -> Response<Body> {
    world.server.in_process(user, None).oneshot(Request::get(path).body(no_body()).unwrap()).await.unwrap()
}

#[tokio::test(start_paused = true)]
async fn a_namespace_gets_one_of_the_two_answers_from_history() {
    let history = Some(history::Source::new(|_question| std::future::pending().boxed()));
    let services = Services { history, ..Services::default() };
    let world = World::serving(services, ServerConfig::default(), StoreConfig::in_memory("m1")).await;
    let path = format!("{HISTORY_PATH}?namespace=a&at=2026-01-01T00:00:00Z");

    let mut answers = Vec::new();
    for (namespace, name) in [("a", "one"), ("a", "two"), ("b", "one")] {
        let account = Identity::service_account(namespace, name);
        grant_all(&world, &account.user).await;
        answers.push(open(&world, account, &path).await);
    }

    assert_eq!(answers.iter().map(Response::status).collect::<Vec<_>>(), [200, 429, 200]);
}

#[tokio::test(start_paused = true)]
async fn a_node_has_a_bounded_number_of_feeds() {
    let world = World::with_authority().await;
    let subscribe =
        |node: &str| open(&world, Identity::node(node), "/apis/network.quorate.io/v1/networkfeed?watch=true");

    let mut feeds = Vec::new();
    for _ in 0..32 {
        feeds.push(subscribe("n1").await);
    }
    assert_eq!([subscribe("n1").await.status(), subscribe("n2").await.status()], [429, 200]);

    assert_eq!(feeds.pop().unwrap().status(), 200);
    assert_eq!(subscribe("n1").await.status(), 200);
}

async fn create_pod(world: &World, namespace: &str) -> u16 {
    let pod = json!({"metadata": {"generateName": "p"}, "spec": {"containers": [{"name": "c", "image": "i"}]}});
    world.post(&format!("/api/v1/namespaces/{namespace}/pods"), &pod).await.code
}

#[tokio::test]
async fn a_namespace_gets_half_of_the_calls_to_the_image_policy() {
    const SHARE: usize = 128;
    let remote = Remote::start(|asked| async move {
        if asked.json()["spec"]["namespace"] == "a" {
            std::future::pending::<()>().await;
        }
        json_response(&json!({"status": {"allowed": true}}))
    });
    let remote = remote.await;

    let dir = tempfile::tempdir().unwrap();
    let settings = json!({"imagePolicy": {"kubeConfigFile": remote.kubeconfig(dir.path(), "/")}});
    let mut plugins = Plugins::choose(&["ImagePolicyWebhook".to_owned()], &[]).unwrap();
    plugins.configure("ImagePolicyWebhook", settings).unwrap();

    let world = World::with(configured(|config| config.plugins = plugins)).await;
    world.namespace("b").await;
    world.default_account("a").await;
    world.default_account("b").await;

    let flood = futures::future::join_all((0..2 * SHARE).map(|_| create_pod(&world, "a")));
    let other = async {
        world.await_field("/version", "", |_| remote.asked().len() >= SHARE).await;
        create_pod(&world, "b").await
    };
    tokio::select! {
        codes = flood => panic!("the unanswered requests ended first: {codes:?}"),
        code = other => assert_eq!((code, remote.asked().len()), (201, SHARE + 1)),
    }
}

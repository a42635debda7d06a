//! The client of webhooks and aggregated servers.

use std::time::Duration;

use http::Response;
use quorate_apiserver_outbound::body::Body;
use quorate_apiserver_outbound::{Client, Credentials};
use serde_json::json;

use crate::remote::{Asked, Remote};
use crate::world::World;

const LIMIT: Duration = Duration::from_secs(20);

async fn fault(client: Client) -> String {
    client.get(LIMIT).await.unwrap_err().fault.to_string()
}

#[tokio::test]
async fn each_way_to_name_a_server_leads_there_over_one_connection() {
    let (world, remote, dir) = (World::new().await, Remote::json(Asked::json).await, tempfile::tempdir().unwrap());
    let outbound = world.server.outbound();
    for (client, uri, token) in [
        (outbound.webhook(&remote.client_config("/url"), &Credentials::default()), "/url?a=1", None),
        (outbound.webhook(&remote.as_service(&world).await, &Credentials::default()), "/?a=1", None),
        (outbound.kubeconfig(&remote.kubeconfig(dir.path(), "/file?b")), "/file?b&a=1", Some("Bearer secret")),
    ] {
        let client = client.unwrap();
        for body in ["[1]", "[2]"] {
            assert_eq!(client.post("a=1", body.into(), LIMIT).await.unwrap().success().unwrap(), body);
        }
        let asked = remote.asked();
        let [first, second] = asked.last_chunk().unwrap();
        let shown = second.headers.get("authorization").map(|line| line.to_str().unwrap());
        assert_eq!((second.uri.as_str(), shown, second.client_port), (uri, token, first.client_port));
    }
}

#[tokio::test]
async fn only_the_named_authority_is_believed_and_only_for_its_names() {
    let (world, remote, other) = (World::new().await, Remote::json(Asked::json).await, Remote::json(Asked::json).await);
    let client = |url: String, pem: &str| world.server.outbound().url(&url, pem.as_bytes());
    let by_name = format!("https://localhost:{}", remote.port);
    for (url, pem, why) in [
        (remote.url("/"), other.ca_pem(), "certificate signed by unknown authority"),
        (remote.url("/"), "", "certificate signed by unknown authority"),
        (by_name, remote.ca_pem(), "certificate is valid for remote.a.svc, not localhost"),
    ] {
        assert_eq!(fault(client(url, pem).unwrap()).await, format!("tls: failed to verify certificate: x509: {why}"));
    }
    let refused = client(remote.url("/"), "\n").unwrap_err().to_string();
    assert_eq!(refused, "unable to load root certificates: unable to parse bytes as PEM block");
    assert_eq!(remote.asked().len(), 0);
}

#[tokio::test]
async fn what_is_slow_huge_or_absent_is_told() {
    let world = World::new().await;
    let remote = Remote::start(|asked| async move {
        if asked.uri == "/slow" {
            std::future::pending::<()>().await;
        }
        Response::builder().status(500).body(Body::full("out of order\n")).unwrap()
    })
    .await;
    let client = |config| world.server.outbound().webhook(&config, &Credentials::default()).unwrap();
    let late = client(remote.client_config("/slow")).get(Duration::from_millis(50)).await.unwrap_err();
    assert_eq!(late.to_string(), format!("Get {:?}: context deadline exceeded", remote.url("/slow")));
    assert_eq!(fault(client(remote.client_config("/")).bounded(5)).await, "the response is larger than 5 bytes");
    let refusal = client(remote.client_config("/")).get(LIMIT).await.unwrap().success().unwrap_err();
    assert_eq!(refusal.message, "an error on the server (\"out of order\") has prevented the request from succeeding");
    let closed = client(json!({"url": "https://127.0.0.1:1"}));
    assert_eq!(fault(closed).await, "dial tcp 127.0.0.1:1: connect: connection refused");

    let by_service = |port| client(json!({"service": {"namespace": "a", "name": "s", "port": port}}));
    assert_eq!(fault(by_service(443)).await, "service \"s\" not found");
    let spec = json!({"clusterIP": "None", "ports": [{"port": 443}]});
    world.post("/api/v1/namespaces/a/services", &json!({"metadata": {"name": "s"}, "spec": spec})).await.expect(201);
    assert_eq!(fault(by_service(1)).await, "no service port 1 found for service \"s\"");
    assert_eq!(fault(by_service(443)).await, "no endpoints available for service \"s\"");
}

#[tokio::test]
async fn a_busy_server_is_asked_again_if_it_names_a_time_within_the_limit() {
    let world = World::new().await;
    for (code, after, posts) in [(429_u16, "0", 11), (503, "0", 11), (429, "60", 1), (503, "soon", 1), (403, "0", 1)] {
        let answer = move |_| async move {
            Response::builder().status(code).header("retry-after", after).body(Body::empty()).unwrap()
        };
        let remote = Remote::start(answer).await;
        let client = world.server.outbound().webhook(&remote.client_config("/"), &Credentials::default()).unwrap();
        let reply = client.post("", "{}".into(), LIMIT).await.unwrap();
        assert_eq!((reply.code.as_u16(), remote.asked().len()), (code, posts));
    }
}

#[tokio::test]
async fn the_bound_on_an_answer_grows_with_its_question() {
    let (world, remote) = (World::new().await, Remote::json(|_| "x".repeat(40).into()).await);
    let client =
        world.server.outbound().webhook(&remote.client_config("/"), &Credentials::default()).unwrap().bounded(5);
    assert_eq!(client.post("", "[1]".into(), LIMIT).await.unwrap().body.len(), 42);
    let refused = client.post("", "[]".into(), LIMIT).await.unwrap_err();
    assert_eq!(refused.fault.to_string(), "the response is larger than 32 bytes");
}

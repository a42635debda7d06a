//! Clients that do not ask, do not finish asking, or do not read, over real connections.

use std::net::SocketAddr;
use std::time::Duration;

use bytes::Bytes;
use futures::future::join_all;
use http::{Method, Request};
use http_body_util::{BodyExt, Full};
use hyper::client::conn::http2::{Builder, SendRequest};
use hyper_util::rt::{TokioExecutor, TokioIo};
use quorate_apiserver_pki::identity::Identity;
use quorate_apiserver_pki::{Leaf, Pki};
use quorate_apiserver_registry::settings::Settings;
use quorate_env::{Env, Scope};
use serde_json::json;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use crate::identity::rooted_in;
use crate::requests::await_metric;
use crate::tls::{connect, connect_as, get, served_with};
use crate::world::{CONFIG_MAPS, World, configured};

const SEATED: &str = r#"apiserver_flowcontrol_current_executing_requests{flow_schema="quorate-administrators",priority_level="quorate-administrators"}"#;
const DEADLINE: Duration = Duration::from_secs(50);

/// An administrator's connection whose streams each take little before they are read.
pub(crate) async fn http2(pki: &Pki, address: SocketAddr, scope: &Scope) -> SendRequest<Full<Bytes>> {
    http2_as(pki, address, scope, Some(&pki.admin().unwrap())).await
}

pub(crate) async fn http2_as(
    pki: &Pki,
    address: SocketAddr,
    scope: &Scope,
    client: Option<&Leaf>,
) -> SendRequest<Full<Bytes>> {
    let stream = TokioIo::new(connect_as(pki, address, client, &["h2"]).await);
    let handshake = Builder::new(TokioExecutor::new()).initial_stream_window_size(1024).handshake(stream).await;
    let (sender, connection) = handshake.unwrap();
    scope.spawn_until_cancelled("connection", async move { connection.await.unwrap_or_default() });
    sender
}

fn request(query: &str) -> Request<Full<Bytes>> {
    Request::get(format!("https://kubernetes{CONFIG_MAPS}?{query}")).body(Full::default()).unwrap()
}

#[tokio::test]
async fn whoever_stalls_is_left_at_the_deadline() {
    let (home, env) = (tempfile::tempdir().unwrap(), Env::real());
    let config = configured(|config| config.request_timeout = Duration::from_secs(5));
    let (pki, address, scope, world) = served_with(&home.path().join("pki"), env.clone(), config).await;
    world.namespace("a").await;
    for index in 0..16 {
        world.config_map(&format!("c{index}"), &json!({"k": "x".repeat(1_000_000)})).await.expect(201);
    }
    let admin = pki.admin().unwrap();
    let mut stalled = Vec::new();
    let head = format!("{CONFIG_MAPS} HTTP/1.1\r\nHost: kubernetes\r\n");
    let half_a_body = format!("POST {head}Content-Type: application/json\r\nContent-Length: 9\r\n\r\n{{");
    for sent in [String::new(), format!("GET {head}"), half_a_body, format!("GET {head}\r\n")] {
        let mut stream = connect(&pki, address, Some(&admin)).await;
        stream.write_all(sent.as_bytes()).await.unwrap();
        stalled.push(stream);
    }
    let mut sender = http2(&pki, address, &scope).await;
    let watch = sender.send_request(request("watch=1&fieldSelector=metadata.name%3Dlate")).await.unwrap();
    let list = sender.send_request(request("")).await.unwrap();
    assert_eq!(get(&pki, address, Some(&admin), "/api/v1/namespaces").await.0, 200);

    await_metric(&world, SEATED, "0").await;
    assert!(list.collect().await.is_err(), "its stream was reset");
    world.config_map("late", &json!({})).await.expect(201);
    assert!(watch.into_body().frame().await.unwrap().is_ok(), "the watch on the same connection goes on");
    for (mut stream, begin) in stalled.into_iter().zip(["", "", "HTTP/1.1 504", "HTTP/1.1 200"]) {
        let mut received = Vec::new();
        drop(env.clock.timeout(DEADLINE, stream.read_to_end(&mut received)).await.expect("the server closes it"));
        assert_eq!(String::from_utf8_lossy(&received[..received.len().min(12)]), begin);
        assert!(received.len() < 16_000_000);
    }
    scope.cancel();
}

#[tokio::test]
async fn silent_connections_and_idle_watches_keep_nobody_out() {
    let (home, env) = (tempfile::tempdir().unwrap(), Env::real());
    let config = configured(|config| {
        config.max_connections = 16;
        config.request_timeout = 10 * DEADLINE;
    });
    let (pki, address, scope, world) = served_with(&home.path().join("pki"), env.clone(), config).await;
    world.namespace("a").await;
    let mut watches = Vec::new();
    for _ in 0..3 {
        let mut sender = http2(&pki, address, &scope).await;
        for _ in 0..9 {
            watches.extend(join_all((0..100).map(|_| sender.send_request(request("watch=1")))).await);
        }
    }
    let served = async {
        let mut silent = Vec::new();
        for _ in 0..32 {
            silent.push((TcpStream::connect(address).await.unwrap(), connect(&pki, address, None).await));
        }
        let mut strangers = Vec::new();
        for _ in 0..16 {
            let mut sender = http2_as(&pki, address, &scope, None).await;
            assert_eq!(sender.send_request(request("")).await.unwrap().status(), 403);
            strangers.push(sender);
        }
        let (code, _) = get(&pki, address, Some(&pki.admin().unwrap()), CONFIG_MAPS).await;
        drop((silent, strangers));
        code
    };
    assert_eq!(env.clock.timeout(DEADLINE, served).await.unwrap(), 200);
    await_metric(&world, SEATED, "0").await;
    world.config_map("c", &json!({})).await.expect(201);
    for watch in watches {
        let first = watch.unwrap().into_body().frame().await.unwrap().unwrap().into_data().unwrap();
        assert!(first.starts_with(b"{"), "{first:?}");
    }
    scope.cancel();
}

#[tokio::test]
async fn a_stranger_gets_few_streams_and_nobody_countless_headers() {
    let (home, env) = (tempfile::tempdir().unwrap(), Env::real());
    let config = configured(|config| config.request_timeout = 10 * DEADLINE);
    let (pki, address, scope, _world) = served_with(&home.path().join("pki"), env.clone(), config).await;
    let mut crowded = request("");
    for _ in 0..2000 {
        crowded.headers_mut().append("via", http::HeaderValue::from_static("a"));
    }
    assert_eq!(http2(&pki, address, &scope).await.send_request(crowded).await.unwrap().status(), 431);

    // Settings that leave no room for answers, and then `GET /` on each stream. It answers no ping, and so hears no farewell.
    let mut frames = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n".to_vec();
    frames.extend([0, 0, 6, 4, 0, 0, 0, 0, 0, 0, 4, 0, 0, 0, 0]);
    for index in 0..200_u32 {
        frames.extend([0, 0, 6, 1, 5]);
        frames.extend((2 * index + 1).to_be_bytes());
        frames.extend([0x82, 0x87, 0x84, 1, 1, b'a']);
    }
    let mut stream = connect_as(&pki, address, None, &["h2"]).await;
    stream.write_all(&frames).await.unwrap();
    // Sooner than for the pings that keep a connection alive.
    let (limit, mut received) = (Duration::from_secs(40), Vec::new());
    drop(env.clock.timeout(limit, stream.read_to_end(&mut received)).await.expect("the server closes it"));
    scope.cancel();
}

#[tokio::test]
async fn queued_bodies_leave_room_on_their_connection() {
    const FLOW_CONTROL: &str = "/apis/flowcontrol.apiserver.k8s.io/v1";
    let (home, env) = (tempfile::tempdir().unwrap(), Env::real());
    let config = configured(|config| config.request_timeout = 10 * DEADLINE);
    let (pki, address, scope, world) = served_with(&home.path().join("pki"), env.clone(), config).await;
    world.namespace("a").await;
    let closed = json!({
        "metadata": {"annotations": {"apf.kubernetes.io/autoupdate-spec": "false"}},
        "spec": {"limited": {"nominalConcurrencyShares": 0, "borrowingLimitPercent": 0}},
    });
    world.merge(&format!("{FLOW_CONTROL}/prioritylevelconfigurations/workload-low"), &closed).await.expect(200);
    await_metric(&world, r#"apiserver_flowcontrol_nominal_limit_seats{priority_level="workload-low"}"#, "0").await;
    let body = Full::<Bytes>::from(json!({"metadata": {"name": "c"}, "data": {"k": "x".repeat(500_000)}}).to_string());
    let post = || Request::post(format!("https://kubernetes{CONFIG_MAPS}")).header("content-type", "application/json");
    let low = || post().header("impersonate-user", "system:serviceaccount:a:low").body(body.clone()).unwrap();
    let mut sender = http2(&pki, address, &scope).await;
    let queued: Vec<_> = (0..32).map(|_| sender.send_request(low())).collect();
    let labels = r#"flow_schema="service-accounts",priority_level="workload-low""#;
    await_metric(&world, &format!("apiserver_flowcontrol_current_inqueue_requests{{{labels}}}"), "32").await;
    let created = env.clock.timeout(DEADLINE, sender.send_request(post().body(body.clone()).unwrap())).await;
    assert_eq!(created.unwrap().unwrap().status(), 201);
    drop(queued);
    scope.cancel();
}

#[tokio::test(start_paused = true)]
async fn selectors_of_many_terms_select_what_few_would() {
    let world = World::new().await;
    for name in ["n7", "other"] {
        world.post(CONFIG_MAPS, &json!({"metadata": {"name": name, "labels": {name: ""}}})).await.expect(201);
    }
    for (selector, not) in [("labelSelector", "!"), ("fieldSelector", "metadata.name!%3D")] {
        let terms: Vec<_> = (0..1000).map(|index| format!("{not}n{index}")).collect();
        let list = world.get(&format!("{CONFIG_MAPS}?{selector}={}", terms.join(","))).await.expect(200).json();
        let names: Vec<_> = list["items"].as_array().unwrap().iter().map(|item| &item["metadata"]["name"]).collect();
        assert_eq!(names, ["other"]);
    }
}

#[tokio::test(start_paused = true)]
async fn a_name_that_no_object_can_have_is_a_bad_request() {
    let world = World::new().await;
    for (name, why) in [("..", r#""..": may not be '..'"#), ("a%25b", r#""a%b": may not contain '%'"#)] {
        let (path, body) = (format!("{CONFIG_MAPS}/{name}"), json!({}));
        for answer in [world.get(&path).await, world.merge(&path, &body).await, world.delete(&path, &body).await] {
            assert_eq!(answer.expect(400).message(), format!("Name parameter invalid: {why}"));
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_small_role_of_too_many_combinations_is_not_spelled_out() {
    const RBAC: &str = "/apis/rbac.authorization.k8s.io/v1/namespaces/default";
    let world = rooted_in(Settings::default()).await.world;
    let binding = json!({
        "metadata": {"name": "ann"},
        "roleRef": {"kind": "ClusterRole", "name": "admin"}, "subjects": [{"kind": "User", "name": "ann"}],
    });
    world.post(&format!("{RBAC}/rolebindings"), &binding).await.expect(201);
    world.server.env().clock.sleep(Duration::from_secs(1)).await;
    let words: Vec<_> = (0..25).map(|index| format!("w{index}")).collect();
    let rule = json!({"verbs": words, "apiGroups": words, "resources": words, "resourceNames": words});
    let role = json!({"metadata": {"name": "r"}, "rules": [rule]});
    let answer =
        world.by(Identity::new("ann", &[]).authenticated(), Method::POST, &format!("{RBAC}/roles"), &role).await;
    assert_eq!(
        answer.expect(403).message(),
        "roles.rbac.authorization.k8s.io \"r\" is forbidden: the rules name too many permissions to compare with those \
         held: split the role, or have it granted by a user who may escalate and bind"
    );
}

#[tokio::test]
async fn an_upgraded_connection_counts_until_it_ends() {
    let (home, env) = (tempfile::tempdir().unwrap(), Env::real());
    let config = configured(|config| config.max_connections = 1);
    let (pki, address, scope, _world) = served_with(&home.path().join("pki"), env.clone(), config).await;
    let admin = pki.admin().unwrap();
    let stream = connect(&pki, address, Some(&admin)).await;
    let socket =
        tokio_tungstenite::client_async(format!("wss://kubernetes{CONFIG_MAPS}?watch=1"), stream).await.unwrap();
    let mut next = Box::pin(get(&pki, address, Some(&admin), CONFIG_MAPS));
    assert!(env.clock.timeout(Duration::from_secs(1), &mut next).await.is_err(), "there is no place for it");
    drop(socket);
    assert_eq!(env.clock.timeout(DEADLINE, next).await.unwrap().0, 200);
    scope.cancel();
}

#[tokio::test]
async fn no_user_holds_all_connections() {
    let (home, env) = (tempfile::tempdir().unwrap(), Env::real());
    let config = configured(|config| config.max_connections = 6);
    let (pki, address, scope, _world) = served_with(&home.path().join("pki"), env.clone(), config).await;
    let (admin, ann) = (pki.admin().unwrap(), pki.client("ann", None).unwrap());
    let (watch, mut held) = (format!("wss://kubernetes{CONFIG_MAPS}?watch=1"), Vec::new());
    for _ in 0..2 {
        let stream = connect(&pki, address, Some(&admin)).await;
        held.push(tokio_tungstenite::client_async(watch.as_str(), stream).await.unwrap());
    }
    assert_eq!(get(&pki, address, Some(&admin), "/version").await.0, 429);
    assert_eq!(get(&pki, address, Some(&ann), "/version").await.0, 200);
    drop(held.pop());
    let served = async { while get(&pki, address, Some(&admin), "/version").await.0 != 200 {} };
    env.clock.timeout(DEADLINE, Box::pin(served)).await.unwrap();
    scope.cancel();
}

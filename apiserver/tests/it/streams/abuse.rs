//! Upgrades that are refused, broken or meant for an aggregated server.

use http::Response;
use hyper_util::rt::TokioIo;
use quorate_apiserver_outbound::body::Body;
use tokio::io::AsyncWriteExt;

use super::{Cluster, LIMIT, PODS, switched};
use crate::aggregated::{THINGS, register, things};
use crate::remote::Remote;

const SPDY: &str = "HTTP/1.1\r\nHost: k\r\nConnection: Upgrade\r\nUpgrade: SPDY/3.1\r\n\r\n";

/// Else the client would go on speaking to the node or the aggregated server, with the API server's certificate.
#[tokio::test]
async fn only_an_upgrade_that_is_granted_joins_connections() {
    let cluster = Cluster::start().await;
    let remote = Remote::start(|asked| async move {
        match asked.uri.rsplit('/').next().unwrap() {
            "granted" => switched(None),
            "refused" => Response::builder().status(400).body(Body::full("no")).unwrap(),
            _ => things(&asked),
        }
    })
    .await;
    register(&cluster.world, &remote).await;
    for path in [format!("{PODS}/web/attach?container=side&stdout=1"), format!("{THINGS}/t/refused")] {
        let mut client = cluster.connect().await;
        client.send(&format!("POST {path} {SPDY}GET /smuggled HTTP/1.1\r\nHost: k\r\n\r\n")).await;
        assert_eq!(client.read_until("\r\n").await, "HTTP/1.1 400 Bad Request\r\n");
        client.read_until("404 page not found\n").await;
    }

    let mut client = cluster.connect().await;
    client.send(&format!("POST {THINGS}/t/granted {SPDY}ping")).await;
    assert_eq!(client.read_until("\r\n").await, "HTTP/1.1 101 Switching Protocols\r\n");
    let upgrade = remote.asked().into_iter().rev().find_map(|asked| asked.upgrade).unwrap();
    let (mut from, mut to) = tokio::io::split(TokioIo::new(upgrade.await.unwrap()));
    tokio::select! {
        ended = tokio::io::copy(&mut from, &mut to) => panic!("{ended:?}"),
        _echo = client.read_until("\r\n\r\nping") => {}
    }
    cluster.scope.cancel();
}

#[tokio::test]
async fn a_broken_frame_ends_its_stream_at_both_ends() {
    let cluster = Cluster::start().await;
    let (unmasked, of_no_sort, of_a_terabyte): (&[u8], &[u8], &[u8]) =
        (&[0x82, 1, 0], &[0x83, 0x80, 0, 0, 0, 0], &[0x82, 0xff, 0, 0, 1, 0, 0, 0, 0, 0, 0, 0, 0, 0]);
    for (path, protocol) in [
        ("attach?container=main&stdin=1&stdout=1", "v5.channel.k8s.io"),
        ("portforward", "SPDY/3.1+portforward.k8s.io"),
    ] {
        for frame in [unmasked, of_no_sort, of_a_terabyte] {
            let mut socket = cluster.connect().await.websocket(&format!("{PODS}/web/{path}"), protocol).await;
            let wire = socket.stream.get_mut();
            wire.write_all(frame).await.unwrap();
            cluster.node.client_left().await;
            drop(cluster.env.clock.timeout(LIMIT, tokio::io::copy(wire, &mut tokio::io::sink())).await.unwrap());
        }
    }
    cluster.scope.cancel();
}

#[tokio::test]
async fn commands_and_logs_end_when_their_user_loses_the_right() {
    let cluster = Cluster::start().await;
    let binding = crate::revocation::grant_all(&cluster.world, "ann").await;
    let ann = cluster.pki.client("ann", None).unwrap();
    let exec = format!("POST {PODS}/web/exec?container=main&command=sh&stdout=1 {SPDY}");
    let log = format!("GET {PODS}/web/log?container=main&follow HTTP/1.1\r\nHost: k\r\n\r\n");

    let mut revoked = Vec::new();
    for (request, greeting) in [(&exec, "hello "), (&log, "first\n")] {
        let mut client = cluster.connect_as(&ann).await;
        client.send(request).await;
        client.read_until(greeting).await;
        revoked.push(client);
    }
    let mut bystander = cluster.connect().await;
    bystander.send(&exec).await;
    bystander.read_until("hello ").await;

    cluster.world.delete(&binding, &serde_json::Value::Null).await.expect(200);
    tokio::time::pause();
    tokio::time::advance(std::time::Duration::from_secs(9)).await;
    tokio::time::resume();

    for mut client in revoked {
        drop(
            cluster
                .env
                .clock
                .timeout(LIMIT, tokio::io::copy(&mut client.stream, &mut tokio::io::sink()))
                .await
                .unwrap(),
        );
    }
    cluster.node.client_left().await;
    bystander.send("still here").await;
    bystander.read_until("still here").await;
    cluster.scope.cancel();
}

//! Answers that do not wait for the request's end, and those without a body, over real connections.

use std::net::SocketAddr;
use std::path::Path;
use std::process::Stdio;

use bytes::Bytes;
use http::{HeaderMap, Method, Request};
use http_body_util::{BodyExt, Full};
use hyper_util::rt::{TokioExecutor, TokioIo};
use quorate_apiserver_pki::Pki;
use quorate_env::{Env, Scope};
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use crate::tls::{connect, connect_as, served};
use crate::world::World;

const LIST: &str = "/api/v1/namespaces/a/configmaps";
const BAD_TOKEN: &str = "Bearer nobody-knows-this";

/// One request on an HTTP/2 connection of its own: the code, the headers and the body's length. Any error of the
/// stream fails the test.
async fn by_http2(
    (pki, address): (&Pki, SocketAddr),
    method: &str,
    path: &str,
    token: Option<&str>,
    body: usize,
) -> (u16, HeaderMap, usize) {
    let admin = pki.break_glass().unwrap();
    let stream = connect_as(pki, address, token.is_none().then_some(&admin), &["h2"]).await;
    let (mut sender, connection) =
        hyper::client::conn::http2::handshake(TokioExecutor::new(), TokioIo::new(stream)).await.unwrap();
    let driver = Scope::root("connection");
    // What ends the connection early shows at the request.
    driver.spawn_until_cancelled("connection", async move { connection.await.unwrap_or_default() });
    let mut request = Request::builder().method(method).uri(format!("https://kubernetes{path}"));
    if let Some(token) = token {
        request = request.header("authorization", token);
    }
    let body = Full::new(Bytes::from(vec![b'x'; body]));
    let response = sender.send_request(request.body(body).unwrap()).await.unwrap();
    let (parts, body) = response.into_parts();
    let length = body.collect().await.unwrap().to_bytes().len();
    driver.cancel();
    (parts.status.as_u16(), parts.headers, length)
}

/// A ready server with the namespace `a`.
async fn ready(home: &Path) -> (std::sync::Arc<Pki>, SocketAddr, Scope, World) {
    let (pki, address, scope, world) = served(&home.join("pki"), Env::real()).await;
    world.namespace("a").await;
    (pki, address, scope, world)
}

#[tokio::test]
async fn head_has_no_body() {
    let home = tempfile::tempdir().unwrap();
    let (pki, address, scope, _world) = ready(home.path()).await;
    for path in ["/healthz", "/livez/ping", "/readyz"] {
        let (code, headers, length) = by_http2((&pki, address), "HEAD", path, None, 0).await;
        assert_eq!((code, length), (200, 0), "{path}");
        assert_eq!(headers["content-length"], "2", "as long as GET's would be");
    }
    for path in ["/apis", "/apis/apps", "/", "/metrics"] {
        let (code, _headers, length) = by_http2((&pki, address), "HEAD", path, None, 0).await;
        assert_eq!((code, length), (200, 0), "{path}");
    }
    for path in
        [LIST, "/api", "/api/v1/namespaces/a", "/version", "/apis/apps/v1", "/api/v1/namespaces/a/configmaps?watch=1"]
    {
        let (code, _headers, length) = by_http2((&pki, address), "HEAD", path, None, 0).await;
        assert_eq!((code, length), (405, 0), "{path}");
    }
    let (code, _headers, length) = by_http2((&pki, address), "HEAD", "/apis/example.com/v1/foos", None, 0).await;
    assert_eq!((code, length), (404, 0));
    scope.cancel();
}

/// Cases in which the answer is known before the body has been read: method, path, token, bytes of body, code.
const EARLY: [(&str, &str, Option<&str>, usize, u16); 6] = [
    ("POST", LIST, Some(BAD_TOKEN), 20_000, 401),
    ("POST", LIST, Some(BAD_TOKEN), 200_000, 401),
    ("POST", "/api/v1/configmaps", None, 200_000, 405),
    ("POST", "/api/v1/namespaces/a/configmaps/c", None, 200_000, 405),
    ("PUT", LIST, None, 200_000, 405),
    ("POST", LIST, None, 4 << 20, 413),
];

#[tokio::test]
async fn an_answer_before_the_end_of_the_request_arrives() {
    let home = tempfile::tempdir().unwrap();
    let (pki, address, scope, _world) = ready(home.path()).await;
    for (method, path, token, size, expected) in EARLY {
        let (code, _headers, length) = by_http2((&pki, address), method, path, token, size).await;
        assert_eq!(code, expected, "{method} {path}");
        assert!(length > 0, "{method} {path}");
    }
    scope.cancel();
}

/// Old curls take a stream that was reset for an error whatever the answer.
#[tokio::test]
async fn curl_gets_to_see_an_answer_before_the_end_of_its_request() {
    let version = std::process::Command::new("curl").arg("--version").output().expect("curl is missing: make setup");
    assert!(String::from_utf8_lossy(&version.stdout).contains("HTTP2"), "this test needs a curl with HTTP/2");
    let home = tempfile::tempdir().unwrap();
    let (pki, address, scope, _world) = ready(home.path()).await;
    let admin = pki.break_glass().unwrap();
    for (name, text) in [("crt", &admin.certificate), ("key", &admin.key)] {
        std::fs::write(home.path().join(name), text).unwrap();
    }
    for (method, path, token, size, expected) in EARLY {
        std::fs::write(home.path().join("body"), vec![b'x'; size]).unwrap();
        let mut curl = tokio::process::Command::new("curl");
        curl.current_dir(home.path()).stdin(Stdio::null()).kill_on_drop(true);
        curl.args(["-k", "-sS", "--http2", "--noproxy", "*", "-o", "answer", "-w", "%{http_code}", "-X", method]);
        match token {
            Some(token) => curl.args(["-H", &format!("Authorization: {token}")]),
            None => curl.args(["--cert", "crt", "--key", "key"]),
        };
        curl.args([
            "-H",
            "Content-Type: application/json",
            "--data-binary",
            "@body",
            &format!("https://{address}{path}"),
        ]);
        let out = curl.output().await.unwrap();
        let told = String::from_utf8_lossy(&out.stderr);
        assert_eq!(String::from_utf8_lossy(&out.stdout), expected.to_string(), "{method} {path} {size}: {told}");
        assert!(out.status.success(), "{method} {path} {size}: {told}");
    }
    scope.cancel();
}

/// Whoever announces a body and keeps it back is answered all the same.
#[tokio::test]
async fn a_body_that_does_not_come_is_not_waited_for_long() {
    let home = tempfile::tempdir().unwrap();
    let (pki, address, scope, _world) = ready(home.path()).await;
    let mut stream = connect(&pki, address, None).await;
    let head = format!(
        "POST {LIST} HTTP/1.1\r\nHost: kubernetes\r\nAuthorization: {BAD_TOKEN}\r\nContent-Length: 9\r\n\r\nhalf"
    );
    stream.write_all(head.as_bytes()).await.unwrap();
    let mut answer = [0; 12];
    Env::real()
        .clock
        .timeout(std::time::Duration::from_secs(20), stream.read_exact(&mut answer))
        .await
        .unwrap()
        .unwrap();
    assert_eq!(&answer, b"HTTP/1.1 401");
    scope.cancel();
}

#[tokio::test]
async fn a_request_names_one_host() {
    let home = tempfile::tempdir().unwrap();
    let (pki, address, scope, _world) = ready(home.path()).await;
    for (hosts, expected) in [
        ("", "400 Bad Request: missing required Host header"),
        ("Host: a\r\nHost: b\r\n", "400 Bad Request: too many Host headers"),
        ("Host: a\r\n", "ok"),
    ] {
        let mut stream = connect(&pki, address, None).await;
        let request = format!("{} /healthz HTTP/1.1\r\nConnection: close\r\n{hosts}\r\n", Method::GET);
        stream.write_all(request.as_bytes()).await.unwrap();
        let mut answer = String::new();
        stream.read_to_string(&mut answer).await.unwrap();
        assert_eq!(answer.split("\r\n\r\n").nth(1), Some(expected), "{hosts:?}");
    }
    scope.cancel();
}

//! What envtest starts as `etcd`. The API server keeps its store in this program's data directory, so the data outlives a
//! restart of the API server, and envtest removes it as it would etcd's.

use std::convert::Infallible;
use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context, bail};
use futures::StreamExt;
use hyper::server::conn::http1;
use hyper_util::rt::TokioIo;
use quorate_env::Clock;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};

use super::arguments;

const DATA_DIR_PATH: &str = "/quorate/data-dir";
const MAX_CONNECTIONS: usize = 16;
const MAX_RESPONSE_BYTES: u64 = 8192;
const REQUEST_TIMEOUT: Duration = Duration::from_secs(15);

/// Runs until it is dropped.
pub async fn serve(words: &[String], clock: &Clock) -> anyhow::Result<()> {
    let mut url = None;
    let mut data_dir = None;
    for (name, value) in arguments::split(words, |name| name == "unsafe-no-fsync")? {
        match name.as_str() {
            "listen-client-urls" => url = Some(value),
            "data-dir" => data_dir = Some(std::path::absolute(value).context("--data-dir")?),
            // One member has no peers, and always syncs.
            "listen-peer-urls" | "advertise-client-urls" | "unsafe-no-fsync" => {}
            _ => bail!("--{name} is not supported by the stand-in for etcd; remove it from the suite"),
        }
    }

    let data_dir = data_dir.context("--data-dir is missing")?.display().to_string();
    let address = host_and_port(url.context("--listen-client-urls is missing")?)?;
    let listener = TcpListener::bind(address).await.with_context(|| format!("cannot listen on {address}"))?;

    let connections = futures::stream::poll_fn(|context| listener.poll_accept(context).map(Result::ok));
    connections.for_each_concurrent(MAX_CONNECTIONS, |(stream, _)| answer(stream, &data_dir, clock)).await;
    bail!("cannot accept connections on {address}")
}

async fn answer(stream: TcpStream, data_dir: &str, clock: &Clock) {
    let service = hyper::service::service_fn(|request| {
        let (status, body) = match request.uri().path() {
            "/health" => (http::StatusCode::OK, r#"{"health":"true","reason":""}"#),
            DATA_DIR_PATH => (http::StatusCode::OK, data_dir),
            _ => (http::StatusCode::NOT_IMPLEMENTED, "the stand-in for envtest does not serve the etcd API"),
        };

        let mut response = http::Response::new(body.to_owned());
        *response.status_mut() = status;
        std::future::ready(Ok::<_, Infallible>(response))
    });

    let connection = http1::Builder::new().keep_alive(false).serve_connection(TokioIo::new(stream), service);
    let _client_left = clock.timeout(REQUEST_TIMEOUT, connection).await;
}

/// Asks the stand-in at `url` where the API server is to keep its data.
pub async fn data_dir(url: &str, clock: &Clock) -> anyhow::Result<PathBuf> {
    let mut response = String::new();
    let exchange = async {
        let mut stream = TcpStream::connect(host_and_port(url)?).await?;
        stream.write_all(format!("GET {DATA_DIR_PATH} HTTP/1.0\r\n\r\n").as_bytes()).await?;
        anyhow::Ok(stream.take(MAX_RESPONSE_BYTES).read_to_string(&mut response).await?)
    };
    clock.timeout(REQUEST_TIMEOUT, exchange).await??;

    match response.split_once("\r\n\r\n") {
        Some((head, path)) if head.split(' ').nth(1) == Some("200") && path.starts_with('/') => {
            Ok(PathBuf::from(path).join("quorate"))
        }
        _ => bail!("this is not the `etcd` that `quorate envtest` wrote; unset TEST_ASSET_ETCD"),
    }
}

fn host_and_port(url: &str) -> anyhow::Result<&str> {
    let address = url.strip_prefix("http://").filter(|rest| !rest.contains(','));

    Ok(address
        .with_context(|| format!("expected one URL such as http://127.0.0.1:2379, not {url:?}"))?
        .trim_end_matches('/'))
}

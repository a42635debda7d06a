//! Connections through an HTTP proxy, by CONNECT. TLS still ends at the server.

use std::str::FromStr;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use futures::future::BoxFuture;
use http::{HeaderValue, Uri};
use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::client::legacy::connect::proxy::Tunnel;
use hyper_util::rt::TokioIo;
use serde_json::Value;
use tokio::net::TcpStream;
use tower::ServiceExt;

use crate::routes::BoxError;

/// It does not quote the URL, which may hold a password.
const INVALID: &str = "invalid proxy URL; write it as http://[USER:PASSWORD@]HOST:PORT";

#[derive(Clone, Debug)]
pub struct Proxy {
    address: Uri,
    authorization: Option<HeaderValue>,
}

impl Proxy {
    /// The proxy that a kubeconfig's cluster names.
    pub fn of(cluster: &Value) -> Result<Option<Self>, String> {
        cluster["proxy-url"].as_str().filter(|url| !url.is_empty()).map(str::parse).transpose()
    }
}

impl FromStr for Proxy {
    type Err = String;

    fn from_str(url: &str) -> Result<Self, String> {
        let rest = url.strip_prefix("http://").ok_or(INVALID)?;
        let (user, host) = rest.rsplit_once('@').unwrap_or(("", rest));
        let address = format!("http://{host}").parse().ok().ok_or(INVALID)?;
        if user.is_empty() {
            return Ok(Self { address, authorization: None });
        }

        let credentials: Vec<u8> = percent_encoding::percent_decode_str(user).collect();
        let mut header =
            HeaderValue::try_from(format!("Basic {}", STANDARD.encode(credentials))).ok().ok_or(INVALID)?;
        header.set_sensitive(true);
        Ok(Self { address, authorization: Some(header) })
    }
}

pub(super) fn connect(
    tcp: HttpConnector,
    proxy: Option<Proxy>,
    server: Uri,
) -> BoxFuture<'static, Result<TokioIo<TcpStream>, BoxError>> {
    Box::pin(async move {
        let Some(proxy) = proxy else { return Ok(tcp.oneshot(server).await?) };

        let mut tunnel = Tunnel::new(proxy.address, tcp);
        if let Some(authorization) = proxy.authorization {
            tunnel = tunnel.with_auth(authorization);
        }
        Ok(tunnel.oneshot(server).await?)
    })
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::TcpListener;

    use super::*;

    #[tokio::test]
    async fn the_proxy_gets_the_servers_name_and_the_decoded_password() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let proxy: Proxy = format!("http://ann:a%40b@{}", listener.local_addr().unwrap()).parse().unwrap();
        let serve = async {
            let mut stream = listener.accept().await.unwrap().0;
            let mut head = String::new();
            while !head.ends_with("\r\n\r\n") {
                head.push(stream.read_u8().await.unwrap().into());
            }
            stream.write_all(b"HTTP/1.1 200 OK\r\n\r\n").await.unwrap();
            head
        };

        let server = Uri::from_static("https://eu.example:6443");
        let (head, connection) = tokio::join!(serve, connect(HttpConnector::new(), Some(proxy), server));
        connection.unwrap();
        assert!(head.starts_with("CONNECT eu.example:6443 ") && head.contains(&STANDARD.encode("ann:a@b")), "{head}");
    }
}

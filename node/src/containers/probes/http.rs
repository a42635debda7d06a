//! One HTTP GET to a container: no connection is kept, no certificate is checked (the address is the identity).

use std::sync::Arc;

use bytes::Bytes;
use futures::FutureExt;
use http_body_util::{BodyExt, Empty};
use hyper_util::rt::TokioIo;
use percent_encoding::{AsciiSet, CONTROLS, utf8_percent_encode};
use quorate_api::level::{MAJOR, MINOR};
use rustls::pki_types::ServerName;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;

use super::check::shown;
use crate::connection::trust::{Trust, client_config};

/// A check sends at most this many requests while it follows redirects.
const REQUESTS_MAX: usize = 10;
const REDIRECTS: [u16; 5] = [301, 302, 303, 307, 308];
const NOT_IN_URIS: &AsciiSet = &CONTROLS.add(b' ').add(b'"').add(b'<').add(b'>').add(b'`');
/// Of a body, in an event.
const QUOTED_BYTES_MAX: usize = 512;

#[derive(Clone, Debug)]
pub struct Request {
    pub https: bool,
    pub host: String,
    pub port: u16,
    pub path: String,
    pub headers: Vec<(String, String)>,
}

#[derive(Clone, Copy, Debug)]
pub struct Answer {
    pub status: u16,
}

#[derive(Debug, thiserror::Error)]
pub(crate) enum GetError {
    #[error("dial tcp: {0}")]
    Connect(#[from] std::io::Error),
    #[error("{0}")]
    Http(#[from] hyper::Error),
    #[error("{0}")]
    Request(#[from] ::http::Error),
    #[error("{0}")]
    Tls(#[from] rustls::Error),
    #[error("\"{0}\" is not a name for TLS")]
    Name(String),
}

impl Request {
    pub fn url(&self) -> String {
        let scheme = if self.https { "https" } else { "http" };
        format!("{scheme}://{}{}", shown(&self.host, self.port), self.path)
    }

    /// The request that a `Location` header leads to. None if it names another host: the node does not go there.
    fn redirected(&self, location: &str) -> Option<Self> {
        let location = location.split('#').next().unwrap_or_default();
        let (https, rest) = match location.split_once("//") {
            Some(("", rest)) => (self.https, rest),
            Some((scheme, rest)) if scheme.eq_ignore_ascii_case("http:") => (false, rest),
            Some((scheme, rest)) if scheme.eq_ignore_ascii_case("https:") => (true, rest),
            Some((scheme, _)) if scheme.ends_with(':') && !scheme.contains(['/', '?']) => return None,
            _ => return Some(Self { path: resolve(&self.path, location), ..self.clone() }),
        };
        let (authority, path) = rest.split_at(rest.find(['/', '?']).unwrap_or(rest.len()));
        let authority: ::http::uri::Authority = authority.parse().ok()?;
        let port = authority.port_u16().unwrap_or(if https { 443 } else { 80 });
        let is_same_host = authority.host().trim_matches(['[', ']']).eq_ignore_ascii_case(&self.host);
        is_same_host.then(|| Self { https, port, path: resolve("/", path), ..self.clone() })
    }
}

/// A reference without scheme and host, as a path from the root.
fn resolve(base: &str, reference: &str) -> String {
    let base = base.split('?').next().unwrap_or_default();
    match reference.chars().next() {
        Some('/') => reference.to_owned(),
        Some('?') | None => format!("{base}{reference}"),
        Some(_) => format!("{}/{reference}", base.rsplit_once('/').map_or("", |(directory, _)| directory)),
    }
}

/// Follows redirects on the same host. A redirect to another host is itself the answer, and comes with the beginning of
/// its body.
pub(crate) async fn fetch(request: &Request) -> Result<(Answer, String), GetError> {
    let mut request = request.clone();
    for _ in 0..REQUESTS_MAX {
        let (status, location, text) = Box::pin(get_once(&request)).await?;
        match location.filter(|_| REDIRECTS.contains(&status)).and_then(|location| request.redirected(&location)) {
            Some(next) => request = next,
            None => return Ok((Answer { status }, text)),
        }
    }
    Err(std::io::Error::other(format!("stopped after {REQUESTS_MAX} redirects")).into())
}

/// Returns the status code, the `Location` header, and of a redirect what has arrived of its body.
async fn get_once(request: &Request) -> Result<(u16, Option<String>, String), GetError> {
    let stream = TcpStream::connect((request.host.as_str(), request.port)).await?;
    if !request.https {
        return exchange(request, stream).await;
    }
    let name = ServerName::try_from(request.host.clone()).map_err(|_| GetError::Name(request.host.clone()))?;
    let connector = tokio_rustls::TlsConnector::from(Arc::new(client_config(Trust::Anybody)?));
    exchange(request, connector.connect(name, stream).await?).await
}

async fn exchange<S>(request: &Request, stream: S) -> Result<(u16, Option<String>, String), GetError>
where
    S: AsyncRead + AsyncWrite + Unpin + Send + 'static,
{
    let (mut sender, connection) =
        hyper::client::conn::http1::Builder::new().title_case_headers(true).handshake(TokioIo::new(stream)).await?;
    let target = request.path.split('#').next().unwrap_or_default();
    let mut builder = ::http::Request::get(utf8_percent_encode(target, NOT_IN_URIS).to_string());
    // An empty value asks for the default header to be left out.
    let is_omitted = |name: &str, value: &str| value.is_empty() && name.eq_ignore_ascii_case("accept");
    for (name, value) in request.headers.iter().filter(|(name, value)| !is_omitted(name, value)) {
        builder = builder.header(name, value);
    }
    for (name, value) in [
        ("host", shown(&request.host, request.port)),
        ("user-agent", format!("kube-probe/{MAJOR}.{MINOR}")),
        ("accept", "*/*".to_owned()),
    ] {
        if !request.headers.iter().any(|(own, _)| own.eq_ignore_ascii_case(name)) {
            builder = builder.header(name, value);
        }
    }
    let message = builder.header(::http::header::CONNECTION, "close").body(Empty::<Bytes>::new())?;
    // The connection is driven here, not by a task of its own, so that a timeout ends all of it.
    let (mut answer, mut connection) = (std::pin::pin!(sender.send_request(message)), std::pin::pin!(connection));
    let answer = tokio::select! {
        biased;
        answer = &mut answer => answer,
        ended = &mut connection => {
            ended?;
            // It may have ended by delivering the whole answer.
            answer.await
        }
    };
    let (head, mut body) = answer?.into_parts();
    let location = head.headers.get(::http::header::LOCATION).and_then(|value| value.to_str().ok());
    let first = body.frame().now_or_never().flatten().and_then(|frame| frame.ok()?.into_data().ok());
    let text = first.filter(|_| head.status.is_redirection()).unwrap_or_default();
    let text = String::from_utf8_lossy(&text[..text.len().min(QUOTED_BYTES_MAX)]).into_owned();
    Ok((head.status.as_u16(), location.map(str::to_owned), text))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn redirects_are_followed_on_the_same_host_only() {
        let request =
            Request { https: false, host: "::1".into(), port: 81, path: "/a/b?q".into(), headers: Vec::new() };
        for (location, wanted) in [
            ("/health/", Some("http://[::1]:81/health/")),
            ("c?to=http://x#y", Some("http://[::1]:81/a/c?to=http://x")),
            ("?r", Some("http://[::1]:81/a/b?r")),
            ("https://[::1]", Some("https://[::1]:443/")),
            ("//[::1]:82/c", Some("http://[::1]:82/c")),
            ("http://example.com/", None),
            ("//example.com/", None),
            ("ftp://[::1]/", None),
        ] {
            assert_eq!(request.redirected(location).map(|next| next.url()).as_deref(), wanted, "{location}");
        }
    }
}

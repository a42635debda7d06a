//! Clients that ask again and again, and clients that hold on to what they have begun.

#![expect(clippy::disallowed_methods, reason = "they wait for a real server")]

use std::collections::VecDeque;
use std::time::Duration;

use anyhow::Result;
use bytes::Bytes;
use http::header::{ACCEPT, CONTENT_TYPE};
use http::{HeaderValue, StatusCode};
use http_body_util::{BodyExt, Full};
use tokio::io::AsyncWriteExt;
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;

use super::Tally;
use super::requests::{CONFIG_MAPS, COUNTER, Kind, THINGS};
use crate::connection::Pool;
use crate::kubeconfig::Target;

/// After a refusal. No client waits for `Retry-After`, but the generator must leave the processors to the server.
const PAUSE: Duration = Duration::from_millis(250);
/// Between two connections of a hoard.
const DIAL_PAUSE: Duration = Duration::from_millis(10);
const DIAL_DEADLINE: Duration = Duration::from_secs(2);
const HEADERS: u8 = 1;
const SETTINGS: u8 = 4;
const CONTINUATION: u8 = 9;
const END_STREAM: u8 = 1;
const END_HEADERS: u8 = 4;

pub(super) async fn repeat(user: Target, kind: Kind, tally: Tally) {
    let mut sent = 0;
    loop {
        if until_lost(&user, &kind, &tally, &mut sent).await.is_err() {
            tally.add(kind.name, "broken off");
        }
        tokio::time::sleep(PAUSE).await;
    }
}

async fn until_lost(user: &Target, kind: &Kind, tally: &Tally, sent: &mut u64) -> Result<()> {
    let pool = Pool::open(user, 1).await?;
    let template = std::str::from_utf8(&kind.body).ok().filter(|text| text.contains(COUNTER));
    loop {
        *sent += 1;
        let body = template.map_or_else(|| kind.body.clone(), |text| text.replace(COUNTER, &sent.to_string()).into());
        let mut request = pool.prepare(kind.method.clone(), &kind.path, None)?.map(|_| Full::new(body));
        let header = if kind.body.is_empty() { ACCEPT } else { CONTENT_TYPE };
        request.headers_mut().insert(header, HeaderValue::from_static(kind.media));
        match pool.client(0).open(request).await {
            Ok(response) => {
                let (head, mut body) = response.into_parts();
                while body.frame().await.transpose()?.is_some() {}
                tally.add(kind.name, head.status.as_str());
            }
            Err(error) => {
                let Some(Ok(status)) = error.to_string().get(..3).map(str::parse::<StatusCode>) else {
                    return Err(error);
                };
                tally.add(kind.name, status.as_str());
                tokio::time::sleep(PAUSE).await;
            }
        }
    }
}

/// Connections that send something and then neither finish nor read. The oldest is replaced all the time.
#[derive(Clone, Copy)]
pub(super) struct Hoard {
    pub(super) name: &'static str,
    connections: usize,
    /// HTTP/2 frames, made with the user's `Authorization`. Without any there is not even a handshake.
    frames: fn(&str) -> Vec<u8>,
}

pub(super) const HOARDS: [Hoard; 10] = [
    Hoard { name: "unauthenticated, silent", connections: 4000, frames: |_| Vec::new() },
    Hoard { name: "unauthenticated, long heads", connections: 2000, frames: |_| long_head(1) },
    Hoard { name: "unauthenticated, packed heads", connections: 2000, frames: |_| packed_head() },
    Hoard { name: "unauthenticated, unread answers", connections: 1000, frames: |_| unread("", "/version", 100) },
    Hoard {
        name: "user, long heads",
        connections: 1000,
        frames: |user| [unread(user, "/api", 1), long_head(3)].concat(),
    },
    Hoard {
        name: "user, unread objects",
        connections: 20,
        frames: |user| unread(user, &format!("{CONFIG_MAPS}/c1"), 50),
    },
    Hoard { name: "user, unread lists", connections: 20, frames: |user| unread(user, CONFIG_MAPS, 50) },
    Hoard {
        name: "user, unread indented JSON",
        connections: 20,
        frames: |user| unread(user, &format!("{THINGS}/deep?pretty=true"), 50),
    },
    Hoard {
        name: "user, unread watches",
        connections: 20,
        frames: |user| unread(user, &format!("{CONFIG_MAPS}?watch=true"), 50),
    },
    Hoard {
        name: "user, unread watches of the history",
        connections: 20,
        frames: |user| unread(user, &format!("{CONFIG_MAPS}?watch=true&resourceVersion=1"), 50),
    },
];

impl Hoard {
    pub(super) async fn run(self, user: Target, tally: Tally) {
        let frames = Bytes::from((self.frames)(user.authorization.as_deref().unwrap_or_default()));
        // Those with many streams are held for ten seconds.
        let pause = DIAL_PAUSE.max(Duration::from_secs(10) / u32::try_from(self.connections).unwrap_or(u32::MAX));
        let mut held = VecDeque::new();
        loop {
            let dialled = tokio::time::timeout(DIAL_DEADLINE, dial(&user, &frames)).await.ok().and_then(Result::ok);
            tally.add(self.name, if dialled.is_some() { "sent" } else { "broken off" });
            held.push_front(dialled);
            if held.len() > self.connections {
                held.pop_back();
            }
            tokio::time::sleep(pause).await;
        }
    }
}

async fn dial(target: &Target, frames: &[u8]) -> Result<TcpStream> {
    let stream = TcpStream::connect(&target.authority).await?;
    if frames.is_empty() {
        return Ok(stream);
    }
    let mut stream: TlsStream<_> = TlsConnector::from(target.tls.clone()).connect(target.name.clone(), stream).await?;
    // A window of one byte for each answer.
    let preface = [&b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"[..], &frame(SETTINGS, 0, 0, &[0, 4, 0, 0, 0, 1])].concat();
    stream.write_all(&preface).await?;
    stream.write_all(frames).await?;
    stream.flush().await?;
    Ok(stream.into_inner().0)
}

fn frame(kind: u8, flags: u8, stream: u32, payload: &[u8]) -> Vec<u8> {
    [&(payload.len() as u64).to_be_bytes()[5..], &[kind, flags], &stream.to_be_bytes(), payload].concat()
}

/// A header in HPACK, as it is.
fn literal(name: &str, value: &str) -> Vec<u8> {
    let mut out = vec![0];
    for text in [name, value] {
        out.push(u8::try_from(text.len()).unwrap_or(u8::MAX).min(127));
        if let Some(rest) = text.len().checked_sub(127) {
            prost::encoding::encode_varint(rest as u64, &mut out);
        }
        out.extend(text.as_bytes());
    }
    out
}

fn request(path: &str) -> Vec<u8> {
    [(":method", "GET"), (":scheme", "https"), (":authority", "bench"), (":path", path)]
        .map(|(name, value)| literal(name, value))
        .concat()
}

fn unread(authorization: &str, path: &str, streams: u32) -> Vec<u8> {
    let credentials = if authorization.is_empty() { Vec::new() } else { literal("authorization", authorization) };
    let head = [request(path), credentials].concat();
    (0..streams).flat_map(|index| frame(HEADERS, END_STREAM | END_HEADERS, 2 * index + 1, &head)).collect()
}

/// Just within 1 MiB, and without its last frame.
fn long_head(stream: u32) -> Vec<u8> {
    let more = frame(CONTINUATION, 0, stream, &literal("x", &"a".repeat(16_000)));
    [frame(HEADERS, 0, stream, &request("/")), more.repeat(60)].concat()
}

/// Each byte is a header of HPACK's static table.
fn packed_head() -> Vec<u8> {
    frame(HEADERS, 0, 1, &[request("/"), vec![0x90; 16_000]].concat())
}

//! The frames of a member's feed, resumed after every interruption.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::{Buf, Bytes, BytesMut};
use http::StatusCode;
use http::header::{ACCEPT_ENCODING, CONTENT_TYPE, RETRY_AFTER};
use http_body_util::BodyExt;
use kube::Client;
use kube::client::Body;
use quorate_api::quorate::media_type::FEED;
use quorate_env::{Backoff, Env};
use serde::Deserialize;
use tower::BoxError;

/// Members send a bookmark every minute, or every four in a large cluster.
const SILENCE_MAX: Duration = Duration::from_secs(290);
const BACKOFF_INITIAL: Duration = Duration::from_millis(200);
const BACKOFF_MAX: Duration = Duration::from_secs(10);

/// By source: the store's revision up to which the feed reflects it.
pub type Revisions = BTreeMap<String, u64>;

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub struct Header {
    cursor: Option<String>,
    bytes: usize,
    pub(super) reset: bool,
    pub(super) gzip: bool,
    /// A bookmark: the frames before it were the newest.
    pub(super) current: bool,
    pub revisions: Revisions,
}

#[derive(Debug)]
pub struct Frame {
    pub header: Header,
    pub(super) payload: Bytes,
}

#[expect(missing_debug_implementations, reason = "kube's client has none")]
pub struct Frames {
    path: &'static str,
    body: Option<Body>,
    unread: BytesMut,
    cursor: Option<String>,
    backoff: Backoff,
    client: Client,
    env: Env,
}

impl Frames {
    pub fn new(path: &'static str, client: &Client, env: &Env) -> Self {
        let backoff = Backoff::new(BACKOFF_INITIAL, BACKOFF_MAX, env.random.clone());
        Self {
            path,
            body: None,
            unread: BytesMut::new(),
            cursor: None,
            backoff,
            client: client.clone(),
            env: env.clone(),
        }
    }

    /// `None` if the API server has no such feed.
    pub async fn next(&mut self) -> Option<Frame> {
        loop {
            // As text: the error cannot be held across the pause.
            match self.try_next().await.map_err(|error| error.to_string()) {
                Ok(frame) => {
                    self.cursor = frame.as_ref().and_then(|frame| frame.header.cursor.clone().or(self.cursor.take()));
                    if frame.as_ref().is_some_and(|frame| frame.header.current) {
                        self.backoff.reset();
                    }
                    return frame;
                }
                Err(error) => {
                    tracing::debug!(error, path = self.path, "the member's feed was interrupted");
                    self.close().await;
                }
            }
        }
    }

    /// The next frame is a snapshot.
    pub(super) async fn start_over(&mut self) {
        self.cursor = None;
        self.close().await;
    }

    async fn close(&mut self) {
        (self.body, self.unread) = (None, BytesMut::new());
        self.env.clock.sleep(self.backoff.next_delay()).await;
    }

    async fn try_next(&mut self) -> Result<Option<Frame>, BoxError> {
        if self.body.is_none() {
            self.body = Box::pin(open(self.path, self.cursor.as_deref(), &self.client, &self.env)).await?;
        }
        let Some(body) = &mut self.body else { return Ok(None) };
        let mut header = None::<Header>;
        loop {
            if header.is_none()
                && let Some(end) = self.unread.iter().position(|byte| *byte == b'\n')
            {
                header = Some(serde_json::from_slice(&self.unread[..end])?);
                self.unread.advance(end + 1);
            }
            if let Some(header) = header.take_if(|header| header.bytes <= self.unread.len()) {
                let payload = self.unread.split_to(header.bytes).freeze();
                if self.unread.is_empty() {
                    // Otherwise it would keep the capacity of a snapshot.
                    self.unread = BytesMut::new();
                }
                return Ok(Some(Frame { header, payload }));
            }
            let frame = self.env.clock.timeout(SILENCE_MAX, body.frame()).await?.ok_or("the member ended it")??;
            self.unread.extend_from_slice(&frame.into_data().unwrap_or_default());
        }
    }
}

async fn open(path: &str, cursor: Option<&str>, client: &Client, env: &Env) -> Result<Option<Body>, BoxError> {
    let request = http::Request::get(format!("{path}?watch=true&after={}", cursor.unwrap_or_default()));
    let request = request.header(ACCEPT_ENCODING, "identity").body(Body::empty())?;
    let response = env.clock.timeout(SILENCE_MAX, client.send(request)).await??;
    let (head, body) = response.into_parts();
    let header = |name| head.headers.get(name).and_then(|value| value.to_str().ok());
    match head.status {
        StatusCode::OK if header(CONTENT_TYPE) == Some(FEED) => Ok(Some(body)),
        StatusCode::OK | StatusCode::FORBIDDEN | StatusCode::NOT_FOUND => Ok(None),
        refused => {
            let seconds = header(RETRY_AFTER).and_then(|text| text.parse().ok()).unwrap_or(0);
            env.clock.sleep(Duration::from_secs(seconds).min(BACKOFF_MAX)).await;
            Err(refused.to_string().into())
        }
    }
}

//! Failed requests, and how long a client stays away after one.

use std::time::Duration;

use http::HeaderMap;
use http::header::RETRY_AFTER;
use kube::client::Body;
use kube::core::Status;
use kube::core::response::StatusDetails;
use quorate_env::Env;

pub(super) const TOO_MANY_REQUESTS: u16 = 429;
/// After a 429 that names no time in seconds. A date would depend on two wall clocks.
pub(super) const DELAY_DEFAULT: Duration = Duration::from_secs(1);
/// One answer cannot keep a client away for longer.
const DELAY_MAX: Duration = Duration::from_secs(60);
/// Clients that were turned down together must not return together.
pub(super) const JITTER: f64 = 0.2;
/// Of a response body that is not a `Status`.
const EXCERPT_BYTES: usize = 200;
/// The reason that kube, too, gives to a response body that is not a `Status`.
const UNPARSED: &str = "Failed to parse error data";

/// A failed request. It displays as the server's message.
#[derive(Clone, Debug, PartialEq)]
pub enum Error {
    /// The server's answer. `code` is the HTTP status, and `details.retry_after_seconds` includes the header.
    Status(Box<Status>),
    /// No usable response arrived in time, for the reason given. A write may have been applied or not.
    NoAnswer(String),
}

impl Eq for Error {}

impl std::error::Error for Error {}

impl std::fmt::Display for Error {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Status(status) if status.reason == UNPARSED => {
                write!(formatter, "HTTP {}: {}", status.code, status.message)
            }
            _ => formatter.write_str(self.message()),
        }
    }
}

impl From<kube::Error> for Error {
    fn from(error: kube::Error) -> Self {
        match error {
            kube::Error::Api(status) => Self::Status(status),
            error => Self::transport(&error),
        }
    }
}

impl Error {
    /// An answer with this HTTP status and message.
    pub fn status(code: u16, message: impl Into<String>) -> Self {
        Self::Status(Box::new(Status { code, message: message.into(), ..Status::failure("", "") }))
    }

    /// No answer, described by the root cause of `error`.
    pub fn transport(error: &(dyn std::error::Error + 'static)) -> Self {
        let cause = std::iter::successors(Some(error), |error| error.source()).last().unwrap_or(error);
        Self::NoAnswer(cause.to_string())
    }

    /// From the parts of a response that is not a success.
    pub fn response(code: u16, headers: &HeaderMap, body: &[u8]) -> Self {
        Self::Status(status_of(code, headers, body))
    }

    /// From a response that is not a success.
    pub async fn read(response: http::Response<Body>) -> Self {
        Self::Status(read_status(response).await)
    }

    /// The HTTP status, if the server answered.
    pub fn code(&self) -> Option<u16> {
        match self {
            Self::Status(status) => Some(status.code),
            Self::NoAnswer(_) => None,
        }
    }

    pub fn message(&self) -> &str {
        match self {
            Self::Status(status) => &status.message,
            Self::NoAnswer(cause) => cause,
        }
    }

    pub fn is_no_answer(&self) -> bool {
        self.code().is_none()
    }

    pub fn is_not_found(&self) -> bool {
        self.code() == Some(404)
    }

    /// A 409: a precondition failed, or the name is taken.
    pub fn is_conflict(&self) -> bool {
        self.code() == Some(409)
    }

    /// A 429: the server runs, and has not acted on the request.
    pub fn is_throttled(&self) -> bool {
        self.code() == Some(TOO_MANY_REQUESTS)
    }

    /// Whether the same request may succeed later: no answer, 429 or 5xx. Repeat a request that is not idempotent only
    /// if it is also [refused](Error::is_refused).
    pub fn is_transient(&self) -> bool {
        matches!(self.code(), None | Some(TOO_MANY_REQUESTS | 500..))
    }

    /// Whether the request is known not to have been carried out: 4xx, except a timeout.
    pub fn is_refused(&self) -> bool {
        matches!(self.code(), Some(code @ 400..500) if code != 408)
    }

    /// How long the server wants to be left alone: the Retry-After of a 429 or 5xx, at most a minute; a second after a
    /// 429 without one; otherwise zero.
    pub fn delay(&self) -> Duration {
        match self {
            Self::Status(status) if self.is_throttled() => requested(status).unwrap_or(DELAY_DEFAULT),
            Self::Status(status) if status.code >= 500 => requested(status).unwrap_or_default(),
            _ => Duration::ZERO,
        }
    }

    /// [`Error::delay`], plus up to a fifth of it at random.
    pub(crate) fn jittered_delay(&self, env: &Env) -> Duration {
        let delay = self.delay();
        if delay.is_zero() { delay } else { env.random.jitter(delay, JITTER) }
    }

    /// Returns the error after the delay that it asks for, with jitter.
    pub async fn wait(self, env: &Env) -> Self {
        let delay = self.jittered_delay(env);
        if !delay.is_zero() {
            env.clock.sleep(delay).await;
        }
        self
    }
}

/// The time that the server has named, bounded.
pub(super) fn requested(status: &Status) -> Option<Duration> {
    let seconds = status.details.as_ref()?.retry_after_seconds;
    (seconds > 0).then(|| Duration::from_secs(seconds.into()).min(DELAY_MAX))
}

pub(super) async fn read_status(response: http::Response<Body>) -> Box<Status> {
    let (head, body) = response.into_parts();
    status_of(head.status.as_u16(), &head.headers, &body.collect_bytes().await.unwrap_or_default())
}

pub(super) fn status_of(code: u16, headers: &HeaderMap, body: &[u8]) -> Box<Status> {
    let mut status: Box<Status> = serde_json::from_slice(body).unwrap_or_else(|_| Status::failure("", "").boxed());
    status.code = code;
    if status.message.is_empty() {
        String::from_utf8_lossy(&body[..body.len().min(EXCERPT_BYTES)]).trim().clone_into(&mut status.message);
        if status.reason.is_empty() {
            UNPARSED.clone_into(&mut status.reason);
        }
    }
    let header = headers.get(RETRY_AFTER).and_then(|value| value.to_str().ok()?.trim().parse::<u64>().ok());
    if let Some(seconds) = header {
        let details = status.details.get_or_insert_with(|| StatusDetails {
            name: String::new(),
            group: String::new(),
            kind: String::new(),
            uid: String::new(),
            causes: Vec::new(),
            retry_after_seconds: 0,
        });
        details.retry_after_seconds = u32::try_from(seconds).unwrap_or(u32::MAX);
    }
    status
}

//! Asks all members at once, and gives up on a silent one within a second.

use std::time::Duration;

use futures::future::join_all;
use http::header::WARNING;
use http::{HeaderMap, HeaderValue, Request, Response};
use http_body_util::BodyExt;
use quorate_api::status::Status;
use quorate_env::Clock;
use serde_json::Value;

use super::merge::Answers;
use crate::client::Error;
use crate::members::MemberCluster;
use crate::routes::{self, Body, BoxError};

/// A member that has not answered by now is pinged, because a large list may rightly take longer than a second.
const PING_AFTER: Duration = Duration::from_millis(100);
const PING_TIMEOUT: Duration = Duration::from_millis(650);
const ANSWER_TIMEOUT: Duration = Duration::from_secs(30);
const ANSWER_BYTES_MAX: usize = 64 << 20;
const WARNING_CHARS_MAX: usize = 300;

/// Reads from members as one user.
#[derive(Clone, Debug)]
pub(super) struct Reader {
    /// The user's identity and the media types that they accept.
    pub(super) headers: HeaderMap,
    pub(super) clock: Clock,
}

/// What the members said to one request.
#[derive(Debug, Default)]
pub(super) struct Gathered {
    pub(super) answers: Answers,
    pub(super) content_type: Option<HeaderValue>,
    failures: Vec<(String, Failure)>,
}

#[derive(Debug)]
pub(super) struct Failure {
    pub(super) error: Error,
    /// The member's own `Status`, which is passed on if no member succeeds.
    status: Option<Box<Status>>,
}

impl From<String> for Failure {
    fn from(message: String) -> Self {
        Self { error: Error::NoAnswer(message), status: None }
    }
}

impl Reader {
    /// A successful response, with its body unread.
    pub(super) async fn open(&self, member: &MemberCluster, url: &str) -> Result<Response<Body>, Failure> {
        if !member.is_reachable() {
            return Err(member.error.clone().into());
        }
        let mut request = Request::get(url).body(kube::client::Body::empty()).map_err(|error| error.to_string())?;
        request.headers_mut().clone_from(&self.headers);
        let response =
            Box::pin(member.client.send(request)).await.map_err(|error| Error::transport(&error).to_string())?;
        let (code, response) = (response.status(), response.map(|body| body.map_err(BoxError::from).boxed_unsync()));
        if code.is_success() {
            return Ok(response);
        }
        let (head, body) = response.into_parts();
        let body = routes::read_up_to(body, ANSWER_BYTES_MAX).await?;
        let status = serde_json::from_slice::<Box<Status>>(&body).ok().filter(|status| status.code == code.as_u16());
        Err(Failure { error: Error::response(code.as_u16(), &head.headers, &body), status })
    }

    /// A member's answer and its content type.
    pub(super) async fn get(&self, member: &MemberCluster, url: &str) -> Result<(Value, Option<HeaderValue>), Failure> {
        let reading = Box::pin(async {
            let (head, body) = self.open(member, url).await?.into_parts();
            let body = routes::read_up_to(body, ANSWER_BYTES_MAX).await;
            let body = body.map_err(|why| format!("cannot read the answer: {why}"))?;
            let answer = serde_json::from_slice(&body).ok().filter(Value::is_object);
            let answer = answer.ok_or_else(|| "the answer is not a JSON object".to_owned())?;
            Ok((answer, head.headers.get(http::header::CONTENT_TYPE).cloned()))
        });
        tokio::select! {
            biased;
            answer = self.clock.timeout(ANSWER_TIMEOUT, reading) => answer.map_err(|elapsed| elapsed.to_string())?,
            () = Box::pin(self.falls_silent(member)) => Err("it did not answer in time".to_owned().into()),
        }
    }

    /// Resolves only if the member does not answer a ping.
    async fn falls_silent(&self, member: &MemberCluster) {
        self.clock.sleep(PING_AFTER).await;
        if self.clock.timeout(PING_TIMEOUT, self.open(member, "/version")).await.is_ok() {
            std::future::pending::<()>().await;
        }
    }

    pub(super) async fn gather(&self, members: &[MemberCluster], url: &str) -> Gathered {
        let mut gathered = Gathered::default();
        for (member, outcome) in members.iter().zip(join_all(members.iter().map(|member| self.get(member, url))).await)
        {
            let name = member.cluster.name().to_owned();
            match outcome {
                Ok((answer, content_type)) => {
                    gathered.content_type = gathered.content_type.or(content_type);
                    gathered.answers.push((name, answer));
                }
                Err(failure) => gathered.failures.push((name, failure)),
            }
        }
        gathered
    }
}

impl Gathered {
    /// The response if no member has succeeded: a refusal rather than a 404, and a 404 rather than silence.
    pub(super) fn refusal(&self) -> Option<Response<Body>> {
        if !self.answers.is_empty() {
            return None;
        }
        let rank = |(_, failure): &&(String, Failure)| (failure.error.is_no_answer(), failure.error.is_not_found());
        let status = match self.failures.iter().min_by_key(rank) {
            None => {
                Status::service_unavailable("the federation has no members; add one with `quorate federation join`")
            }
            Some((_, failure)) if failure.error.is_not_found() => {
                failure.status.as_deref().cloned().unwrap_or_else(Status::unknown_resource)
            }
            Some((name, Failure { error, status, .. })) => Status {
                message: format!("cluster {name}: {error}"),
                ..status.as_deref().cloned().unwrap_or_else(|| Status::service_unavailable(""))
            },
        };
        let mut response = routes::failure(&status);
        self.warn(response.headers_mut(), Error::is_no_answer);
        Some(response)
    }

    /// Adds a warning for each member that is missing from the response. One that lacks the kind or object is not.
    pub(super) fn annotate(&self, mut response: Response<Body>) -> Response<Body> {
        self.warn(response.headers_mut(), |error| !error.is_not_found());
        response
    }

    fn warn(&self, headers: &mut HeaderMap, counts: fn(&Error) -> bool) {
        for (name, failure) in self.failures.iter().filter(|(_, failure)| counts(&failure.error)) {
            let printable = |letter: char| if letter.is_control() { ' ' } else { letter };
            let why: String = failure.error.to_string().chars().take(WARNING_CHARS_MAX).map(printable).collect();
            let why = why.replace('\\', "\\\\").replace('"', "\\\"");
            let warning = format!("299 - \"cluster {name} is missing from this answer: {why}\"");
            if let Ok(value) = HeaderValue::from_bytes(warning.as_bytes()) {
                headers.append(WARNING, value);
            }
        }
    }
}

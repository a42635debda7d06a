//! Renewals as one long request, which the member of a large cluster offers because each then costs it half as much
//! (`docs/decisions/0075-one-connection-and-one-feed.md`).

use std::convert::Infallible;
use std::ops::Range;
use std::time::Duration;

use bytes::Bytes;
use futures::StreamExt;
use http::header::{CONTENT_LENGTH, CONTENT_TYPE};
use http::{HeaderName, Request, Response};
use http_body_util::{BodyExt, StreamBody};
use hyper::body::Frame;
use jiff::Timestamp;
use kube::client::Body;
use quorate_api::quorate::media_type::RENEWALS;
use quorate_env::{Clock, Env};
use tokio::sync::mpsc;

use crate::connection::uplink::Doubt;

/// On the answer to an ordinary renewal.
pub(super) const OFFER: HeaderName = HeaderName::from_static("quorate-renewals");
/// From half an hour's to nearly an hour's, so that nodes do not open their next streams together. The request announces its
/// length, by which the member reserves memory for it.
const LENGTHS: Range<u64> = 180..340;

/// A renewal that has no answer after this has the member probed.
const SLOW: Duration = Duration::from_millis(2500);
/// A connection that breaks later than this after a queued renewal has outlived that renewal's batch.
const COMMITTED_WITHIN: Duration = Duration::from_secs(3);

#[derive(Clone, Copy, PartialEq, Eq)]
enum Answer {
    Committed,
    /// It is in the member's next batch, and the member will say so if that fails.
    Queued,
}

pub(super) struct Stream {
    times: mpsc::Sender<Bytes>,
    answers: Body,
    /// Simulated nodes that share a connection have none.
    doubt: Option<Doubt>,
    left: u64,
    last: Answer,
}

impl Stream {
    /// Opens it with its first renewal. `None` unless that is committed.
    pub(super) async fn open(client: &kube::Client, lease_path: &str, version: &str, env: &Env) -> Option<Self> {
        let left = LENGTHS.start + env.random.below(LENGTHS.end - LENGTHS.start);
        let ((times, body), first) = (piped_body(usize::try_from(left).ok()?).await?, encoded(env.clock.wall()));
        let request = Request::patch(format!("{lease_path}?resourceVersion={version}"))
            .header(CONTENT_TYPE, RENEWALS)
            .header(CONTENT_LENGTH, left * first.len() as u64);
        times.try_send(first).ok()?;
        let response = client.send(request.body(body).ok()?).await.ok().filter(|own| own.status().is_success())?;
        let doubt = response.extensions().get::<Doubt>().cloned();
        let mut stream = Self { times, answers: response.into_body(), doubt, left, last: Answer::Committed };
        stream.answer().await.map(|()| stream)
    }

    /// `None` unless it is committed or queued.
    pub(super) async fn renew(&mut self, now: Timestamp) -> Option<()> {
        self.times.try_send(encoded(now)).ok()?;
        match self.doubt.clone() {
            Some(doubt) => doubt.unless_answered(SLOW, self.answer()).await,
            None => self.answer().await,
        }
    }

    pub(super) fn is_queued(&self) -> bool {
        self.last == Answer::Queued
    }

    /// Resolves if the last renewal was only queued, and may not have been committed.
    pub(super) async fn lost(&mut self, clock: &Clock) {
        let doubtful_until = clock.now() + COMMITTED_WITHIN;
        let is_lost = self.is_queued()
            && match self.answers.frame().await {
                Some(Ok(frame)) => frame.data_ref().is_some_and(|data| data == "-"),
                Some(Err(_broken)) => clock.now() < doubtful_until,
                None => false,
            };
        if !is_lost {
            std::future::pending::<()>().await;
        }
    }

    pub(super) fn is_used_up(&self) -> bool {
        self.left == 0
    }

    async fn answer(&mut self) -> Option<()> {
        self.left = self.left.checked_sub(1)?;
        let answer = self.answers.frame().await?.ok()?.into_data().ok()?;
        self.last = match answer.first()? {
            b'+' => Answer::Committed,
            b'~' => Answer::Queued,
            _ => return None,
        };
        Some(())
    }
}

fn encoded(time: Timestamp) -> Bytes {
    format!("{time:.6}").into()
}

/// kube makes a streamed body only of a response, so this passes one through a client.
async fn piped_body(count: usize) -> Option<(mpsc::Sender<Bytes>, Body)> {
    let (times, mut queued) = mpsc::channel(1);
    let frames = futures::stream::poll_fn(move |context| queued.poll_recv(context)).take(count);
    let mut body = Some(StreamBody::new(frames.map(|time| Ok::<_, Infallible>(Frame::data(time)))));
    let once =
        tower::service_fn(move |_: Request<Body>| std::future::ready(body.take().map(Response::new).ok_or("used")));
    let response = kube::Client::new(once, "default").send(Request::new(Body::empty())).await.ok()?;
    Some((times, response.into_body()))
}

//! Many renewals of one Lease in one request (`docs/decisions/0075-one-connection-and-one-feed.md`).
//!
//! The body of the PATCH is a series of times, sent one by one. Each sets `spec.renewTime` provided that the Lease is
//! still as the time before it, or `?resourceVersion=`, has left it. It is authorized, matched against webhooks and
//! policies, and answered with one frame. The built-in plugins admit the first for all: they read only the user and
//! fields that stay. At anything unusual the response ends, and the node sends an ordinary request.
//!
//! | frame | meaning |
//! |---|---|
//! | `+TAG` | The renewal is committed. |
//! | `~TAG` | It is in the next batch, and the one before it is committed. |
//! | `-` | The renewal that got `~` was not committed in time. This is the last frame. |
//!
//! A ready member gives the tag that a probe would get, which spares the node that probe.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use http::header::CONTENT_TYPE;
use http::{HeaderName, HeaderValue, Method, Response, Version};
use http_body::Frame;
use http_body_util::{BodyExt, StreamBody};
use quorate_api::object::Object;
use quorate_api::quorate::media_type::RENEWALS;
use quorate_api::status::Status;
use quorate_apiserver_admission::Operation;
use quorate_apiserver_auth::authorize::{Detail, Opinion};
use quorate_apiserver_outbound::body::{Body, RequestBody};
use quorate_apiserver_registry::Row;
use quorate_apiserver_storage::Stored;
use serde_json::json;
use tokio::sync::oneshot;

use super::{Asked, RENEW_TIME, is_canonical, is_node_lease};
use crate::call::Call;
use crate::memory::Charged;
use crate::present::typed;
use crate::renewals::{Alarm, Queued, Written, repeat};
use crate::request::Lasting;
use crate::revocation::Revoked;
use crate::verb::write::{Writer, open};

/// On the answer to a renewal: the next ones may be sent as a stream.
const OFFER: HeaderName = HeaderName::from_static("quorate-renewals");
/// As `2026-01-01T00:00:00.000000Z`.
const TIME_BYTES: usize = 27;
const LOST: Bytes = Bytes::from_static(b"-");
/// All streams share an answer for this long.
const ANSWER_LIFE: Duration = Duration::from_secs(1);
/// No longer than a node's watch, for which `chain/revalidate.rs` has the reason.
const LIFE: Duration = Duration::from_hours(1);

#[derive(Clone, Copy)]
enum Answer {
    Committed,
    Queued,
}

impl Answer {
    fn frame(self, call: &Call) -> Bytes {
        let (now, mut latest) = (call.server.env().clock.now(), call.server.renewals().answers.0.lock());
        latest.take_if(|(_, made)| now >= *made + ANSWER_LIFE);
        let make = || {
            let tag = call.routes.probes.and_then(|probes| (probes.tag)(call)).unwrap_or_default();
            (["+", "~"].map(|sign| [sign, &tag].concat().into()), now)
        };
        latest.get_or_insert_with(make).0[self as usize].clone()
    }
}

pub(crate) fn is_asked(call: &Call) -> bool {
    is_node_lease(&call.info)
        && call.parts.method == Method::PATCH
        && call.parts.headers.get(CONTENT_TYPE).is_some_and(|kind| kind == RENEWALS)
}

/// A stream pays only where renewals are many. Those that are audited need a request each.
pub(crate) fn offer(call: &Call, mut response: Response<Body>) -> Response<Body> {
    if call.parts.version == Version::HTTP_2 && !call.audit.is_on() && call.server.renewals().are_many() {
        response.headers_mut().insert(OFFER, HeaderValue::from_static("stream"));
    }
    response
}

pub(crate) async fn handle(call: &mut Call, row: &Arc<Row>) -> Result<Response<Body>, Status> {
    if call.audit.is_on() || call.query.has("dryRun") || call.fence.is_some() || !call.info.subresource.is_empty() {
        return Err(Status::bad_request(
            "audited renewals and dry runs cannot be streamed; send a merge patch for each",
        ));
    }
    let mut body = call.take_body();
    let invalid =
        || Status::bad_request("expected a time such as 2026-01-01T00:00:00.000000Z in each frame of the body");
    let patch = json!({"spec": {RENEW_TIME: next_time(&mut body).await.ok_or_else(invalid)?}});
    let writer = Writer::of_path(call, row, false);
    let prepared = Box::pin(writer.decoded(Asked::MergePatch(&patch), &call.manager())).await?;
    let prepared = prepared.filter(|(stored, _)| stored.revision.to_string() == call.query.get("resourceVersion"));
    let why = "the Lease has changed, or its renewal needs more than a new time; send a merge patch";
    let stored = writer.commit_renewal(prepared).await?;
    let stored = stored.ok_or_else(|| Status::conflict(&row.group_resource, &call.info.name, why))?;

    let (outline, alarm) = (writer.outline(&stored)?, Alarm::default());

    let (server, revoked) = (call.server.clone(), call.parts.extensions.remove::<Revoked>().unwrap_or_default());
    let raised = Arc::clone(&alarm);
    // The set polls its member only when that is woken, so a renewal takes none of these shared locks.
    let interruption = FuturesUnordered::from_iter([async move {
        tokio::select! {
            () = server.env().clock.sleep(LIFE) => {}
            () = server.closing().cancelled() => {}
            () = server.cut_off() => {}
            () = revoked.0.cancelled() => {}
            () = raised.cancelled() => {}
        }
    }]);
    let renewer = Renewer { call: call.outline(), row: Arc::clone(row), body, stored, outline, queued: None, alarm };
    let rest = futures::stream::unfold(Some((Box::new(renewer), interruption)), |state| async move {
        let (mut renewer, mut interruption) = state?;
        let time = tokio::select! {
            biased;
            _ = interruption.next() => None,
            time = next_time(&mut renewer.body) => time,
        };
        if renewer.settle().await.is_none() {
            return Some((LOST, None));
        }
        let answer = renewer.renew(&time?).await?;
        Some((answer.frame(&renewer.call), Some((renewer, interruption))))
    });
    let answers = futures::stream::iter([Answer::Committed.frame(call)]).chain(rest);
    let answers = answers.map(|answer| Ok::<_, Infallible>(Frame::data(answer)));
    let mut response = typed(Body::boxed(StreamBody::new(answers)), RENEWALS);
    response.extensions_mut().insert(Charged);
    response.extensions_mut().insert(Lasting);
    Ok(response)
}

/// `None` at the end of the body, and for anything but a time.
async fn next_time(body: &mut RequestBody) -> Option<String> {
    let mut time = Vec::with_capacity(TIME_BYTES);
    while time.len() < TIME_BYTES {
        let data = body.frame().await?.ok()?.into_data().ok()?;
        time.extend_from_slice(data.get(..).filter(|data| data.len() <= TIME_BYTES)?);
    }
    String::from_utf8(time).ok().filter(|time| is_canonical(time))
}

struct Renewer {
    call: Call,
    row: Arc<Row>,
    body: RequestBody,
    /// As the last committed renewal has left it.
    stored: Stored,
    outline: Object,
    /// The value of a renewal that was answered before its commit. Its outcome is read only in the next turn, so that a
    /// commit wakes neither the stream nor its connection.
    queued: Option<(Bytes, oneshot::Receiver<Written>)>,
    alarm: Alarm,
}

impl Renewer {
    /// `None` unless the last renewal is committed.
    async fn settle(&mut self) -> Option<()> {
        let Some((value, written)) = self.queued.take() else { return Some(()) };
        let revision = tokio::select! {
            biased;
            written = written => written.ok()?.ok()??,
            () = self.alarm.cancelled() => return None,
        };
        self.stored = open(self.stored.key.clone(), value, revision).ok()?;
        Some(())
    }

    /// `None` if it is refused or has failed.
    async fn renew(&mut self, time: &str) -> Option<Answer> {
        let verdict = self.call.server.authorizer().judge(&self.call.attributes(), Detail::Bare).await;
        if verdict.opinion != Opinion::Allow {
            return None;
        }
        let writer = Writer::of_path(&self.call, &self.row, false);
        let request = writer.admission(Operation::Update, writer.name, Some(&self.outline));
        if Box::pin(self.call.server.admission().has_webhook_or_policy(&request, &self.outline)).await.ok()? {
            return None;
        }
        let value = repeat::with_times(&self.stored, time, &format!("{:.0}", self.call.now()))?;
        let (renewals, now) = (self.call.server.renewals(), self.call.server.env().clock.now());
        if !renewals.are_prompt() {
            self.stored = writer.commit_renewal(Some((self.stored.clone(), value))).await.ok()??;
            return Some(Answer::Committed);
        }
        let queued = Queued { alarm: Arc::clone(&self.alarm), since: now };
        let written = renewals.submit(&self.stored, value.clone(), Some(queued))?;
        self.queued = Some((value, written));
        Some(Answer::Queued)
    }
}

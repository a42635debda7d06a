//! What is measured and logged of a request.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::Bytes;
use http::header::CONTENT_TYPE;
use http::{Response, StatusCode};
use http_body::{Frame, SizeHint};
use prometheus::IntGauge;
use quorate_api::resource::Verb;
use quorate_api::route::{Action, PathMethod};
use quorate_apiserver_outbound::body::{Body, BoxError};
use quorate_apiserver_pki::identity::{ANONYMOUS, Identity};
use quorate_apiserver_registry::Row;
use tracing::Span;

use crate::call::Call;
use crate::request::stages::{Stage, Stages};
use crate::request::{Lasting, scope};
use crate::server::Server;

/// Slower requests are logged with what they were and where the time went.
const SLOW_REQUEST: Duration = Duration::from_millis(500);
const COMPONENT: &str = "apiserver";

/// One request under observation, until its answer has been sent or nobody wants it any more.
pub(crate) struct Observation {
    server: Server,
    stages: Arc<Stages>,
    verb: &'static str,
    /// Only rows that exist become label values: what callers make up must not grow the metrics.
    row: Option<Arc<Row>>,
    subresource: String,
    scope: &'static str,
    dry_run: &'static str,
    kind: Kind,
    uri: String,
    audit_id: String,
    /// None until there is an answer; dropped without one the request counts as aborted.
    code: Option<StatusCode>,
    sent_bytes: usize,
    /// Anybody can be slow on purpose, and with a long URI.
    is_of_stranger: bool,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Kind {
    ReadOnly,
    Mutating,
    LongRunning,
}

impl Observation {
    pub(crate) fn begin(call: &Call) -> Self {
        let info = &call.info;
        let row = call.server.registry().row(&info.group_version(), &info.resource).cloned();
        let has_subresource = row.as_ref().is_some_and(|row| row.subresource(&info.subresource).is_some());
        let observation = Self {
            server: call.server.clone(),
            stages: Arc::clone(&call.stages),
            verb: metric_verb(call),
            subresource: if has_subresource { info.subresource.clone() } else { String::new() },
            scope: if row.is_some() { scope(info) } else { "" },
            dry_run: if row.is_some() && call.query.has("dryRun") { "All" } else { "" },
            row,
            kind: match (crate::request::is_long_running(info), crate::request::is_read(info)) {
                (true, _) => Kind::LongRunning,
                (false, true) => Kind::ReadOnly,
                (false, false) => Kind::Mutating,
            },
            uri: loggable(call),
            audit_id: call.audit_id.clone(),
            code: None,
            sent_bytes: 0,
            is_of_stranger: true,
        };
        observation.in_flight().inc();
        observation
    }

    fn in_flight(&self) -> IntGauge {
        let metrics = self.server.metrics();
        match self.kind {
            Kind::ReadOnly => metrics.inflight.with_label_values(&["readOnly"]),
            Kind::Mutating => metrics.inflight.with_label_values(&["mutating"]),
            Kind::LongRunning => metrics.long_running.with_label_values(&self.about()),
        }
    }

    fn about(&self) -> [&str; 7] {
        let names = self.row.as_ref().map(|row| [&*row.resource.group, &row.version, &row.resource.plural]);
        let [group, version, resource] = names.unwrap_or_default();
        [self.verb, group, version, resource, &self.subresource, self.scope, COMPONENT]
    }

    pub(crate) fn span(&self) -> Span {
        tracing::info_span!("request", audit_id = self.audit_id, verb = self.verb, uri = self.uri)
    }

    /// Counts the answer; its time and size are counted when its body ends.
    pub(crate) fn end(mut self, caller: &Identity, response: Response<Body>) -> Response<Body> {
        self.is_of_stranger = caller.user.is_empty() || caller.user == ANONYMOUS;
        let code = response.status();
        self.code = Some(code);
        let (metrics, about) = (self.server.metrics(), self.about());
        metrics.requests.with_label_values(&[&about[..], &[self.dry_run, code.as_str()]].concat()).inc();
        if self.stages.passed(Stage::Terminated).is_some() {
            metrics.terminations.with_label_values(&[&about[..], &[code.as_str()]].concat()).inc();
        }
        if self.row.as_ref().is_some_and(|row| row.deprecation().is_some()) {
            let [_, group, version, resource, subresource, ..] = about;
            metrics.deprecated.with_label_values(&[group, version, resource, subresource, ""]).set(1);
        }
        let (took, code) = (self.stages.took(), code.as_u16());
        tracing::debug!(audit_id = self.audit_id, verb = self.verb, uri = self.uri, code, ?took, "request");
        if response.extensions().get::<Lasting>().is_some() {
            return response;
        }
        response.map(|body| Body::boxed(Observed { body, observation: self }))
    }

    fn sent(&self, code: StatusCode) {
        let (metrics, about, took) = (self.server.metrics(), self.about(), self.stages.took());
        metrics.latency.with_label_values(&[&about[..], &[self.dry_run]].concat()).observe(took.as_secs_f64());
        let worked = took.saturating_sub(self.stages.queued());
        metrics.sli_latency.with_label_values(&about).observe(worked.as_secs_f64());
        if self.kind == Kind::ReadOnly {
            let bytes = u32::try_from(self.sent_bytes).unwrap_or(u32::MAX);
            metrics.response_sizes.with_label_values(&about).observe(bytes.into());
        }
        // Time in a queue is left to the metrics: a flood must not flood the log too.
        if worked >= SLOW_REQUEST
            && !self.is_of_stranger
            && let Some(left_out) = self.server.slow_requests().admit(self.server.env().clock.wall())
        {
            tracing::warn!(
                audit_id = self.audit_id,
                verb = self.verb,
                uri = self.uri,
                code = code.as_u16(),
                took_ms = u64::try_from(took.as_millis()).unwrap_or(u64::MAX),
                stages = self.stages.describe(),
                left_out = (left_out > 0).then_some(left_out),
                "slow request"
            );
        }
    }
}

impl Drop for Observation {
    fn drop(&mut self) {
        self.in_flight().dec();
        match self.code {
            Some(_) if self.kind == Kind::LongRunning => {}
            Some(code) => self.sent(code),
            None => {
                let [labels @ .., _component] = self.about();
                self.server.metrics().aborted.with_label_values(&labels).inc();
                let stages = self.stages.describe();
                tracing::debug!(
                    audit_id = self.audit_id,
                    verb = self.verb,
                    uri = self.uri,
                    stages,
                    "the caller went away"
                );
            }
        }
    }
}

struct Observed {
    body: Body,
    observation: Observation,
}

impl http_body::Body for Observed {
    type Data = Bytes;
    type Error = BoxError;

    fn poll_frame(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, BoxError>>> {
        let polled = Pin::new(&mut self.body).poll_frame(context);
        if let Poll::Ready(Some(Ok(frame))) = &polled {
            self.observation.sent_bytes += frame.data_ref().map_or(0, Bytes::len);
        }
        polled
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

/// What is logged of the URI: a command line may hold a password.
fn loggable(call: &Call) -> String {
    let uri = &call.parts.uri;
    if call.info.subresource == "exec" { uri.path().to_owned() } else { uri.to_string() }
}

/// As upstream's metrics name it: streams that take over the connection are one verb whatever their method.
fn metric_verb(call: &Call) -> &'static str {
    let info = &call.info;
    let is_apply = |kind: &http::HeaderValue| kind.as_bytes().starts_with(b"application/apply-patch+");
    if info.is_resource && matches!(info.subresource.as_str(), "attach" | "exec" | "portforward" | "proxy") {
        return "CONNECT";
    }
    match info.action {
        Action::Resource(Verb::Get) | Action::Path(PathMethod::Get) => "GET",
        Action::Resource(Verb::List) => "LIST",
        Action::Resource(Verb::Watch) => "WATCH",
        Action::Resource(Verb::Create) | Action::Path(PathMethod::Post) => "POST",
        Action::Resource(Verb::Update) | Action::Path(PathMethod::Put) => "PUT",
        Action::Resource(Verb::Patch) if call.parts.headers.get(CONTENT_TYPE).is_some_and(is_apply) => "APPLY",
        Action::Resource(Verb::Patch) | Action::Path(PathMethod::Patch) => "PATCH",
        Action::Resource(Verb::Delete) | Action::Path(PathMethod::Delete) => "DELETE",
        Action::Resource(Verb::DeleteCollection) => "DELETE",
        Action::Path(PathMethod::Head | PathMethod::Options) | Action::Unknown => "OTHER",
    }
}

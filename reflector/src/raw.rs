//! The list-and-watch protocol, over objects as JSON bytes.

use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use futures::{AsyncBufRead, AsyncBufReadExt, AsyncReadExt, TryStreamExt};
use http_body_util::BodyExt;
use kube::api::{ListParams, WatchParams};
use kube::core::{Request, Status};
use quorate_env::Clock;

use crate::client::{Error, PAGES_MAX, typed};
use crate::item::{Event, Failure, Stage};
use crate::page::{self, Page};

/// What kube asks the server for unless the caller chooses.
const WATCH_SECONDS: u32 = 290;
/// A connection that stays silent for this long beyond the watch's own timeout is dead.
const IDLE_MARGIN: Duration = Duration::from_secs(5);
/// On a watch that gets no periodic bookmarks, because its client has said that it probes the connection.
const QUIET: &str = "quorate-quiet";
const NO_VERSION: &str = "it has no resourceVersion";
/// The largest watch event of a remote server, in bytes.
const REMOTE_EVENT_MAX: u64 = 16 << 20;
/// KEP-5958. A server that does not know the parameter ignores it.
const WITHOUT_MANAGED_FIELDS: &str = ";drop=metadata.managedFields";

pub(crate) struct Lines {
    body: Pin<Box<dyn AsyncBufRead + Send>>,
    idle_limit: Duration,
}

#[derive(Default)]
pub(crate) enum State {
    #[default]
    Start,
    /// Without a page before the first one is fetched.
    Listing(Option<Page>),
    Resuming(String),
    Watching(String, Lines),
}

pub(crate) enum Step {
    Event(Event<Bytes>),
    /// A request succeeded, or a bookmark arrived.
    Advanced,
    /// The server ended the watch, or the connection is dead.
    Ended,
    Failed(Failure),
}

/// What to list and watch, and where.
pub(crate) struct Source {
    pub(crate) client: kube::Client,
    pub(crate) request: Request,
    pub(crate) labels: Option<String>,
    pub(crate) fields: Option<String>,
    pub(crate) timeout_seconds: Option<u32>,
    pub(crate) page_size: u32,
    pub(crate) metadata_only: bool,
    /// Without `metadata.managedFields`.
    pub(crate) is_lean: bool,
    /// The revision up to which the consumer has dealt with every event.
    pub(crate) consumed: Arc<AtomicU64>,
    /// The deadline of a request. Set only by [`crate::Watch::remote`], which lists what else differs.
    pub(crate) remote_timeout: Option<Duration>,
    pub(crate) clock: Clock,
}

/// After a 410 the watch lists again, and otherwise it resumes.
fn interrupted(stage: Stage, error: Error, version: String) -> (Step, State) {
    let failure = Failure { stage, error };
    let next = if failure.is_expired() { State::Start } else { State::Resuming(version) };
    (Step::Failed(failure), next)
}

fn start_over(stage: Stage, error: Error) -> (Step, State) {
    (Step::Failed(Failure { stage, error }), State::Start)
}

impl Source {
    pub(crate) fn is_remote(&self) -> bool {
        self.remote_timeout.is_some()
    }

    /// Garbage from a remote server counts as its answer, and so leads to a new list.
    pub(crate) fn invalid(&self, cause: &dyn std::fmt::Display) -> Error {
        let message = format!("invalid list or watch event: {cause}");
        if self.is_remote() { Error::status(500, message) } else { Error::NoAnswer(message) }
    }

    async fn within<T>(&self, request: impl Future<Output = kube::Result<T>>) -> Result<T, Error> {
        let Some(timeout) = self.remote_timeout else { return Ok(request.await?) };
        Ok(self.clock.timeout(timeout, request).await.map_err(|elapsed| Error::transport(&elapsed))??)
    }

    pub(crate) async fn step(&self, state: State) -> (Step, State) {
        if let State::Resuming(version) | State::Watching(version, _) = &state {
            self.consumed.store(version.parse().unwrap_or(0), Ordering::Release);
        }
        match state {
            State::Start => (Step::Event(Event::Init), State::Listing(None)),
            State::Listing(None) => self.fetch(None, 0).await,
            State::Listing(Some(mut page)) => {
                if let Some(item) = page.items.pop_front() {
                    return (Step::Event(Event::InitApply(item)), State::Listing(Some(page)));
                }
                let present = |text: Option<String>| text.filter(|text| !text.is_empty());
                match (present(page.metadata.next), present(page.metadata.resource_version)) {
                    (Some(token), _) => self.fetch(Some(token), page.index + 1).await,
                    (None, Some(version)) => (Step::Event(Event::InitDone), State::Resuming(version)),
                    (None, None) => start_over(Stage::List, self.invalid(&NO_VERSION)),
                }
            }
            State::Resuming(version) => match self.within(Box::pin(self.open(&version))).await {
                Ok(lines) => (Step::Advanced, State::Watching(version, lines)),
                Err(error) => interrupted(Stage::Open, error, version),
            },
            State::Watching(version, lines) => self.read(version, lines).await,
        }
    }

    async fn fetch(&self, continue_token: Option<String>, index: usize) -> (Step, State) {
        if self.is_remote() && index >= PAGES_MAX {
            return start_over(Stage::List, Error::status(413, format!("a list exceeds {PAGES_MAX} pages")));
        }

        match self.within(Box::pin(self.list(continue_token))).await {
            Ok(page) => {
                self.consumed.store(0, Ordering::Release);
                (Step::Advanced, State::Listing(Some(Page { index, ..page })))
            }
            Err(error) => {
                let failure = Failure { stage: Stage::List, error };
                self.consumed.store(if failure.is_refusal() { u64::MAX } else { 0 }, Ordering::Release);
                (Step::Failed(failure), State::Start)
            }
        }
    }

    async fn list(&self, continue_token: Option<String>) -> kube::Result<Page> {
        let params = ListParams {
            label_selector: self.labels.clone(),
            field_selector: self.fields.clone(),
            limit: Some(self.page_size),
            continue_token,
            ..ListParams::default()
        };
        let request = if self.metadata_only { self.request.list_metadata(&params) } else { self.request.list(&params) };
        let body = self.send(request.map_err(kube::Error::BuildRequest)?).await?.into_body();
        page::list(body.collect_bytes().await?).map_err(kube::Error::SerdeError)
    }

    async fn open(&self, version: &str) -> kube::Result<Lines> {
        let params = WatchParams {
            label_selector: self.labels.clone(),
            field_selector: self.fields.clone(),
            timeout: self.timeout_seconds.map(|seconds| seconds.min(WATCH_SECONDS)),
            ..WatchParams::default()
        };
        let request = if self.metadata_only {
            self.request.watch_metadata(&params, version)
        } else {
            self.request.watch(&params, version)
        };
        let mut request = request.map_err(kube::Error::BuildRequest)?;
        // kube refuses longer timeouts, because its own client reads for no longer.
        if let Some(seconds) = self.timeout_seconds.filter(|seconds| *seconds > WATCH_SECONDS) {
            let short = format!("timeoutSeconds={WATCH_SECONDS}");
            let uri = request.uri().to_string().replacen(&short, &format!("timeoutSeconds={seconds}"), 1);
            *request.uri_mut() = uri.parse().map_err(|error| kube::Error::HttpError(http::Error::from(error)))?;
        }
        // The client's decompression stops after the first of a watch's gzip members.
        request.headers_mut().insert(http::header::ACCEPT_ENCODING, http::HeaderValue::from_static("identity"));
        let (head, body) = self.send(request).await?.into_parts();
        // A longer watch gets bookmarks meanwhile, unless it is quiet.
        let seconds = self.timeout_seconds.unwrap_or(WATCH_SECONDS);
        let seconds = if head.headers.contains_key(QUIET) { seconds } else { seconds.min(WATCH_SECONDS) };
        Ok(Lines {
            body: Box::pin(body.into_data_stream().map_err(std::io::Error::other).into_async_read()),
            idle_limit: Duration::from_secs(seconds.into()) + IDLE_MARGIN,
        })
    }

    async fn send(&self, mut request: http::Request<Vec<u8>>) -> kube::Result<http::Response<kube::client::Body>> {
        if self.is_lean {
            let accept = request.headers().get(http::header::ACCEPT).and_then(|accept| accept.to_str().ok());
            let accept = format!("{}{WITHOUT_MANAGED_FIELDS}", accept.unwrap_or("application/json"));
            let accept = accept.try_into().map_err(|error| kube::Error::HttpError(http::Error::from(error)))?;
            request.headers_mut().insert(http::header::ACCEPT, accept);
        }
        typed::successful(&self.client, request).await
    }

    async fn read(&self, version: String, mut lines: Lines) -> (Step, State) {
        let mut line = Vec::new();
        let mut body = (&mut lines.body).take(if self.is_remote() { REMOTE_EVENT_MAX } else { u64::MAX });
        match self.clock.timeout(lines.idle_limit, body.read_until(b'\n', &mut line)).await {
            Ok(Ok(_)) if line.ends_with(b"\n") => {}
            Ok(Err(error)) => return interrupted(Stage::Read, Error::transport(&error), version),
            _ if body.limit() == 0 => {
                let error = Error::status(413, format!("a watch event exceeds {REMOTE_EVENT_MAX} bytes"));
                return interrupted(Stage::Read, error, version);
            }
            Ok(Ok(_)) | Err(_) => return (Step::Ended, State::Resuming(version)),
        }

        let (kind, object) = match page::event(line.into()) {
            Ok(event) => event,
            Err(error) => return interrupted(Stage::Read, self.invalid(&error), version),
        };
        if kind == "ERROR" {
            let status = serde_json::from_slice::<Box<Status>>(&object);
            return interrupted(Stage::Read, status.map_or_else(|error| self.invalid(&error), Error::Status), version);
        }

        let Some(version) = page::resource_version(&object) else {
            return start_over(Stage::Read, self.invalid(&NO_VERSION));
        };
        let step = match kind.as_str() {
            "ADDED" | "MODIFIED" => Step::Event(Event::Apply(object)),
            "DELETED" => Step::Event(Event::Delete(object)),
            _ => Step::Advanced,
        };
        (step, State::Watching(version, lines))
    }
}

//! The list-and-watch protocol, over objects as JSON bytes.

use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use futures::stream::BoxStream;
use futures::{AsyncBufRead, AsyncBufReadExt, AsyncReadExt, StreamExt, TryStreamExt};
use http_body_util::BodyExt;
use kube::api::{ListParams, WatchParams};
use kube::core::{Request, Status};
use kube::runtime::watcher::{Config, Error, Event};
use quorate_env::Clock;

use crate::client::{PAGES_MAX, typed};
use crate::page::{self, Page};

/// What kube asks the server for unless the caller chooses.
const WATCH_SECONDS: u32 = 290;
/// A connection that stays silent for this long beyond the watch's own timeout is dead.
const IDLE_MARGIN: Duration = Duration::from_secs(5);
/// On a watch that gets no periodic bookmarks, because its client has said that it probes the connection.
const QUIET: &str = "quorate-quiet";
const GONE: u16 = 410;
/// The largest watch event of a remote server, in bytes.
const REMOTE_EVENT_MAX: u64 = 16 << 20;
/// KEP-5958. A server that does not know the parameter ignores it.
const WITHOUT_MANAGED_FIELDS: &str = ";drop=metadata.managedFields";

type Item = Result<Event<Bytes>, Error>;

struct Lines {
    body: Pin<Box<dyn AsyncBufRead + Send>>,
    idle_limit: Duration,
}

enum State {
    Start,
    /// Without a page before the first one is fetched.
    Listing(Option<Page>),
    Resuming(String),
    Watching(String, Lines),
}

#[derive(Default)]
pub(crate) struct Shape {
    /// Without `metadata.managedFields`.
    pub(crate) is_lean: bool,
    /// The revision up to which the consumer has dealt with every event.
    pub(crate) consumed: Arc<AtomicU64>,
    /// The deadline of a request. Set only by [`crate::remote_watcher`], which lists what else differs.
    pub(crate) remote_timeout: Option<Duration>,
}

struct Source {
    shape: Shape,
    client: kube::Client,
    request: Request,
    config: Config,
    metadata_only: bool,
    /// Only its monotonic time is used, which is tokio's in a simulation too.
    clock: Clock,
}

pub(crate) fn watch(
    client: kube::Client,
    path: String,
    config: Config,
    metadata_only: bool,
    shape: Shape,
) -> BoxStream<'static, Item> {
    let source = Source { shape, client, request: Request::new(path), config, metadata_only, clock: Clock::real() };
    let next = |(source, mut state, delay): (Source, State, Option<Duration>)| async move {
        if let Some(delay) = delay {
            source.clock.sleep(delay).await;
        }
        loop {
            match source.step(state).await {
                (Some(item), next) => {
                    let delay = item.as_ref().err().and_then(retry_after).filter(|_| !source.is_remote());
                    return Some((item, (source, next, delay)));
                }
                (None, next) => state = next,
            }
        }
    };
    futures::stream::unfold((source, State::Start, None), next).boxed()
}

fn retry_after(error: &Error) -> Option<Duration> {
    match error {
        Error::InitialListFailed(error) | Error::WatchStartFailed(error) => typed::retry_after(error),
        Error::WatchError(status) => typed::throttled_for(status),
        Error::WatchFailed(_) | Error::NoResourceVersion => None,
    }
}

fn too_large(message: &str) -> kube::Error {
    kube::Error::Api(Box::new(Status { code: 413, ..Status::failure(message, "") }))
}

impl Source {
    fn is_remote(&self) -> bool {
        self.shape.remote_timeout.is_some()
    }

    async fn within<T>(&self, request: impl Future<Output = kube::Result<T>>) -> kube::Result<T> {
        let Some(timeout) = self.shape.remote_timeout else { return request.await };
        self.clock.timeout(timeout, request).await.map_err(|elapsed| kube::Error::Service(elapsed.into()))?
    }

    async fn step(&self, state: State) -> (Option<Item>, State) {
        if let State::Resuming(version) | State::Watching(version, _) = &state {
            self.shape.consumed.store(version.parse().unwrap_or(0), Ordering::Release);
        }
        match state {
            State::Start => (Some(Ok(Event::Init)), State::Listing(None)),
            State::Listing(None) => self.fetch(None, 0).await,
            State::Listing(Some(mut page)) => {
                if let Some(item) = page.items.pop_front() {
                    return (Some(Ok(Event::InitApply(item))), State::Listing(Some(page)));
                }
                let present = |text: Option<String>| text.filter(|text| !text.is_empty());
                match (present(page.metadata.next), present(page.metadata.resource_version)) {
                    (Some(token), _) => self.fetch(Some(token), page.index + 1).await,
                    (None, Some(version)) => (Some(Ok(Event::InitDone)), State::Resuming(version)),
                    (None, None) => (Some(Err(Error::NoResourceVersion)), State::Start),
                }
            }
            State::Resuming(version) => match self.within(Box::pin(self.open(&version))).await {
                Ok(lines) => (None, State::Watching(version, lines)),
                Err(error) => {
                    let is_gone = matches!(&error, kube::Error::Api(status) if status.code == GONE);
                    let next = if is_gone { State::Start } else { State::Resuming(version) };
                    (Some(Err(Error::WatchStartFailed(error))), next)
                }
            },
            State::Watching(version, lines) => self.read(version, lines).await,
        }
    }

    async fn fetch(&self, continue_token: Option<String>, index: usize) -> (Option<Item>, State) {
        if self.is_remote() && index >= PAGES_MAX {
            let error = too_large(&format!("a list exceeds {PAGES_MAX} pages"));
            return (Some(Err(Error::InitialListFailed(error))), State::Start);
        }

        match self.within(Box::pin(self.list(continue_token))).await {
            Ok(page) => {
                self.shape.consumed.store(0, Ordering::Release);
                (None, State::Listing(Some(Page { index, ..page })))
            }
            Err(error) => {
                if !self.is_remote() && matches!(&error, kube::Error::Api(status) if status.is_forbidden()) {
                    tracing::warn!(%error, "a list was forbidden");
                }
                let is_refused = matches!(&error, kube::Error::Api(status) if matches!(status.code, 403 | 404));
                self.shape.consumed.store(if is_refused { u64::MAX } else { 0 }, Ordering::Release);
                (Some(Err(Error::InitialListFailed(error))), State::Start)
            }
        }
    }

    async fn list(&self, continue_token: Option<String>) -> kube::Result<Page> {
        let params = ListParams {
            label_selector: self.config.label_selector.clone(),
            field_selector: self.config.field_selector.clone(),
            limit: self.config.page_size,
            continue_token,
            ..ListParams::default()
        };
        let request = if self.metadata_only { self.request.list_metadata(&params) } else { self.request.list(&params) };
        let body = self.send(request.map_err(kube::Error::BuildRequest)?).await?.into_body();
        page::list(body.collect_bytes().await?).map_err(kube::Error::SerdeError)
    }

    async fn open(&self, version: &str) -> kube::Result<Lines> {
        let params = WatchParams {
            label_selector: self.config.label_selector.clone(),
            field_selector: self.config.field_selector.clone(),
            timeout: self.config.timeout.map(|seconds| seconds.min(WATCH_SECONDS)),
            ..WatchParams::default()
        };
        let request = if self.metadata_only {
            self.request.watch_metadata(&params, version)
        } else {
            self.request.watch(&params, version)
        };
        let mut request = request.map_err(kube::Error::BuildRequest)?;
        // kube refuses longer timeouts, because its own client reads for no longer.
        if let Some(seconds) = self.config.timeout.filter(|seconds| *seconds > WATCH_SECONDS) {
            let short = format!("timeoutSeconds={WATCH_SECONDS}");
            let uri = request.uri().to_string().replacen(&short, &format!("timeoutSeconds={seconds}"), 1);
            *request.uri_mut() = uri.parse().map_err(|error| kube::Error::HttpError(http::Error::from(error)))?;
        }
        // The client's decompression stops after the first of a watch's gzip members.
        request.headers_mut().insert(http::header::ACCEPT_ENCODING, http::HeaderValue::from_static("identity"));
        let (head, body) = self.send(request).await?.into_parts();
        // A longer watch gets bookmarks meanwhile, unless it is quiet.
        let seconds = self.config.timeout.unwrap_or(WATCH_SECONDS);
        let seconds = if head.headers.contains_key(QUIET) { seconds } else { seconds.min(WATCH_SECONDS) };
        Ok(Lines {
            body: Box::pin(body.into_data_stream().map_err(std::io::Error::other).into_async_read()),
            idle_limit: Duration::from_secs(seconds.into()) + IDLE_MARGIN,
        })
    }

    async fn send(&self, mut request: http::Request<Vec<u8>>) -> kube::Result<http::Response<kube::client::Body>> {
        if self.shape.is_lean {
            let accept = request.headers().get(http::header::ACCEPT).and_then(|accept| accept.to_str().ok());
            let accept = format!("{}{WITHOUT_MANAGED_FIELDS}", accept.unwrap_or("application/json"));
            let accept = accept.try_into().map_err(|error| kube::Error::HttpError(http::Error::from(error)))?;
            request.headers_mut().insert(http::header::ACCEPT, accept);
        }
        typed::successful(&self.client, request).await
    }

    async fn read(&self, version: String, mut lines: Lines) -> (Option<Item>, State) {
        let mut line = Vec::new();
        let failed = |error, version| (Some(Err(Error::WatchFailed(error))), State::Resuming(version));
        let mut body = (&mut lines.body).take(if self.is_remote() { REMOTE_EVENT_MAX } else { u64::MAX });
        match self.clock.timeout(lines.idle_limit, body.read_until(b'\n', &mut line)).await {
            Ok(Ok(_)) if line.ends_with(b"\n") => {}
            Ok(Err(error)) => return failed(kube::Error::ReadEvents(error), version),
            _ if body.limit() == 0 => {
                return failed(too_large(&format!("a watch event exceeds {REMOTE_EVENT_MAX} bytes")), version);
            }
            // The server ended the watch, or the connection is dead.
            _ if self.is_remote() => {
                return failed(kube::Error::ReadEvents(std::io::ErrorKind::UnexpectedEof.into()), version);
            }
            Ok(Ok(_)) | Err(_) => return (None, State::Resuming(version)),
        }
        let (kind, object) = match page::event(line.into()) {
            Ok(event) => event,
            Err(error) => return failed(kube::Error::SerdeError(error), version),
        };
        if kind == "ERROR" {
            return match serde_json::from_slice::<Status>(&object) {
                Ok(status) => {
                    let next = if status.code == GONE { State::Start } else { State::Resuming(version) };
                    (Some(Err(Error::WatchError(Box::new(status)))), next)
                }
                Err(error) => failed(kube::Error::SerdeError(error), version),
            };
        }
        let Some(version) = page::resource_version(&object) else {
            return (Some(Err(Error::NoResourceVersion)), State::Start);
        };
        let event = match kind.as_str() {
            "ADDED" | "MODIFIED" => Some(Event::Apply(object)),
            "DELETED" => Some(Event::Delete(object)),
            _ => None,
        };
        (event.map(Ok), State::Watching(version, lines))
    }
}

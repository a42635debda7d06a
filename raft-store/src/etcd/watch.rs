//! Watches: many on one stream, each with a task of its own that waits for events; all answer through one queue, so that
//! a client that does not read holds up nobody but itself.

mod answers;
mod one;
mod progress;

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use futures::stream::BoxStream;
use futures::{FutureExt, StreamExt};
use quorate_env::fair_pool::Permit;
use tokio::sync::mpsc;
use tonic::metadata::MetadataMap;
use tonic::{Code, Request, Response, Status, Streaming};

use super::proto::etcdserverpb::watch_request::RequestUnion;
use super::proto::etcdserverpb::watch_server::Watch;
use super::proto::etcdserverpb::{WatchCreateRequest, WatchRequest, WatchResponse};
use super::{Etcd, status};
use crate::disk::View;
use crate::error::ReadError;
use crate::model::Revision;
use crate::state::etcd::access::Rights;
use crate::state::etcd::keys::{bounds, signed};
use crate::state::etcd::records;
use crate::state::mvcc;
use crate::state::watch::Watcher;
use one::{Control, One};

/// Answers that wait for a client to read them.
const QUEUED_ANSWERS: usize = 64;
/// Watches on one stream.
const MAX_WATCHES: usize = 10_000;
/// Watches and their streams together. Without authentication there are no users to protect from each other.
const MAX_WATCHES_OF_USER: usize = 100_000;
/// Between two looks at whether there is still a leader, for streams that require one.
const LOOK_FOR_LEADER: Duration = Duration::from_secs(1);
/// Between two checks of a stream's credentials and permissions. Each counts as a use of its token.
const REVALIDATE_EVERY: Duration = Duration::from_secs(2);
/// The number of a watch that was not made, and of answers that concern all of a stream.
const NO_WATCH: i64 = -1;

type Answers = mpsc::Sender<Result<WatchResponse, Status>>;

#[tonic::async_trait]
impl Watch for Etcd {
    type WatchStream = BoxStream<'static, Result<WatchResponse, Status>>;

    async fn watch(&self, request: Request<Streaming<WatchRequest>>) -> Result<Response<Self::WatchStream>, Status> {
        let requires_leader = self.check_leader(request.metadata())?;
        self.named().await;
        let (answers, mut answered) = mpsc::channel(QUEUED_ANSWERS);
        let (metadata, _, requests) = request.into_parts();
        // An invalid token is refused with the first watch, where clients expect it.
        let share = self.watch_share(self.asker(&metadata).await.unwrap_or_default())?;
        let stream =
            Stream { etcd: self.clone(), _share: share, metadata, answers, watches: BTreeMap::new(), next_id: 0 };
        self.0.scope.spawn_until_cancelled("etcd-watches", stream.run(requests, requires_leader));

        // After a clean end, etcd's client gives up its watches instead of resuming them at another member.
        let stopping = self.0.scope.token();
        let stopped: Result<WatchResponse, Status> = Err(status::STOPPED.into());
        let last = futures::stream::iter([stopped]).filter(move |_| std::future::ready(stopping.is_cancelled()));
        Ok(Response::new(futures::stream::poll_fn(move |context| answered.poll_recv(context)).chain(last).boxed()))
    }
}

impl Etcd {
    fn watch_share(&self, user: String) -> Result<Permit, Status> {
        let limit = if self.asks_users() { MAX_WATCHES_OF_USER } else { usize::MAX };
        let refusal = || format!("quorate: a user has at most {limit} watches and streams on a member; cancel some");

        self.0.watches.try_acquire_up_to(user, limit).ok_or_else(|| Status::resource_exhausted(refusal()))
    }
}

/// One stream's watches, by their numbers. Dropping a control ends its watch.
struct Stream {
    etcd: Etcd,
    _share: Permit,
    /// Says who asks.
    metadata: MetadataMap,
    answers: Answers,
    watches: BTreeMap<i64, OpenWatch>,
    next_id: i64,
}

struct OpenWatch {
    control: mpsc::Sender<Control>,
    /// The key and the range's end, as requested.
    keys: [Bytes; 2],
    _share: Permit,
}

/// Why a watch was not made.
enum Refused {
    /// In these words.
    Told(String),
    Status(Status),
}

impl Stream {
    async fn run(mut self, mut requests: Streaming<WatchRequest>, requires_leader: bool) {
        let clock = self.etcd.store().0.clock.clone();
        let mut asks = true;
        // How far all watches have been served, while the client is being told.
        let mut telling = None;
        // Requests must not put it off: an API server asks for progress ten times a second.
        let mut look_at = clock.now() + LOOK_FOR_LEADER;
        let mut revalidate_at = clock.now() + REVALIDATE_EVERY;
        loop {
            let request = tokio::select! {
                request = requests.next(), if asks => request,
                () = self.answers.closed() => return,
                () = progress::told(&mut telling) => {
                    telling = None;
                    continue;
                }
                () = clock.sleep_until(revalidate_at) => {
                    revalidate_at = clock.now() + REVALIDATE_EVERY;
                    if let Some(refusal) = self.revocation().await {
                        // The watches stop when their last control is dropped.
                        drop(telling);
                        self.watches.clear();
                        self.end(refusal).await;
                        return;
                    }
                    continue;
                }
                () = clock.sleep_until(look_at), if requires_leader => {
                    look_at = clock.now() + LOOK_FOR_LEADER;
                    if self.etcd.store().expect_quorum().is_err() {
                        self.end(status::NO_LEADER.into()).await;
                        return;
                    }
                    continue;
                }
            };
            let request = match request {
                Some(Ok(request)) => request,
                Some(Err(_broken)) => return,
                // A client that has no more to ask goes on to be answered.
                None => {
                    asks = false;
                    continue;
                }
            };
            let asks_progress = matches!(request.request_union, Some(RequestUnion::ProgressRequest(_)));
            if asks_progress && telling.is_some() {
                continue;
            }
            // Where watches come or go, it begins anew with those that there are then.
            let tells = telling.take().is_some();
            let handled = match request.request_union {
                Some(RequestUnion::CreateRequest(create)) => self.create(create).await,
                Some(RequestUnion::CancelRequest(cancel)) => self.cancel(cancel.watch_id).await,
                Some(RequestUnion::ProgressRequest(_)) | None => Ok(()),
            };
            if let Err(status) = handled {
                self.end(status).await;
                return;
            }
            if tells || asks_progress {
                telling = Some(self.tell_progress());
            }
        }
    }

    /// Why the client may no longer have its open watches. A store that cannot be read revokes nothing.
    ///
    /// The code is `Unavailable`: etcd's client then logs in again and resumes each watch, and loses only those that are
    /// refused. With the refusal's own code it would give up all watches of the stream.
    async fn revocation(&self) -> Option<Status> {
        if !self.etcd.asks_users() || self.watches.is_empty() {
            return None;
        }

        let open = self.watches.values().filter(|watch| !watch.control.is_closed());
        let ranges: Vec<[Bytes; 2]> = open.map(|watch| watch.keys.clone()).collect();
        let may_read = move |_: &dyn View, rights: &Rights| {
            Ok(ranges.iter().try_for_each(|[key, range_end]| rights.read(key, range_end))?)
        };

        let refusal = self.etcd.judge(&self.metadata, may_read).await.err()?;
        matches!(refusal.code(), Code::Unauthenticated | Code::PermissionDenied | Code::InvalidArgument)
            .then(|| Status::unavailable(format!("the watches must be created again: {}", refusal.message())))
    }

    async fn end(&self, status: Status) {
        // Whoever reads no more does not need to know.
        self.answers.send(Err(status)).await.ok();
    }

    async fn send(&self, answer: WatchResponse) -> Result<(), Status> {
        self.answers.send(Ok(answer)).await.map_err(|_gone| Status::cancelled("the client has gone"))
    }

    async fn create(&mut self, request: WatchCreateRequest) -> Result<(), Status> {
        // Watches that ended by themselves free their numbers.
        self.watches.retain(|_, watch| !watch.control.is_closed());
        let head = self.etcd.head();
        if request.start_revision < 0 {
            return self.send(answers::refused(self.etcd.header(head), status::COMPACTED.text().to_owned())).await;
        }
        let (key, range_end) = (request.key.clone(), request.range_end.clone());
        if !range_end.is_empty() && range_end != [0][..] && key >= range_end {
            return self.send(answers::refused(self.etcd.header(head), status::EMPTY_RANGE.to_owned())).await;
        }
        let judge = move |_: &dyn View, rights: &Rights| Ok(rights.read(&key, &range_end)?);
        let share = match self.etcd.judge(&self.metadata, judge).await.and_then(|user| self.etcd.watch_share(user)) {
            Ok(share) => share,
            Err(refused) => {
                return self.send(answers::refused(self.etcd.header(head), status::as_text(&refused))).await;
            }
        };
        let keys = [request.key.clone(), request.range_end.clone()];
        let made = match self.number(request.watch_id) {
            Ok(id) => self.make(id, request, head).await.map(|watch| (id, watch)),
            Err(refused) => Err(refused),
        };
        match made {
            Ok((id, watch)) => {
                self.send(answers::created(self.etcd.header(head), id)).await?;
                let (control, controlled) = mpsc::channel(1);
                self.watches.insert(id, OpenWatch { control, keys, _share: share });
                let run = watch.run(controlled, self.answers.clone());
                self.etcd.0.scope.spawn_until_cancelled("etcd-watch", run);
                Ok(())
            }
            Err(Refused::Told(reason)) => self.send(answers::refused(self.etcd.header(head), reason)).await,
            Err(Refused::Status(status)) => Err(status),
        }
    }

    fn number(&mut self, asked: i64) -> Result<i64, Refused> {
        if self.watches.len() >= MAX_WATCHES {
            return Err(Refused::Told(format!("quorate: a stream has at most {MAX_WATCHES} watches")));
        }
        if asked != 0 {
            let taken = self.watches.contains_key(&asked);
            return if taken { Err(Refused::Told(status::DUPLICATE_WATCH.to_owned())) } else { Ok(asked) };
        }
        while self.watches.contains_key(&self.next_id) {
            self.next_id += 1;
        }
        self.next_id += 1;
        Ok(self.next_id - 1)
    }

    async fn make(&self, id: i64, request: WatchCreateRequest, head: i64) -> Result<One, Refused> {
        // An empty key stands for the first one.
        let key: &[u8] = if request.key.is_empty() { &[0] } else { &request.key };
        let range = bounds(key, &request.range_end);
        let start = if request.start_revision == 0 { head + 1 } else { request.start_revision };
        let after = Revision(u64::try_from(start - 1).unwrap_or_default());
        let floor = self.etcd.store().0.reader.view(|view| {
            let scalars = mvcc::scalars(view)?;
            Ok(records::floor(view, &scalars)?.watch)
        });
        let floor = floor.await.map_err(|error| Refused::Status(status::of_read(error)))?;
        let source = if start < floor { Err(floor) } else { self.follow(range, after)? };
        Ok(One::new(self.etcd.clone(), id, &request, source))
    }

    /// The watcher, or the revision that it would have to begin at.
    fn follow(&self, range: crate::model::WatchRange, after: Revision) -> Result<Result<Watcher, i64>, Refused> {
        match self.etcd.store().watch(range, after) {
            Ok(watcher) => Ok(Ok(watcher)),
            Err(ReadError::Compacted { at }) => Ok(Err(signed(at.0 + 1))),
            Err(error) => Err(Refused::Status(status::of_read(error))),
        }
    }

    async fn cancel(&mut self, id: i64) -> Result<(), Status> {
        let Some(OpenWatch { control, .. }) = self.watches.remove(&id) else { return Ok(()) };
        // What it has sent stands before the answer; what it would send is not sent any more.
        let (ended, waits) = tokio::sync::oneshot::channel();
        if control.send(Control::End(ended)).await.is_ok() {
            waits.await.ok();
        }
        self.send(answers::canceled(self.etcd.header(self.etcd.head()), id)).await
    }

    /// One telling at a time; what is asked for meanwhile is answered by it.
    fn tell_progress(&mut self) -> BoxFuture<'static, ()> {
        self.watches.retain(|_, watch| !watch.control.is_closed());
        let watches = self.watches.values().map(|watch| watch.control.clone()).collect();
        progress::tell(self.etcd.clone(), watches, self.answers.clone()).boxed()
    }
}

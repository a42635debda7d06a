//! One watch: events as they come, cut into messages; progress when it was asked for; its end.

use std::convert::Infallible;
use std::time::Duration;

use tokio::sync::{mpsc, oneshot};

use super::Answers;
use super::answers::{self, Shape};
use crate::error::WatchEnd;
use crate::etcd::proto::etcdserverpb::WatchCreateRequest;
use crate::etcd::proto::etcdserverpb::watch_create_request::FilterType;
use crate::etcd::{Etcd, status};
use crate::state::etcd::keys::signed;
use crate::state::watch::watcher::Served;
use crate::state::watch::{Batch, Watcher};

/// What a stream asks of one of its watches.
pub(super) enum Control {
    /// Say how far it is, and send nothing until the other side has gone. `None` says that it is behind, and goes on.
    Hold(oneshot::Sender<Option<Held>>),
    /// Send nothing more; said once that is so.
    End(oneshot::Sender<()>),
}

/// A watch that waits.
pub(super) struct Held {
    pub(super) served: Served,
    /// The greatest revision that the client was told.
    pub(super) told: i64,
    /// The revision that the client had when it created the watch.
    pub(super) after: i64,
    #[expect(dead_code, reason = "dropped to let the watch go on")]
    hold: oneshot::Sender<Infallible>,
}

/// See the module.
pub(super) struct One {
    etcd: Etcd,
    id: i64,
    shape: Shape,
    notifies: bool,
    after: i64,
    /// Or the revision that it would have to begin at, because what is before has been compacted.
    source: Result<Watcher, i64>,
}

impl One {
    pub(super) fn new(etcd: Etcd, id: i64, request: &WatchCreateRequest, source: Result<Watcher, i64>) -> Self {
        let filters = |filter: FilterType| request.filters.contains(&filter.into());
        let shape = Shape {
            puts: !filters(FilterType::Noput),
            deletes: !filters(FilterType::Nodelete),
            previous: request.prev_kv,
            fragments: request.fragment,
        };
        Self { etcd, id, shape, notifies: request.progress_notify, after: request.start_revision - 1, source }
    }

    /// Until it is ended, its stream is gone, or history is.
    pub(super) async fn run(self, mut controlled: mpsc::Receiver<Control>, out: Answers) {
        let Self { etcd, id, shape, notifies, after, source } = self;
        let mut watcher = match source {
            Ok(watcher) => watcher,
            Err(floor) => {
                out.send(Ok(answers::compacted(etcd.header(etcd.head()), id, floor))).await.ok();
                return;
            }
        };
        let clock = etcd.store().0.clock.clone();
        let every = etcd.0.options.watch_progress_notify_interval.max(Duration::from_millis(1));
        let (mut notify_at, mut told) = (clock.now() + every, 0);
        // Whoever lets a watch go on wants it to get on before it is held again.
        let mut owes_events = false;
        loop {
            tokio::select! {
                biased;
                control = controlled.recv(), if !owes_events => match control {
                    Some(Control::Hold(answer)) => {
                        let (hold, held) = oneshot::channel();
                        let is_held = watcher.served().map(|served| Held { served, told, after, hold });
                        if answer.send(is_held).is_ok() {
                            held.await.ok();
                            owes_events = watcher.served().is_some_and(|served| served.has_more());
                        }
                    }
                    Some(Control::End(ended)) => {
                        ended.send(()).ok();
                        return;
                    }
                    None => return,
                },
                batch = watcher.next() => {
                    owes_events = false;
                    let sent = match batch {
                        Ok(batch) => send(&etcd, id, shape, &batch, &out).await,
                        Err(end) => {
                            tell_end(&etcd, id, &end, &out).await;
                            return;
                        }
                    };
                    match sent {
                        Sent::Through(revision) => {
                            (notify_at, told) = (clock.now() + every, revision);
                        }
                        Sent::Nothing => {}
                        Sent::Gone => return,
                    }
                }
                () = clock.sleep_until(notify_at), if notifies => {
                    notify_at = clock.now() + every;
                    let Some(served) = watcher.served().filter(|_| after <= etcd.head()) else { continue };
                    told = through(&etcd, &served);
                    if out.send(Ok(answers::progress(etcd.header(told), id))).await.is_err() {
                        return;
                    }
                }
            }
        }
    }
}

/// A watch that waits for the future is served up to the present.
pub(super) fn through(etcd: &Etcd, served: &Served) -> i64 {
    signed(served.through().0).min(etcd.head())
}

enum Sent {
    /// Events, and that all up to this revision have been.
    Through(i64),
    Nothing,
    /// Nobody reads any more.
    Gone,
}

async fn send(etcd: &Etcd, id: i64, shape: Shape, batch: &Batch, out: &Answers) -> Sent {
    let messages = match answers::events(batch, shape) {
        Ok(messages) => messages,
        Err(error) => {
            tracing::error!(%error, "a watch of the etcd API met a value that it cannot read");
            tell_end(etcd, id, &WatchEnd::Overflow, out).await;
            return Sent::Gone;
        }
    };
    let mut sent = Sent::Nothing;
    for (revision, message) in messages {
        let message = answers::filled(message, etcd.header(revision), id);
        if out.send(Ok(message)).await.is_err() {
            return Sent::Gone;
        }
        sent = Sent::Through(revision);
    }
    sent
}

async fn tell_end(etcd: &Etcd, id: i64, end: &WatchEnd, out: &Answers) {
    let header = etcd.header(etcd.head());
    let answer = match end {
        WatchEnd::Compacted { at } => Ok(answers::compacted(header, id, signed(at.0 + 1))),
        WatchEnd::Overflow => Ok(answers::overtaken(header, id)),
        WatchEnd::Closed => Err(status::STOPPED.into()),
    };
    out.send(answer).await.ok();
}

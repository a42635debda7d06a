//! A watcher that comes back, elsewhere, whenever its stream ends, and asks for what follows what it has seen.

use std::time::Duration;

use futures::StreamExt;
use quorate_env::{Clock, Random};
use quorate_raft_store::etcd::proto::etcdserverpb as pb;
use quorate_raft_store::etcd::proto::etcdserverpb::watch_request::RequestUnion;
use tonic::Status;

use super::{Member, convert};
use crate::history::{KeyRange, Received, Revision, StreamEnd};
use crate::recorder::{Recorder, WatchId};

/// Between a stream's end and the next one.
const PAUSE: Duration = Duration::from_millis(20);
/// A stream that was not opened by then is opened elsewhere.
const OPEN_LIMIT: Duration = Duration::from_secs(1);

/// See the module.
#[derive(Debug)]
pub struct Watcher {
    pub name: String,
    pub range: KeyRange,
    /// Where it may watch.
    pub members: Vec<Member>,
    /// Only later events are asked for.
    pub after: Revision,
    /// How often it asks whether it has seen everything.
    pub asks_progress_every: Duration,
    /// A stream on which nothing has come for so long, not even its progress, is given up.
    pub patience: Duration,
    pub recorder: Recorder,
    pub random: Random,
}

impl Watcher {
    /// Watch until this is dropped.
    pub async fn run(mut self) {
        let id = self.recorder.watch(&self.name, self.range.clone());
        let clock = self.recorder.clock().clone();
        loop {
            let chosen = self.random.below(self.members.len() as u64);
            let Some(member) = usize::try_from(chosen).ok().and_then(|chosen| self.members.get(chosen)).cloned() else {
                return;
            };
            self.recorder.stream(id, &member.name, self.after);
            let end = match self.follow(id, &member, &clock).await {
                Ok(end) => end,
                Err(status) => StreamEnd::Broken(status.message().to_owned()),
            };
            if let StreamEnd::Compacted { oldest } = end {
                self.after = self.after.max(oldest.saturating_sub(1));
            }
            self.recorder.stream_end(id, end);
            clock.sleep(PAUSE).await;
        }
    }

    async fn follow(&mut self, id: WatchId, member: &Member, clock: &Clock) -> Result<StreamEnd, Status> {
        let late = |elapsed: quorate_env::clock::Elapsed| Status::deadline_exceeded(elapsed.to_string());
        let mut client = pb::watch_client::WatchClient::new(member.transport.clone());
        let mut answers =
            clock.timeout(OPEN_LIMIT, client.watch(self.requests(clock))).await.map_err(late)??.into_inner();
        loop {
            let answer = clock.timeout(self.patience, answers.message()).await.map_err(late)??;
            let Some(answer) = answer else { return Ok(StreamEnd::Broken("ended".to_owned())) };
            if answer.compact_revision > 0 {
                return Ok(StreamEnd::Compacted { oldest: convert::unsigned(answer.compact_revision) });
            }
            if answer.canceled {
                return Ok(StreamEnd::Broken(answer.cancel_reason));
            }
            let at = self.recorder.now();
            if !answer.events.is_empty() {
                let events: Vec<_> = answer.events.into_iter().map(convert::event).collect();
                self.after = events.last().map_or(self.after, |last| self.after.max(last.revision));
                self.recorder.received(id, Received::Events { at, events });
            } else if !answer.created {
                let revision = convert::unsigned(convert::revision(answer.header.as_ref()));
                self.after = self.after.max(revision);
                self.recorder.received(id, Received::Progress { at, revision });
            }
        }
    }

    /// The watch, then one question for its progress after another.
    fn requests(&self, clock: &Clock) -> impl futures::Stream<Item = pb::WatchRequest> + Send + 'static {
        let (key, end) = convert::bounds(&self.range);
        let create = pb::WatchCreateRequest {
            key: key.into(),
            range_end: end.into(),
            start_revision: convert::signed(self.after + 1),
            prev_kv: true,
            ..pb::WatchCreateRequest::default()
        };
        let request = |union| pb::WatchRequest { request_union: Some(union) };
        let (clock, every) = (clock.clone(), self.asks_progress_every);
        let questions = futures::stream::unfold(clock, move |clock| async move {
            clock.sleep(every).await;
            Some((request(RequestUnion::ProgressRequest(pb::WatchProgressRequest {})), clock))
        });
        futures::stream::iter([request(RequestUnion::CreateRequest(create))]).chain(questions)
    }
}

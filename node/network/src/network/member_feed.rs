//! Reads a member's feed, or the plain watches that stand for it where the API server has none.
//!
//! The format is described in `apiserver/services/src/node_feed/journal.rs`.

mod frames;

use std::collections::{BTreeMap, VecDeque};
use std::io::Read;
use std::time::Duration;

use bytes::Bytes;
use futures::StreamExt;
use futures::stream::{BoxStream, select_all};
use kube::Client;
use quorate_env::Env;
use quorate_env::clock::Instant;
use quorate_reflector::Event;
use serde::Deserialize;

pub use self::frames::{Frame, Frames, Revisions};
use super::watch::{self, Object};

pub const NETWORK: &str = "/apis/network.quorate.io/v1/networkfeed";
pub(super) const PEERS: &str = "/apis/network.quorate.io/v1/peerfeed";
/// A node that uses plain watches asks for the feed again after this plus up to as much again: a member may have
/// refused it only for a while.
const ASK_AGAIN: Duration = Duration::from_mins(5);

/// A source's name in the feed, and the path of its plain watch.
pub(super) type Source = (&'static str, &'static str);

#[expect(clippy::large_enum_variant, reason = "nearly all are events")]
pub(super) enum Item {
    /// Of the source at this position.
    Event(usize, Event<Object>),
    /// The events so far reflect these revisions. `None` while plain watches are in use.
    Reached(Option<Revisions>),
}

#[derive(Deserialize)]
struct Named {
    metadata: Name,
}

#[derive(Deserialize, PartialEq, Eq, PartialOrd, Ord)]
struct Name {
    #[serde(default)]
    namespace: String,
    name: String,
}

/// Objects stay JSON text until they are taken, since a list can be long.
enum Queued {
    Event(usize, Event<Bytes>),
    Reached(Option<Revisions>),
}

struct Reader {
    frames: Frames,
    sources: Vec<Source>,
    queue: VecDeque<Queued>,
    /// From a reset until the first bookmark: a snapshot may be older than what the node had.
    list: Option<BTreeMap<(usize, Name), Bytes>>,
    revisions: Revisions,
    /// With the time at which the feed is tried again.
    plain: Option<(BoxStream<'static, Item>, Instant)>,
    client: Client,
    env: Env,
}

/// The stream never ends, and retries with back-off.
pub(super) fn items(feed: &'static str, sources: Vec<Source>, client: &Client, env: &Env) -> BoxStream<'static, Item> {
    let (frames, (queue, list, revisions, plain)) = (Frames::new(feed, client, env), Default::default());
    let reader = Reader { frames, sources, queue, list, revisions, plain, client: client.clone(), env: env.clone() };
    futures::stream::unfold(reader, |mut reader| async move { Some((reader.next().await, reader)) }).boxed()
}

impl Reader {
    async fn next(&mut self) -> Item {
        loop {
            match self.queue.pop_front() {
                Some(Queued::Event(source, event)) => match event.try_map(|json| serde_json::from_slice(&json)) {
                    Ok(event) => return Item::Event(source, event),
                    Err(error) => {
                        tracing::warn!(%error, "skipping an object of the member's feed that cannot be decoded");
                    }
                },
                Some(Queued::Reached(revisions)) => return Item::Reached(revisions),
                None => {
                    if let Some(item) = self.read().await {
                        return item;
                    }
                }
            }
        }
    }

    /// An item of the plain watches, or `None` when the queue may have grown.
    async fn read(&mut self) -> Option<Item> {
        if let Some((watches, until)) = &mut self.plain {
            tokio::select! {
                Some(item) = watches.next() => return Some(item),
                () = self.env.clock.sleep_until(*until) => {}
            }
        }
        let Some(frame) = self.frames.next().await else {
            self.use_plain_watches();
            return None;
        };
        self.plain = None;
        if let Err(error) = self.take(frame) {
            tracing::warn!(%error, "a frame of the member's feed cannot be decoded; starting over");
            self.frames.start_over().await;
        }
        None
    }

    fn use_plain_watches(&mut self) {
        let watches = if let Some((watches, _)) = self.plain.take() {
            watches
        } else {
            tracing::debug!("the API server has no feed for nodes; using plain watches");
            self.queue.push_back(Queued::Reached(None));
            let each = self.sources.iter().enumerate().map(|(index, (_, path))| {
                watch::events(&self.client, path, &self.env).map(move |event| Item::Event(index, event))
            });
            select_all(each).boxed()
        };
        self.plain = Some((watches, self.env.clock.now() + self.env.random.jitter(ASK_AGAIN, 1.0)));
    }

    fn take(&mut self, Frame { header, mut payload }: Frame) -> std::io::Result<()> {
        if header.gzip {
            let mut plain = Vec::new();
            flate2::read::GzDecoder::new(&payload[..]).read_to_end(&mut plain)?;
            payload = plain.into();
        }
        if header.reset {
            self.list = Some(BTreeMap::new());
        }
        for line in payload.split_inclusive(|byte| *byte == b'\n') {
            let space = line.iter().position(|byte| *byte == b' ').filter(|at| *at > 0);
            let space = space.ok_or(std::io::ErrorKind::InvalidData)?;
            let source = self.sources.iter().position(|(name, _)| name.as_bytes() == &line[1..space]);
            let Some(source) = source else { continue };
            let (deleted, object) = (line[0] == b'-', payload.slice_ref(&line[space + 1..]));
            if let Some(list) = &mut self.list {
                let key = (source, serde_json::from_slice::<Named>(&object)?.metadata);
                drop(if deleted { list.remove(&key) } else { list.insert(key, object) });
            } else {
                let event = if deleted { Event::Delete(object) } else { Event::Apply(object) };
                self.queue.push_back(Queued::Event(source, event));
            }
        }
        self.revisions.extend(header.revisions);
        if let Some(list) = self.list.take_if(|_| header.current) {
            let sources = 0..self.sources.len();
            self.queue.extend(sources.clone().map(|source| Queued::Event(source, Event::Init)));
            self.queue
                .extend(list.into_iter().map(|((source, _), object)| Queued::Event(source, Event::InitApply(object))));
            self.queue.extend(sources.map(|source| Queued::Event(source, Event::InitDone)));
        }
        if self.list.is_none() {
            self.queue.push_back(Queued::Reached(Some(self.revisions.clone())));
        }
        Ok(())
    }
}

//! The messages of a watch stream.

use prost::Message;

use super::NO_WATCH;
use crate::disk::DiskError;
use crate::etcd::proto::etcdserverpb::{ResponseHeader, WatchResponse};
use crate::etcd::proto::mvccpb;
use crate::etcd::proto::mvccpb::event::EventType;
use crate::etcd::status::COMPACTED;
use crate::model::{Change, Event};
use crate::state::etcd::keys::{bare, pair, signed};
use crate::state::watch::Batch;

/// A message takes further revisions while it is shorter.
const MESSAGE_BYTES: usize = 1 << 20;
/// A longer message is cut within a revision, where the client can put it together again.
const FRAGMENT_BYTES: usize = 3 << 19;

/// What of an event a watch wants.
#[derive(Clone, Copy, Debug)]
pub(super) struct Shape {
    pub(super) puts: bool,
    pub(super) deletes: bool,
    pub(super) previous: bool,
    pub(super) fragments: bool,
}

pub(super) fn created(header: Option<ResponseHeader>, watch_id: i64) -> WatchResponse {
    WatchResponse { header, watch_id, created: true, ..WatchResponse::default() }
}

/// Said at once to be made and ended.
pub(super) fn refused(header: Option<ResponseHeader>, cancel_reason: String) -> WatchResponse {
    let watch_id = NO_WATCH;
    WatchResponse { header, watch_id, created: true, canceled: true, cancel_reason, ..WatchResponse::default() }
}

pub(super) fn canceled(header: Option<ResponseHeader>, watch_id: i64) -> WatchResponse {
    WatchResponse { header, watch_id, canceled: true, ..WatchResponse::default() }
}

/// What comes next cannot be sent. The reason is for clients that read the messages themselves: Go's only ends the watch.
pub(super) fn overtaken(header: Option<ResponseHeader>, watch_id: i64) -> WatchResponse {
    let cancel_reason = "etcdserver: the watch fell behind: begin it again after the last revision seen".to_owned();
    WatchResponse { cancel_reason, ..canceled(header, watch_id) }
}

pub(super) fn compacted(header: Option<ResponseHeader>, watch_id: i64, floor: i64) -> WatchResponse {
    let cancel_reason = COMPACTED.text().to_owned();
    WatchResponse { compact_revision: floor, cancel_reason, ..canceled(header, watch_id) }
}

pub(super) fn progress(header: Option<ResponseHeader>, watch_id: i64) -> WatchResponse {
    WatchResponse { header, watch_id, ..WatchResponse::default() }
}

pub(super) fn filled(message: WatchResponse, header: Option<ResponseHeader>, watch_id: i64) -> WatchResponse {
    WatchResponse { header, watch_id, ..message }
}

/// Messages with what is wanted of a batch, each with the revision up to which all is sent with it.
pub(super) fn events(batch: &Batch, shape: Shape) -> Result<Vec<(i64, WatchResponse)>, DiskError> {
    let mut messages: Vec<(i64, Vec<mvccpb::Event>)> = Vec::new();
    let mut bytes = 0;
    for event in &batch.events {
        let Some(wanted) = wanted(event, shape)? else { continue };
        let size = wanted.encoded_len();
        let revision = signed(event.revision.0);
        match messages.last_mut() {
            Some((last, events)) if *last == revision || bytes + size <= MESSAGE_BYTES => {
                bytes += size;
                *last = revision;
                events.push(wanted);
            }
            Some(_) | None => {
                bytes = size;
                messages.push((revision, vec![wanted]));
            }
        }
    }
    if let Some((last, _)) = messages.last_mut() {
        *last = (*last).max(signed(batch.revision.0));
    }
    let cut = |(revision, events)| cut(events, shape.fragments).into_iter().map(move |message| (revision, message));
    Ok(messages.into_iter().flat_map(cut).collect())
}

fn wanted(event: &Event, shape: Shape) -> Result<Option<mvccpb::Event>, DiskError> {
    let (kind, kv) = match &event.change {
        Change::Put(kv) if shape.puts => (EventType::Put, pair(kv.clone())?),
        Change::Delete if shape.deletes => {
            let (key, mod_revision) = (bare(&event.key), signed(event.revision.0));
            (EventType::Delete, mvccpb::KeyValue { key, mod_revision, ..mvccpb::KeyValue::default() })
        }
        Change::Put(_) | Change::Delete => return Ok(None),
    };
    let previous = event.previous.clone().filter(|_| shape.previous);
    let prev_kv = previous.map(pair).transpose()?;
    Ok(Some(mvccpb::Event { r#type: kind.into(), kv: Some(kv), prev_kv }))
}

/// One message, or several if that may be and it is too long.
fn cut(events: Vec<mvccpb::Event>, fragments: bool) -> Vec<WatchResponse> {
    let mut messages = vec![WatchResponse::default()];
    let mut bytes = 0;
    for event in events {
        let size = event.encoded_len();
        let begun = messages.last().is_some_and(|message| !message.events.is_empty());
        if fragments && begun && bytes + size > FRAGMENT_BYTES {
            if let Some(message) = messages.last_mut() {
                message.fragment = true;
            }
            messages.push(WatchResponse::default());
            bytes = 0;
        }
        bytes += size;
        if let Some(message) = messages.last_mut() {
            message.events.push(event);
        }
    }
    messages
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::model::{KeyValue, Revision};
    use crate::state::etcd::keys::{encode_value, stored};

    fn event(revision: u64, bytes: usize) -> Arc<Event> {
        let (key, at) = (stored(b"k"), Revision(revision));
        let value = encode_value(0, &vec![b'v'; bytes]);
        let kv = KeyValue { key: key.clone(), value, create_revision: at, mod_revision: at, version: 1 };
        Arc::new(Event { revision: at, key, change: Change::Put(kv), previous: None })
    }

    fn shape(fragments: bool) -> Shape {
        Shape { puts: true, deletes: true, previous: false, fragments }
    }

    #[test]
    fn messages_are_cut_between_revisions_and_within_one_only_when_asked() {
        let events = vec![event(5, 700 << 10), event(5, 700 << 10), event(5, 700 << 10), event(6, 9), event(7, 9)];
        let batch = Batch { revision: Revision(9), events };
        let numbers = |fragments| {
            let messages = events_of(&batch, fragments);
            messages
                .iter()
                .map(|(revision, message)| (*revision, message.events.len(), message.fragment))
                .collect::<Vec<_>>()
        };
        assert_eq!(numbers(false), [(5, 3, false), (9, 2, false)]);
        assert_eq!(numbers(true), [(5, 2, true), (5, 1, false), (9, 2, false)]);
    }

    fn events_of(batch: &Batch, fragments: bool) -> Vec<(i64, WatchResponse)> {
        events(batch, shape(fragments)).unwrap()
    }

    #[test]
    fn what_is_filtered_out_makes_no_message() {
        let batch = Batch { revision: Revision(9), events: vec![event(5, 1)] };
        let without = Shape { puts: false, ..shape(false) };
        assert!(events(&batch, without).unwrap().is_empty());
    }
}

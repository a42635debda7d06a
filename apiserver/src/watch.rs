//! Events of the store to events of the API: what a selector makes of a change, and how events are framed.

pub(crate) mod frames;

use std::sync::Arc;

use bytes::Bytes;
use jiff::Timestamp;
use quorate_api::codec;
use quorate_api::name::GroupResource;
use quorate_api::status::Status;
use quorate_raft_store::{Change, Event, Revision};

use crate::negotiate::{Encoding, Form, MetaVersion};
use crate::present::Presenter;
use crate::storage::{Stored, StoredError};
use crate::table;
use crate::verb::selection::Selection;
use frames::{Frames, What};

/// Marks the bookmark after the initial events of a watch that asked for them.
const INITIAL_EVENTS_END: &str = "k8s.io/initial-events-end";
/// About what a frame has around its object.
const FRAME_BYTES: usize = 48;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum EventKind {
    Added,
    Modified,
    Deleted,
}

impl EventKind {
    fn as_str(self) -> &'static str {
        match self {
            Self::Added => "ADDED",
            Self::Modified => "MODIFIED",
            Self::Deleted => "DELETED",
        }
    }
}

/// What a watcher with this selection sees of a change. An object that leaves the selection is deleted for it, with
/// the content it had and the revision of the change; one that enters is added.
pub(crate) fn transition(event: &Event, selection: &Selection) -> Result<Option<(EventKind, Stored)>, StoredError> {
    let previous = match &event.previous {
        Some(kv) => Some(Stored::open(kv)?).filter(|stored| selection.matches(stored)),
        None => None,
    };
    let current = match &event.change {
        Change::Put(kv) => Some(Stored::open(kv)?).filter(|stored| selection.matches(stored)),
        Change::Delete => None,
    };
    Ok(match (previous, current) {
        (None, Some(current)) => Some((EventKind::Added, current)),
        (Some(_), Some(current)) => Some((EventKind::Modified, current)),
        (Some(previous), None) => Some((EventKind::Deleted, previous.at(event.revision))),
        (None, None) => None,
    })
}

/// Writes the frames of one watch.
#[derive(Debug)]
pub(crate) struct Framer {
    presenter: Presenter,
    /// Only the first table of a watch has columns.
    columns_sent: bool,
}

impl Framer {
    pub(crate) fn new(presenter: Presenter) -> Self {
        Self { presenter, columns_sent: false }
    }

    pub(crate) fn group_resource(&self) -> &GroupResource {
        &self.presenter.row.group_resource
    }

    /// The frame of an event, shared with all who want it in this form. `None` if it has a form of its own: tables tell
    /// ages, and only the first one has columns.
    pub(crate) fn shared(
        &mut self,
        kind: EventKind,
        stored: &Stored,
        frames: &Frames,
    ) -> Result<Option<Bytes>, Status> {
        if matches!(self.presenter.output.form, Form::Table(_)) {
            return Ok(None);
        }
        let what = What {
            row: Arc::clone(&self.presenter.row),
            key: stored.key.clone(),
            revision: stored.revision,
            kind,
            output: self.presenter.output,
        };
        let frame = frames.get(what, || {
            let mut out = Vec::with_capacity(stored.json_len() + FRAME_BYTES);
            let now = self.presenter.now;
            self.write(kind, stored, now, &mut out).map(|()| out)
        })?;
        Ok(Some(frame))
    }

    /// `now` is what ages in a table count to.
    pub(crate) fn write(
        &mut self,
        kind: EventKind,
        stored: &Stored,
        now: Timestamp,
        out: &mut Vec<u8>,
    ) -> Result<(), Status> {
        self.presenter.now = now;
        self.frame(kind.as_str(), out, |framer, out| {
            let Form::Table(version) = framer.presenter.output.form else { return framer.presenter.write(stored, out) };
            let metadata = format!("{{\"resourceVersion\":\"{}\"}}", stored.revision);
            framer.write_table_head(version, &metadata, out);
            framer.presenter.write_item(stored, out)?;
            out.extend(table::TAIL);
            Ok(())
        })
    }

    fn write_table_head(&mut self, version: MetaVersion, metadata: &str, out: &mut Vec<u8>) {
        let columns = (!self.columns_sent).then_some(self.presenter.row.strategy.columns);
        self.columns_sent = true;
        table::write_head(out, version, metadata, columns);
    }

    /// Says that every event up to `revision` has been sent.
    pub(crate) fn write_bookmark(
        &mut self,
        revision: Revision,
        initial_end: bool,
        out: &mut Vec<u8>,
    ) -> Result<(), Status> {
        let annotations =
            if initial_end { format!(",\"annotations\":{{\"{INITIAL_EVENTS_END}\":\"true\"}}") } else { String::new() };
        let metadata = format!("{{\"resourceVersion\":\"{revision}\"{annotations}}}");
        self.frame("BOOKMARK", out, |framer, out| {
            match framer.presenter.output.form {
                Form::Object => {
                    let row = &framer.presenter.row;
                    push_object(&row.resource.kind, &row.api_version, &metadata, out);
                }
                Form::Partial(version) => push_object("PartialObjectMetadata", version.api_version(), &metadata, out),
                Form::Table(version) => {
                    let list_metadata = format!("{{\"resourceVersion\":\"{revision}\"}}");
                    framer.write_table_head(version, &list_metadata, out);
                    out.extend(b"{\"cells\":[],\"object\":");
                    push_object("PartialObjectMetadata", version.api_version(), &metadata, out);
                    out.push(b'}');
                    out.extend(table::TAIL);
                }
            }
            Ok(())
        })
    }

    pub(crate) fn write_error(&mut self, status: &Status, out: &mut Vec<u8>) -> Result<(), Status> {
        self.frame("ERROR", out, |_framer, out| {
            out.extend(status.to_json());
            Ok(())
        })
    }

    /// One frame of the stream around the JSON that `object` writes: a line of JSON, or protobuf behind its length.
    fn frame(
        &mut self,
        kind: &str,
        out: &mut Vec<u8>,
        object: impl FnOnce(&mut Self, &mut Vec<u8>) -> Result<(), Status>,
    ) -> Result<(), Status> {
        let encoding = self.presenter.output.encoding;
        if encoding != Encoding::Json {
            let mut json = Vec::new();
            object(self, &mut json)?;
            let object = encoding.encode(&serde_json::from_slice(&json).map_err(Status::internal)?)?;
            let frame = if encoding == Encoding::Cbor {
                codec::cbor::encode_watch_event
            } else {
                codec::protobuf::encode_watch_event
            };
            out.extend(frame(kind, &object));
            return Ok(());
        }
        out.extend(b"{\"type\":\"");
        out.extend(kind.as_bytes());
        out.extend(b"\",\"object\":");
        object(self, out)?;
        out.extend(b"}\n");
        Ok(())
    }
}

fn push_object(kind: &str, api_version: &str, metadata: &str, out: &mut Vec<u8>) {
    out.extend(format!("{{\"kind\":\"{kind}\",\"apiVersion\":\"{api_version}\",\"metadata\":{metadata}}}").as_bytes());
}

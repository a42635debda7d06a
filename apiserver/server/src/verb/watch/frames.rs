//! Events of the store to events of the API: what a selector makes of a change, and how events are framed.

use prometheus::{Histogram, IntCounter};
use quorate_api::codec::{cbor, protobuf};
use quorate_api::object::Object;
use quorate_api::schema;
use quorate_api::status::Status;
use quorate_apiserver_registry::json::push_json;
use quorate_apiserver_registry::table::{self, Include, MetaVersion};
use quorate_apiserver_storage::{Borrowed, StoredError};
use quorate_raft_store::{Change, Event, KeyValue, Revision};
use serde_json::{Value, json};

use crate::metrics::Metrics;
use crate::negotiate::{Encoding, Form};
use crate::present::{Chunk, EventKind, Place, Presenter, SHARED_BYTES, reencoded};
use crate::verb::selection::Selection;

/// Marks the bookmark after the initial events of a watch that asked for them.
const INITIAL_EVENTS_END: &str = "k8s.io/initial-events-end";
/// About what a frame has around its object.
const FRAME_BYTES: usize = 48;

/// What a watcher with this selection sees of a change. An object that leaves the selection is deleted for it, with
/// the content it had and the revision of the change; one that enters is added.
pub(crate) fn transition<'a>(
    event: &'a Event,
    selection: &Selection,
) -> Result<Option<(EventKind, Borrowed<'a>)>, StoredError> {
    let selected = |kv: &'a KeyValue| {
        Borrowed::from_parts(&kv.key, &kv.value, kv.mod_revision)
            .map(|stored| selection.matches(&stored).then_some(stored))
    };
    let previous = event.previous.as_ref().map(selected).transpose()?.flatten();
    let current = match &event.change {
        Change::Put(kv) => selected(kv)?,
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
#[derive(Clone, Debug)]
pub(crate) struct Framer {
    pub(crate) presenter: Presenter,
    /// Each frame is a slice of its own.
    separates: bool,
    /// Only the first table of a watch has columns.
    has_begun: bool,
    events: IntCounter,
    sizes: Histogram,
}

impl Framer {
    pub(crate) fn new(presenter: Presenter, separates: bool, metrics: &Metrics) -> Self {
        let row = &presenter.row;
        let labels: [&str; 3] = [&row.resource.group, &row.version, &row.resource.plural];
        let (events, sizes) =
            (metrics.watch_events.with_label_values(&labels), metrics.watch_event_sizes.with_label_values(&labels));
        Self { presenter, separates, has_begun: false, events, sizes }
    }

    /// Appends a change, or with `None` an object of the initial state.
    pub(crate) fn push(
        &mut self,
        change: Option<EventKind>,
        stored: &Borrowed<'_>,
        out: &mut Chunk,
    ) -> Result<(), Status> {
        let start = out.len();
        let place = change.map_or(Place::Initial, Place::Event);
        let write = |out: &mut Vec<u8>| {
            out.reserve(stored.json_len() + FRAME_BYTES);
            self.frame(change.unwrap_or(EventKind::Added).as_str(), out, |out| self.write_object(stored, place, out))
        };
        if self.presenter.is_cut_from_stored() && stored.json_len() < SHARED_BYTES {
            write(&mut out.own)?;
        } else {
            out.push(self.presenter.once(stored, place, || {
                let mut frame = Vec::new();
                write(&mut frame).map(|()| frame)
            })?);
        }
        self.end_frame(start, out);
        Ok(())
    }

    fn write_object(&self, stored: &Borrowed<'_>, place: Place, out: &mut Vec<u8>) -> Result<(), Status> {
        let Form::Table(version) = self.presenter.output.form else { return self.presenter.write(stored, out) };
        self.write_table_head(version, stored.revision, out);
        self.presenter.write_row(stored, version, Some(place), out)?;
        out.extend(table::TAIL);
        Ok(())
    }

    fn write_table_head(&self, version: MetaVersion, revision: Revision, out: &mut Vec<u8>) {
        let columns = (!self.has_begun).then(|| self.presenter.row.columns());
        table::write_head(out, version, &format!("{{\"resourceVersion\":\"{revision}\"}}"), columns);
    }

    /// Says that every event up to `revision` has been sent.
    pub(crate) fn push_bookmark(
        &mut self,
        revision: Revision,
        initial_end: bool,
        out: &mut Chunk,
    ) -> Result<(), Status> {
        let mut metadata = json!({"resourceVersion": revision.to_string()});
        if initial_end {
            metadata["annotations"] = json!({INITIAL_EVENTS_END: "true"});
        }
        let Presenter { row, output, include, now, .. } = &self.presenter;
        let object = self.empty_object(&metadata)?;
        let partial = |version: MetaVersion| json!({"kind": "PartialObjectMetadata", "apiVersion": version.api_version(), "metadata": metadata});
        let start = out.len();
        self.frame("BOOKMARK", &mut out.own, |out| {
            match output.form {
                Form::Object => push_json(out, object.as_map()),
                Form::Partial(version) => push_json(out, &partial(version)),
                Form::Table(version) => {
                    let cells = row.cells(&object, *now);
                    let shown = match include {
                        Include::Object => object.into_value(),
                        Include::None if !initial_end => Value::Null,
                        Include::None | Include::Metadata => partial(version),
                    };
                    self.write_table_head(version, revision, out);
                    push_json(out, &json!({"cells": cells, "object": shown}));
                    out.extend(table::TAIL);
                }
            }
            Ok(())
        })?;
        self.end_frame(start, out);
        Ok(())
    }

    /// An object of the watched kind with the fields that are never left out.
    fn empty_object(&self, metadata: &Value) -> Result<Object, Status> {
        let gvk = self.presenter.row.gvk();
        let mut object = Object::from_value(json!({"metadata": metadata})).map_err(Status::internal)?;
        object.set_gvk(&gvk);
        if let Some(schema) = schema::for_gvk(&gvk) {
            object.canonicalize(schema).map_err(Status::internal)?;
        }
        Ok(object)
    }

    /// The last frame of a watch.
    pub(crate) fn push_error(&self, status: &Status, out: &mut Chunk) -> Result<(), Status> {
        self.frame("ERROR", &mut out.own, |out| {
            out.extend(status.to_json());
            Ok(())
        })
    }

    fn end_frame(&mut self, start: usize, out: &mut Chunk) {
        self.events.inc();
        self.sizes.observe(f64::from(u32::try_from(out.len() - start).unwrap_or(u32::MAX)));
        self.has_begun = true;
        if self.separates {
            out.end_slice();
        }
    }

    /// One frame of the stream around the JSON that `object` writes.
    fn frame(
        &self,
        kind: &str,
        out: &mut Vec<u8>,
        object: impl FnOnce(&mut Vec<u8>) -> Result<(), Status>,
    ) -> Result<(), Status> {
        let encoding = self.presenter.output.encoding;
        let event = match encoding {
            Encoding::Protobuf => protobuf::encode_watch_event,
            Encoding::Cbor => cbor::encode_watch_event,
            Encoding::Json | Encoding::Yaml => {
                out.extend(b"{\"type\":\"");
                out.extend(kind.as_bytes());
                out.extend(b"\",\"object\":");
                object(out)?;
                out.extend(b"}\n");
                return Ok(());
            }
        };
        let mut json = Vec::new();
        object(&mut json)?;
        out.extend(event(kind, &reencoded(encoding, json)?));
        Ok(())
    }
}

//! Stored objects to what a caller asked for: whole, metadata only, or table rows.

mod cells;
mod chunk;
mod list;
mod shared;

use std::sync::Arc;

use bytes::Bytes;
use http::header::CONTENT_TYPE;
use http::{HeaderValue, Response, StatusCode};
use jiff::Timestamp;
use quorate_api::status::Status;
use quorate_apiserver_outbound::body::Body;
use quorate_apiserver_registry::convert::to_served;
use quorate_apiserver_registry::json::push_json;
use quorate_apiserver_registry::table::MetaVersion;
use quorate_apiserver_registry::{Row, table};
use quorate_apiserver_storage::stored::Without;
use quorate_apiserver_storage::{Borrowed, Stored, stored_status};
use quorate_raft_store::Revision;
use serde_json::Value;

use crate::negotiate::{Encoding, Form, Output, yaml};
use crate::respond;
pub(crate) use chunk::{Chunk, SHARED_BYTES};
use shared::What;
pub(crate) use shared::{Encodings, Place};

/// How one request wants its objects.
#[derive(Clone, Debug)]
pub(crate) struct Presenter {
    pub(crate) row: Arc<Row>,
    pub(crate) output: Output,
    pub(crate) include: table::Include,
    pub(crate) now: Timestamp,
    pub(crate) encodings: Arc<Encodings>,
}

impl Presenter {
    /// Appends one object as the caller gets it when it stands alone: in a GET, an event, a write's answer.
    pub(crate) fn write(&self, stored: &Borrowed<'_>, out: &mut Vec<u8>) -> Result<(), Status> {
        match self.output.form {
            Form::Object => self.write_object(stored, true, out),
            Form::Partial(version) => {
                self.write_partial(stored, version, out);
                Ok(())
            }
            Form::Table(version) => {
                table::write_head(out, version, &list_meta(stored), Some(self.row.columns()));
                self.write_row(stored, version, None, out)?;
                out.extend(table::TAIL);
                Ok(())
            }
        }
    }

    /// Whether an object is sent as pieces of its stored bytes, which costs no more than to look it up.
    pub(crate) fn is_cut_from_stored(&self) -> bool {
        self.output.encoding == Encoding::Json
            && !matches!(self.output.form, Form::Table(_))
            && self.row.serves_stored_form()
    }

    /// At most about how many bytes are sent for each that is stored.
    pub(crate) fn expansion(&self) -> usize {
        if self.output.encoding == Encoding::Yaml { yaml::EXPANSION } else { 1 }
    }

    /// What `make` makes of a version that is in the store, shared with all who ask for the same. Of tables only cells are.
    pub(crate) fn once(
        &self,
        stored: &Borrowed<'_>,
        place: Place,
        make: impl FnOnce() -> Result<Vec<u8>, Status>,
    ) -> Result<Bytes, Status> {
        if matches!(self.output.form, Form::Table(_)) {
            make().map(Bytes::from)
        } else {
            self.shared(stored, place, 0, make)
        }
    }

    fn shared(
        &self,
        stored: &Borrowed<'_>,
        place: Place,
        time: i64,
        make: impl FnOnce() -> Result<Vec<u8>, Status>,
    ) -> Result<Bytes, Status> {
        // What has no revision was never stored, and may be different next time.
        if stored.revision.0 == 0 {
            return make().map(Bytes::from);
        }
        let (row, key) = (Arc::clone(&self.row), Bytes::copy_from_slice(stored.key));
        self.encodings.get(What { row, key, revision: stored.revision, place, time, output: self.output }, make)
    }

    fn write_object(&self, stored: &Borrowed<'_>, with_type: bool, out: &mut Vec<u8>) -> Result<(), Status> {
        let without = Without { type_fields: !with_type, managed_fields: self.output.drops_managed_fields };
        if self.row.serves_stored_form() {
            stored.write_json(without, out);
            return Ok(());
        }
        let mut object = stored.object().map_err(stored_status)?;
        to_served(&self.row, &mut object);
        if without.type_fields {
            object.remove("/apiVersion");
            object.remove("/kind");
        }
        if without.managed_fields {
            object.remove("/metadata/managedFields");
        }
        push_json(out, object.as_map());
        Ok(())
    }

    fn write_partial(&self, stored: &Borrowed<'_>, version: MetaVersion, out: &mut Vec<u8>) {
        out.extend(b"{\"kind\":\"PartialObjectMetadata\",\"apiVersion\":\"");
        out.extend(version.api_version().as_bytes());
        out.extend(b"\",\"metadata\":");
        stored
            .write_metadata_json(Without { type_fields: false, managed_fields: self.output.drops_managed_fields }, out);
        out.push(b'}');
    }

    pub(crate) fn write_row(
        &self,
        stored: &Borrowed<'_>,
        version: MetaVersion,
        place: Option<Place>,
        out: &mut Vec<u8>,
    ) -> Result<(), Status> {
        out.extend_from_slice(&self.cells(stored, place)?);
        match self.include {
            table::Include::None => out.extend(b",\"object\":null"),
            table::Include::Metadata => {
                out.extend(b",\"object\":");
                self.write_partial(stored, version, out);
            }
            table::Include::Object => {
                out.extend(b",\"object\":");
                self.write_object(stored, true, out)?;
            }
        }
        out.push(b'}');
        Ok(())
    }

    fn alone(&self, stored: &Borrowed<'_>) -> Result<Vec<u8>, Status> {
        let mut json = Vec::with_capacity(stored.json_len());
        self.write(stored, &mut json)?;
        reencoded(self.output.encoding, json)
    }

    /// A response with one object, which need not be what the store has at its revision: a dry run's is not.
    pub(crate) fn respond(&self, code: StatusCode, stored: &Stored) -> Result<Response<Body>, Status> {
        Ok(respond::bytes(code, self.output.encoding.media_type(), self.alone(&stored.borrowed())?))
    }

    /// A response with a version that was read from the store.
    pub(crate) fn respond_read(&self, stored: &Stored) -> Result<Response<Body>, Status> {
        if self.is_cut_from_stored() {
            return self.respond(StatusCode::OK, stored);
        }
        let stored = stored.borrowed();
        let bytes = self.once(&stored, Place::Alone, || self.alone(&stored))?;
        Ok(respond::bytes(StatusCode::OK, self.output.encoding.media_type(), bytes))
    }

    /// A response with a list whose items are all at hand.
    pub(crate) fn respond_list(&self, metadata: &Value, mut items: Chunk) -> Result<Response<Body>, Status> {
        let envelope = self.envelope(metadata, items.len())?;
        let slices = [envelope.head.into()].into_iter().chain(items.take()).chain([envelope.tail.into()]);
        Ok(typed(Body::slices(slices), self.output.encoding.media_type()))
    }
}

/// 200 with a body of this type.
pub fn typed(body: Body, content_type: &'static str) -> Response<Body> {
    let mut response = Response::new(body);
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static(content_type));
    response
}

/// The metadata of a table of one object. The result of a dry run has no version.
fn list_meta(stored: &Borrowed<'_>) -> String {
    match stored.revision {
        Revision(0) => "{}".to_owned(),
        revision => format!("{{\"resourceVersion\":\"{revision}\"}}"),
    }
}

/// A response from JSON text, re-encoded if the caller wants another encoding.
pub(crate) fn encoded(code: StatusCode, encoding: Encoding, json: Vec<u8>) -> Result<Response<Body>, Status> {
    Ok(respond::bytes(code, encoding.media_type(), reencoded(encoding, json)?))
}

pub(crate) fn reencoded(encoding: Encoding, json: Vec<u8>) -> Result<Vec<u8>, Status> {
    if encoding == Encoding::Json { Ok(json) } else { encoding.encode(&parsed(&json)?) }
}

fn parsed(json: &[u8]) -> Result<Value, Status> {
    serde_json::from_slice(json).map_err(Status::internal)
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum EventKind {
    Added,
    Modified,
    Deleted,
}

impl EventKind {
    pub(crate) fn as_str(self) -> &'static str {
        match self {
            Self::Added => "ADDED",
            Self::Modified => "MODIFIED",
            Self::Deleted => "DELETED",
        }
    }
}

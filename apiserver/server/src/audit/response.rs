//! `responseObject`, from the bytes that the client is sent.

use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use http::Response;
use http_body::Frame;
use quorate_api::codec::{self, FieldValidation};
use quorate_api::status::Status;
use quorate_apiserver_outbound::body::{Body, BoxError};
use serde_json::Value;

use super::Trail;
use crate::negotiate::Encoding;
use crate::request::{Head, is_long_running};

/// A longer answer, which only a list can be, is left out of its event.
const MAX_COPIED_BYTES: usize = 8 << 20;

pub(super) fn copied(trail: &Trail, head: &Head<'_>, response: Response<Body>) -> Response<Body> {
    // What other servers answer through this one is theirs to audit.
    let is_served_here = head.definitions.registry().row(&head.info.group_version(), &head.info.resource).is_some();
    let is_object = response.extensions().get::<Status>().is_some() || (is_served_here && !is_long_running(head.info));
    let Some(encoding) = Encoding::of_body(response.headers()).ok().filter(|_| is_object) else { return response };
    let mut copy = Duplicate { trail: trail.clone(), encoding, slices: Vec::new(), length: 0, is_whole: false };
    let Some(slices) = response.body().known() else { return response.map(|body| Body::boxed(Copying { body, copy })) };
    for slice in slices {
        copy.push(slice);
    }
    copy.is_whole = true;
    response
}

/// Goes into the event when it is dropped.
struct Duplicate {
    trail: Trail,
    encoding: Encoding,
    slices: Vec<Bytes>,
    length: usize,
    is_whole: bool,
}

impl Duplicate {
    fn push(&mut self, slice: &Bytes) {
        self.length += slice.len();
        if self.length <= MAX_COPIED_BYTES {
            self.slices.push(slice.clone());
        } else {
            self.slices.clear();
        }
    }

    fn json(&self) -> Option<Vec<u8>> {
        let bytes = Some(self.slices.concat()).filter(|bytes| self.is_whole && !bytes.is_empty())?;
        let omits_managers = self.trail.ruling().omits_managers;
        let mut value = match self.encoding {
            Encoding::Json if !omits_managers => return Some(bytes),
            Encoding::Json => serde_json::from_slice(&bytes).ok()?,
            Encoding::Yaml => codec::yaml::decode(&bytes, None, FieldValidation::Ignore).ok()?.value,
            Encoding::Cbor => codec::cbor::decode(&bytes, None, FieldValidation::Ignore).ok()?.value,
            Encoding::Protobuf => codec::protobuf::decode(&bytes, None).ok()?.1,
        };
        if omits_managers {
            drop_managers(&mut value);
        }
        serde_json::to_vec(&value).ok()
    }
}

impl Drop for Duplicate {
    fn drop(&mut self) {
        self.trail.returned(self.json().as_deref());
    }
}

/// Of an object, of the items of a list, of the rows of a table.
pub(super) fn drop_managers(value: &mut Value) {
    let strip = |value: &mut Value, place: &str| {
        if let Some(Value::Object(metadata)) = value.pointer_mut(place) {
            metadata.remove("managedFields");
        }
    };
    strip(value, "/metadata");
    for (list, place) in [("items", "/metadata"), ("rows", "/object/metadata")] {
        value.get_mut(list).and_then(Value::as_array_mut).into_iter().flatten().for_each(|one| strip(one, place));
    }
}

struct Copying {
    body: Body,
    copy: Duplicate,
}

impl http_body::Body for Copying {
    type Data = Bytes;
    type Error = BoxError;

    fn poll_frame(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, BoxError>>> {
        let frame = ready!(Pin::new(&mut self.body).poll_frame(context));
        match &frame {
            Some(Ok(frame)) => frame.data_ref().into_iter().for_each(|slice| self.copy.push(slice)),
            Some(Err(_)) => self.copy.slices.clear(),
            None => self.copy.is_whole = true,
        }
        Poll::Ready(frame)
    }
}

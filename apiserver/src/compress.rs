//! Large answers compressed for those who can read it so: gzip at its fastest, as they go.
//!
//! Go's clients ask for it unless they are told otherwise. Nobody else pays for it.

mod events;

use std::io::Write;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use flate2::Compression;
use flate2::write::GzEncoder;
use http::header::{ACCEPT_ENCODING, CONTENT_ENCODING, CONTENT_LENGTH, VARY};
use http::{HeaderMap, HeaderValue, Response};
use http_body::{Body as _, Frame};

use crate::body::{Body, BoxError};

/// Shorter answers are sent as they are, as upstream has it.
const THRESHOLD_BYTES: u64 = 128 << 10;
/// Compressed at once; other tasks of the thread have their turn in between.
const SLICE_BYTES: usize = 64 << 10;
const GZIP: &str = "gzip";

/// Whether whoever sent these headers reads gzip.
pub(crate) fn is_wanted(headers: &HeaderMap) -> bool {
    let lines = headers.get_all(ACCEPT_ENCODING).iter().filter_map(|line| line.to_str().ok());
    lines.flat_map(|line| line.split(',')).any(|encoding| encoding.trim() == GZIP)
}

/// Whether an answer is long enough to gain by it. One whose length is not known yet is a long list.
pub(crate) fn is_worth_it(response: &Response<Body>) -> bool {
    let length = response.body().size_hint().exact();
    length.is_none_or(|length| length > THRESHOLD_BYTES) && !response.headers().contains_key(CONTENT_ENCODING)
}

pub(crate) fn compressed(response: Response<Body>) -> Response<Body> {
    let encoder = Some(GzEncoder::new(Vec::new(), Compression::fast()));
    marked(response.map(|body| Body::boxed(Compressed { body, waiting: Bytes::new(), encoder })))
}

/// The same for a stream whose slices must not wait for later ones.
pub(crate) fn compressed_events(response: Response<Body>) -> Response<Body> {
    marked(response.map(|body| Body::boxed(events::Events::new(body))))
}

fn marked(response: Response<Body>) -> Response<Body> {
    let (mut parts, body) = response.into_parts();
    parts.headers.remove(CONTENT_LENGTH);
    parts.headers.insert(CONTENT_ENCODING, HeaderValue::from_static(GZIP));
    parts.headers.append(VARY, HeaderValue::from_name(ACCEPT_ENCODING));
    Response::from_parts(parts, body)
}

struct Compressed {
    body: Body,
    /// What has come and is not compressed yet.
    waiting: Bytes,
    /// Until the end.
    encoder: Option<GzEncoder<Vec<u8>>>,
}

impl http_body::Body for Compressed {
    type Data = Bytes;
    type Error = BoxError;

    fn poll_frame(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, BoxError>>> {
        let this = &mut *self;
        let Some(encoder) = &mut this.encoder else { return Poll::Ready(None) };
        if this.waiting.is_empty() {
            match ready!(Pin::new(&mut this.body).poll_frame(context)) {
                Some(Ok(frame)) => this.waiting = frame.into_data().unwrap_or_default(),
                Some(Err(error)) => return Poll::Ready(Some(Err(error))),
                None => {
                    let rest = this.encoder.take().map(GzEncoder::finish).transpose();
                    return Poll::Ready(rest.map_err(Into::into).transpose().map(|rest| rest.map(frame_of)));
                }
            }
        }
        let slice = this.waiting.split_to(this.waiting.len().min(SLICE_BYTES));
        if let Err(error) = encoder.write_all(&slice) {
            return Poll::Ready(Some(Err(error.into())));
        }
        let out = std::mem::take(encoder.get_mut());
        if out.is_empty() {
            // It waits for more; so may others.
            context.waker().wake_by_ref();
            return Poll::Pending;
        }
        Poll::Ready(Some(Ok(frame_of(out))))
    }
}

fn frame_of(data: Vec<u8>) -> Frame<Bytes> {
    Frame::data(data.into())
}

#[cfg(test)]
mod tests {
    use std::io::Read;

    use flate2::read::GzDecoder;
    use http_body_util::BodyExt;

    use super::*;

    async fn read(response: Response<Body>) -> Result<String, BoxError> {
        let packed = response.into_body().collect().await?.to_bytes();
        let mut text = String::new();
        GzDecoder::new(&packed[..]).read_to_string(&mut text)?;
        Ok(text)
    }

    #[test]
    fn only_who_asks_gets_it() {
        let wanted = |value: &'static str| {
            let mut headers = HeaderMap::new();
            headers.insert(ACCEPT_ENCODING, HeaderValue::from_static(value));
            is_wanted(&headers)
        };
        assert!(wanted("gzip") && wanted("deflate, gzip"));
        assert!(!wanted("identity") && !wanted("gzip;q=0") && !is_wanted(&HeaderMap::new()));
    }

    #[test]
    fn only_what_is_long_is_worth_it() {
        let of = |length: u64| Response::new(Body::full(vec![b'x'; usize::try_from(length).unwrap()]));
        assert!(!is_worth_it(&of(THRESHOLD_BYTES)));
        assert!(is_worth_it(&of(THRESHOLD_BYTES + 1)));
        assert!(is_worth_it(&Response::new(Body::channel().1)));
    }

    #[tokio::test]
    async fn slices_and_streams_come_out_whole() {
        let text: String = (0..200_000).map(|number| format!("{number},")).collect::<Vec<_>>().concat();
        let response = compressed(Response::new(Body::full(text.clone())));
        assert_eq!(response.headers()["content-encoding"], "gzip");
        assert_eq!(response.headers()["vary"], "accept-encoding");
        assert_eq!(read(response).await.unwrap(), text);

        let (sender, body) = Body::channel();
        sender.send_all(["in ".into(), "".into(), "slices".into()]).await.unwrap();
        sender.end();
        assert_eq!(read(compressed(Response::new(body))).await.unwrap(), "in slices");

        let (sender, body) = Body::channel();
        sender.send("a part").await.unwrap();
        drop(sender);
        assert!(read(compressed(Response::new(body))).await.is_err(), "what is broken off stays so");
    }
}

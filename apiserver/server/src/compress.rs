//! Large answers compressed for those who can read it so: gzip at its fastest, as they go.
//!
//! Go's clients ask for it unless they are told otherwise. Nobody else pays for it.

mod gzip;

use std::sync::Arc;

use http::header::{ACCEPT_ENCODING, CONTENT_ENCODING, CONTENT_LENGTH, VARY};
use http::{HeaderMap, HeaderValue, Response};
use http_body::Body as _;
use quorate_apiserver_outbound::body::Body;

use crate::present::Encodings;
use gzip::Gzip;

/// Shorter answers are sent as they are, as upstream has it.
const THRESHOLD_BYTES: u64 = 128 << 10;
/// Shorter slices are not worth a compressor …
const LIST_SLICE_BYTES: u16 = 1 << 10;
/// … and in a watch neither are those that changes come in.
const WATCH_SLICE_BYTES: u16 = 32 << 10;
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

pub(crate) fn compressed(response: Response<Body>, shared: &Arc<Encodings>) -> Response<Body> {
    marked(response.map(|body| Body::boxed(Gzip::new(body, LIST_SLICE_BYTES, shared))))
}

/// The same for a watch that begins with a list (upstream's `WatchListCompression`).
pub(crate) fn compressed_events(response: Response<Body>, shared: &Arc<Encodings>) -> Response<Body> {
    marked(response.map(|body| Body::boxed(Gzip::new(body, WATCH_SLICE_BYTES, shared))))
}

fn marked(response: Response<Body>) -> Response<Body> {
    let (mut parts, body) = response.into_parts();
    parts.headers.remove(CONTENT_LENGTH);
    parts.headers.insert(CONTENT_ENCODING, HeaderValue::from_static(GZIP));
    parts.headers.append(VARY, HeaderValue::from_name(ACCEPT_ENCODING));
    Response::from_parts(parts, body)
}

#[cfg(test)]
mod tests {
    use std::io::Read;

    use flate2::read::GzDecoder;
    use http_body_util::BodyExt;
    use quorate_apiserver_outbound::body::BoxError;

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
        let shared = Encodings::start(&quorate_env::Scope::root("test"), quorate_env::Env::real().clock);
        let compressed = |response| compressed(response, &shared);
        let text: String = (0..200_000).map(|number| format!("{number},")).collect::<Vec<_>>().concat();
        let response = compressed(Response::new(Body::full(text.clone())));
        assert_eq!(response.headers()["content-encoding"], "gzip");
        assert_eq!(response.headers()["vary"], "accept-encoding");
        assert_eq!(read(response).await.unwrap(), text);
        let first_piece = async || {
            let mut body = compressed(Response::new(Body::full(text.clone()))).into_body();
            let _header = body.frame().await;
            body.frame().await.unwrap().unwrap().into_data().unwrap()
        };
        assert_eq!(first_piece().await.as_ptr(), first_piece().await.as_ptr(), "made once");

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

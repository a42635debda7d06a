//! JSON for people: indented where it is asked for by `pretty`, or where a browser or a tool of the command line asks.

use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use http::Response;
use http::header::{ACCEPT, CONTENT_LENGTH, CONTENT_TYPE, USER_AGENT};
use http::request::Parts;
use http_body::Frame;
use quorate_api::query::Query;
use quorate_apiserver_outbound::body::{Body, BoxError};

use crate::negotiate::{JSON, accept, media_type};

/// Those who show what they get to people, as upstream has it.
const PEOPLES_TOOLS: [&str; 3] = ["curl", "Wget", "Mozilla/5.0"];
const INDENT: &[u8] = b"  ";
/// Indented text is made in pieces of about this size: whole, it could be a hundred times the compact one.
const PIECE_BYTES: usize = 32 << 10;
/// Compact bytes that are indented at once, and the most that one of them becomes.
const STEP_BYTES: usize = 256;
/// What HTTP/2 buffers of one stream, and the piece that goes beyond it.
const MAX_BUFFERED_BYTES: usize = 256 << 10;

/// The most indented text that waits for a client, of a response of this length.
pub(crate) fn buffered(length: Option<usize>) -> usize {
    length.map_or(MAX_BUFFERED_BYTES, |length| length.saturating_mul(STEP_BYTES).min(MAX_BUFFERED_BYTES))
}

/// Whether this request's caller wants JSON indented.
pub(crate) fn is_wanted(parts: &Parts, query: &Query) -> bool {
    let accepted = accept::alternatives(parts.headers.get(ACCEPT));
    if accepted.iter().find(|wanted| wanted.covers(JSON)).is_some_and(|json| json.parameter("pretty") == Some("1")) {
        return true;
    }
    match query.get("pretty") {
        "1" | "t" | "T" | "TRUE" | "true" | "True" => true,
        "" => {
            let agent = parts.headers.get(USER_AGENT).and_then(|value| value.to_str().ok()).unwrap_or_default();
            PEOPLES_TOOLS.iter().any(|tool| agent.starts_with(tool))
        }
        _ => false,
    }
}

/// Indents a response of JSON, as it goes.
pub(crate) fn indented(response: Response<Body>) -> Response<Body> {
    if response.headers().get(CONTENT_TYPE).and_then(|value| value.to_str().ok()).map(media_type) != Some(JSON) {
        return response;
    }
    let (mut parts, body) = response.into_parts();
    parts.headers.remove(CONTENT_LENGTH);
    Response::from_parts(parts, Body::boxed(Indented { body, rest: Bytes::new(), state: Indenter::default() }))
}

struct Indented {
    body: Body,
    rest: Bytes,
    state: Indenter,
}

impl http_body::Body for Indented {
    type Data = Bytes;
    type Error = BoxError;

    fn poll_frame(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, BoxError>>> {
        let this = &mut *self;
        if this.rest.is_empty() {
            let Some(frame) = ready!(Pin::new(&mut this.body).poll_frame(context)) else { return Poll::Ready(None) };
            this.rest = frame?.into_data().unwrap_or_default();
        }
        let (mut out, mut taken) = (Vec::new(), 0);
        for step in this.rest.chunks(STEP_BYTES) {
            out.extend(this.state.push(step));
            taken += step.len();
            if out.len() >= PIECE_BYTES {
                break;
            }
        }
        this.rest = this.rest.slice(taken..);
        Poll::Ready(Some(Ok(Frame::data(out.into()))))
    }

    fn is_end_stream(&self) -> bool {
        self.rest.is_empty() && self.body.is_end_stream()
    }
}

/// Where the text that has passed has left off.
#[derive(Clone, Copy, Debug, Default)]
struct Indenter {
    depth: usize,
    in_text: bool,
    /// The next letter of the text means nothing.
    escaped: bool,
    /// A bracket was opened, and nothing has come since.
    opened: bool,
}

impl Indenter {
    /// What becomes of the next piece of compact JSON.
    fn push(&mut self, compact: &[u8]) -> Vec<u8> {
        let mut out = Vec::with_capacity(compact.len() * 2);
        for &byte in compact {
            if self.in_text {
                self.in_text = self.escaped || byte != b'"';
                self.escaped = !self.escaped && byte == b'\\';
                out.push(byte);
                continue;
            }
            let closes = matches!(byte, b'}' | b']');
            if closes {
                self.depth = self.depth.saturating_sub(1);
            }
            if self.opened != closes {
                self.line(&mut out);
            }
            self.opened = matches!(byte, b'{' | b'[');
            self.in_text = byte == b'"';
            out.push(byte);
            match byte {
                b'{' | b'[' => self.depth += 1,
                b',' => self.line(&mut out),
                b':' => out.push(b' '),
                _ => {}
            }
        }
        out
    }

    fn line(self, out: &mut Vec<u8>) {
        out.push(b'\n');
        out.extend(INDENT.repeat(self.depth));
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    #[test]
    fn text_is_indented_wherever_it_is_cut() {
        let value = json!({
            "a": [], "b": {}, "c": [1, [true, null], {"d": "x{\\\"}[,:"}], "e": {"f": {"g": [[]]}}, "h": "\\", "i": -1.5,
        });
        let expected = serde_json::to_string_pretty(&value).unwrap();
        let compact = value.to_string().into_bytes();
        for size in [1, 2, 3, 7, compact.len()] {
            let mut indenter = Indenter::default();
            let indented: Vec<u8> = compact.chunks(size).flat_map(|piece| indenter.push(piece)).collect();
            assert_eq!(String::from_utf8(indented).unwrap(), expected, "in pieces of {size}");
        }
        for value in [json!({}), json!([]), json!("x"), Value::Null] {
            assert_eq!(Indenter::default().push(value.to_string().as_bytes()), value.to_string().as_bytes());
        }
    }

    #[test]
    fn people_are_known_by_their_tools() {
        let wanted = |query: &str, agent: &str| {
            let request = http::Request::builder().header(USER_AGENT, agent).body(()).unwrap();
            is_wanted(&request.into_parts().0, &Query::parse(query))
        };
        assert!(wanted("pretty=true", "kubectl/v1.37.0"));
        assert!(wanted("", "curl/7.88.1") && wanted("", "Mozilla/5.0 (X11)"));
        assert!(!wanted("", "kubectl/v1.37.0") && !wanted("pretty=0", "curl/7.88.1"));
    }
}

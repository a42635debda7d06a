//! A watch over a WebSocket, as browsers and the Java clients ask for it: a message for each event.

use std::time::Duration;

use futures::{SinkExt, StreamExt};
use http::header::{CONNECTION, SEC_WEBSOCKET_PROTOCOL, UPGRADE};
use http::{HeaderMap, HeaderName, Response};
use http_body_util::BodyExt;
use hyper::upgrade::OnUpgrade;
use hyper_util::rt::TokioIo;
use quorate_api::status::Status;
use quorate_env::Clock;
use tokio_tungstenite::tungstenite::Message;
use tokio_tungstenite::tungstenite::protocol::frame::coding::CloseCode;

use super::STALL_LIMIT;
use crate::body::{Body, BoxError};
use crate::call::Call;
use crate::negotiate::Encoding;
use crate::nodes::websocket;

/// Of the length before a frame of protobuf, which a message does without.
const LENGTH_BYTES: usize = 4;
/// Clients have nothing to say; what they send is thrown away.
const MAX_MESSAGE_BYTES: usize = 64 << 10;
const FAREWELL_LIMIT: Duration = Duration::from_secs(5);

/// The client's connection, if it asks for a WebSocket.
pub(super) fn wanted(call: &mut Call) -> Option<OnUpgrade> {
    let has = |name, word| words(&call.parts.headers, name).any(|own| own.eq_ignore_ascii_case(word));
    let is_wanted = has(UPGRADE, "websocket") && has(CONNECTION, "upgrade");
    is_wanted.then(|| call.parts.extensions.remove()).flatten()
}

fn words(headers: &HeaderMap, name: HeaderName) -> impl Iterator<Item = &str> {
    headers.get(name).and_then(|value| value.to_str().ok()).unwrap_or_default().split(',').map(str::trim)
}

/// Switches protocols and passes on `events`, which has a slice for each.
pub(super) fn serve(
    call: &Call,
    client: OnUpgrade,
    events: Body,
    encoding: Encoding,
) -> Result<Response<Body>, Status> {
    // A token among the subprotocols is not to be repeated.
    let protocol = words(&call.parts.headers, SEC_WEBSOCKET_PROTOCOL).find(|own| !own.starts_with("base64url.bearer."));
    let protocol = protocol.unwrap_or_default();
    let mut response = websocket::accepted(&call.parts.headers, protocol)?;
    if protocol.is_empty() {
        response.headers_mut().remove(SEC_WEBSOCKET_PROTOCOL);
    }
    let clock = call.server.env().clock.clone();
    call.server.requests().spawn_until_cancelled("watch socket", async move {
        if let Err(error) = relay(client, events, encoding, &clock).await {
            tracing::debug!(%error, "the socket of a watch broke");
        }
    });
    Ok(response)
}

async fn relay(client: OnUpgrade, mut events: Body, encoding: Encoding, clock: &Clock) -> Result<(), BoxError> {
    let mut socket = websocket::open_bounded(TokioIo::new(client.await?), MAX_MESSAGE_BYTES).await;
    loop {
        let frame = tokio::select! {
            frame = events.frame() => frame,
            heard = socket.next() => match heard.transpose()? {
                None | Some(Message::Close(_)) => None,
                Some(_) => continue,
            },
        };
        let Some(frame) = frame else { break };
        let event = frame?.into_data().unwrap_or_default();
        let message = match encoding {
            Encoding::Json | Encoding::Yaml => Message::Text(event.try_into()?),
            Encoding::Protobuf => Message::Binary(event.slice(LENGTH_BYTES..)),
            Encoding::Cbor => Message::Binary(event),
        };
        clock.timeout(STALL_LIMIT, socket.send(message)).await??;
    }
    drop(events);
    Ok(clock.timeout(FAREWELL_LIMIT, websocket::close(&mut socket, CloseCode::Normal)).await?)
}

//! A watch or a log over a WebSocket, as browsers and the Java clients ask for it: a message for each event or piece.

use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use futures::{SinkExt, StreamExt};
use http::header::{CONNECTION, SEC_WEBSOCKET_PROTOCOL, UPGRADE};
use http::{HeaderMap, HeaderName, Response};
use http_body_util::BodyExt;
use hyper::upgrade::OnUpgrade;
use hyper_util::rt::TokioIo;
use quorate_api::status::Status;
use quorate_apiserver_outbound::body::{Body, BoxError};
use quorate_apiserver_outbound::nodes::websocket;
use quorate_env::Clock;
use tokio_tungstenite::tungstenite::Message;
use tokio_tungstenite::tungstenite::protocol::frame::coding::CloseCode;

use crate::call::Call;
use crate::negotiate::Encoding;
use crate::request::deadline::STALL_LIMIT;

/// Of the length before a frame of protobuf, which a message does without.
const LENGTH_BYTES: usize = 4;
/// Clients have nothing to say; what they send is thrown away.
const MAX_MESSAGE_BYTES: usize = 64 << 10;
const FAREWELL_LIMIT: Duration = Duration::from_secs(5);

#[derive(Clone, Copy, Debug)]
enum Messages {
    Events(Encoding),
    Binary,
    Base64,
}

/// The client's connection, if it asks for a WebSocket.
pub(crate) fn wanted(call: &mut Call) -> Option<OnUpgrade> {
    let has = |name, word| words(&call.parts.headers, name).any(|own| own.eq_ignore_ascii_case(word));
    let is_wanted = has(UPGRADE, "websocket") && has(CONNECTION, "upgrade");
    is_wanted.then(|| call.parts.extensions.remove()).flatten()
}

fn words(headers: &HeaderMap, name: HeaderName) -> impl Iterator<Item = &str> {
    headers.get(name).and_then(|value| value.to_str().ok()).unwrap_or_default().split(',').map(str::trim)
}

/// Switches protocols and passes on `events`, which has a slice for each.
pub(crate) fn serve(
    call: &Call,
    client: OnUpgrade,
    events: Body,
    encoding: Encoding,
) -> Result<Response<Body>, Status> {
    // A token among the subprotocols is not to be repeated.
    let protocol = words(&call.parts.headers, SEC_WEBSOCKET_PROTOCOL).find(|own| !own.starts_with("base64url.bearer."));
    switch(call, client, events, protocol.unwrap_or_default(), Messages::Events(encoding))
}

/// The same for bytes that may be cut anywhere.
pub(crate) fn serve_bytes(call: &Call, client: OnUpgrade, bytes: Body) -> Result<Response<Body>, Status> {
    let spoken = words(&call.parts.headers, SEC_WEBSOCKET_PROTOCOL).find_map(|protocol| match protocol {
        "" | "binary.k8s.io" => Some((protocol, Messages::Binary)),
        "base64.binary.k8s.io" => Some((protocol, Messages::Base64)),
        _ => None,
    });
    let refused =
        || Status::bad_request("requested protocol(s) are not supported: supports binary.k8s.io, base64.binary.k8s.io");
    let (protocol, messages) = spoken.ok_or_else(refused)?;
    switch(call, client, bytes, protocol, messages)
}

fn switch(
    call: &Call,
    client: OnUpgrade,
    body: Body,
    protocol: &str,
    messages: Messages,
) -> Result<Response<Body>, Status> {
    let mut response = websocket::accepted(&call.parts.headers, protocol)?;
    if protocol.is_empty() {
        response.headers_mut().remove(SEC_WEBSOCKET_PROTOCOL);
    }
    let clock = call.server.env().clock.clone();
    call.server.requests().spawn_until_cancelled("socket", async move {
        if let Err(error) = relay(client, body, messages, &clock).await {
            tracing::debug!(%error, "the socket of a watch or a log broke");
        }
    });
    Ok(response)
}

async fn relay(client: OnUpgrade, mut events: Body, messages: Messages, clock: &Clock) -> Result<(), BoxError> {
    let mut socket = websocket::open_bounded(TokioIo::new(client.await?), MAX_MESSAGE_BYTES).await;
    // Readers of logs take an empty message for the sign that they are connected.
    match messages {
        Messages::Events(_) => {}
        Messages::Binary => socket.send(Message::binary(Vec::<u8>::new())).await?,
        Messages::Base64 => socket.send(Message::text("")).await?,
    }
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
        let message = match messages {
            Messages::Events(Encoding::Json | Encoding::Yaml) => Message::Text(event.try_into()?),
            Messages::Events(Encoding::Protobuf) => Message::Binary(event.slice(LENGTH_BYTES..)),
            Messages::Events(Encoding::Cbor) | Messages::Binary => Message::Binary(event),
            Messages::Base64 => Message::text(STANDARD.encode(event)),
        };
        clock.timeout(STALL_LIMIT, socket.send(message)).await??;
    }
    drop(events);
    Ok(clock.timeout(FAREWELL_LIMIT, websocket::close(&mut socket, CloseCode::Normal)).await?)
}

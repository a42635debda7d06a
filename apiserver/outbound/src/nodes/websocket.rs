//! WebSocket as the server speaks it to clients of exec, attach and port-forward.

use std::io;

use futures::StreamExt;
use http::header::{CONNECTION, SEC_WEBSOCKET_ACCEPT, SEC_WEBSOCKET_KEY, SEC_WEBSOCKET_PROTOCOL, UPGRADE};
use http::{HeaderMap, HeaderValue, Response, StatusCode};
use quorate_api::status::Status;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio_tungstenite::WebSocketStream;
use tokio_tungstenite::tungstenite::handshake::derive_accept_key;
use tokio_tungstenite::tungstenite::protocol::frame::coding::CloseCode;
use tokio_tungstenite::tungstenite::protocol::{CloseFrame, Role, WebSocketConfig};

use crate::body::Body;

/// Of one message; upstream takes as much.
const MESSAGE_BYTES_MAX: usize = 32 << 20;
/// Kept for each connection, for reading and for writing.
const BUFFER_BYTES: usize = 16 << 10;
/// What is sent as one message at most.
pub(super) const CHUNK_BYTES: usize = 32 << 10;

/// The answer that makes the client's connection a WebSocket of this subprotocol.
pub fn accepted(request: &HeaderMap, protocol: &str) -> Result<Response<Body>, Status> {
    let key = request.get(SEC_WEBSOCKET_KEY).ok_or_else(|| Status::bad_request("missing Sec-WebSocket-Key"))?;
    let accept = HeaderValue::from_str(&derive_accept_key(key.as_bytes())).map_err(Status::internal)?;
    let protocol = HeaderValue::from_str(protocol).map_err(Status::internal)?;
    let mut response = Response::new(Body::empty());
    *response.status_mut() = StatusCode::SWITCHING_PROTOCOLS;
    let upgrade = [(CONNECTION, HeaderValue::from_static("Upgrade")), (UPGRADE, HeaderValue::from_static("websocket"))];
    response.headers_mut().extend(upgrade);
    response.headers_mut().extend([(SEC_WEBSOCKET_ACCEPT, accept), (SEC_WEBSOCKET_PROTOCOL, protocol)]);
    Ok(response)
}

/// The socket on a connection that has switched to it.
pub(super) async fn open<C: AsyncRead + AsyncWrite + Unpin>(connection: C) -> WebSocketStream<C> {
    open_bounded(connection, MESSAGE_BYTES_MAX).await
}

/// The same for a client whose messages are no longer than this.
pub async fn open_bounded<C: AsyncRead + AsyncWrite + Unpin>(
    connection: C,
    message_bytes: usize,
) -> WebSocketStream<C> {
    let config = WebSocketConfig::default()
        .max_message_size(Some(message_bytes))
        .max_frame_size(Some(message_bytes))
        .read_buffer_size(BUFFER_BYTES)
        .write_buffer_size(BUFFER_BYTES);
    WebSocketStream::from_raw_socket(connection, Role::Server, Some(config)).await
}

/// Says farewell and reads until the client has gone: bytes that nobody reads would reset the connection, and what was
/// sent last with it.
pub async fn close<C: AsyncRead + AsyncWrite + Unpin>(socket: &mut WebSocketStream<C>, code: CloseCode) {
    let farewell = CloseFrame { code, reason: "".into() };
    if let Err(error) = socket.close(Some(farewell)).await {
        tracing::debug!(%error, "a client left first");
    }
    while let Some(Ok(_unwanted)) = socket.next().await {}
}

pub(super) fn broken(error: tokio_tungstenite::tungstenite::Error) -> io::Error {
    match error {
        tokio_tungstenite::tungstenite::Error::Io(error) => error,
        other => io::Error::other(other),
    }
}

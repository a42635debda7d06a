//! The node's bytes within the messages of a client's WebSocket, as port-forwarding wants it.

use std::io;

use bytes::BytesMut;
use futures::{SinkExt, StreamExt};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio_tungstenite::WebSocketStream;
use tokio_tungstenite::tungstenite::Message;
use tokio_tungstenite::tungstenite::protocol::frame::coding::CloseCode;

use super::websocket::{self, CHUNK_BYTES, broken};
use super::{FAREWELL_LIMIT, Nodes};

impl Nodes {
    pub(super) async fn tunnel<C, N>(&self, client: C, mut node: N)
    where
        C: AsyncRead + AsyncWrite + Unpin,
        N: AsyncRead + AsyncWrite + Unpin,
    {
        let mut socket = websocket::open(client).await;
        let ended = tokio::select! {
            ended = relay(&mut socket, &mut node) => ended.map(|()| CloseCode::Normal),
            () = self.closing.cancelled() => Ok(CloseCode::Away),
        };
        let code = ended.unwrap_or_else(|error| {
            tracing::debug!(%error, "a tunnel broke");
            CloseCode::Error
        });
        let farewell = async { tokio::join!(websocket::close(&mut socket, code), node.shutdown()) };
        if self.env.clock.timeout(FAREWELL_LIMIT, farewell).await.is_err() {
            tracing::debug!("a tunnel's end was not taken");
        }
    }
}

/// Passes on both ways until either end is done.
async fn relay<C, N>(socket: &mut WebSocketStream<C>, node: &mut N) -> io::Result<()>
where
    C: AsyncRead + AsyncWrite + Unpin,
    N: AsyncRead + AsyncWrite + Unpin,
{
    let (mut sink, mut messages) = socket.split();
    let (mut from_node, mut to_node) = tokio::io::split(node);
    let outward = async {
        loop {
            let mut chunk = BytesMut::with_capacity(CHUNK_BYTES);
            if from_node.read_buf(&mut chunk).await? == 0 {
                return Ok(());
            }
            sink.send(Message::Binary(chunk.freeze())).await.map_err(broken)?;
        }
    };
    let inward = async {
        while let Some(message) = messages.next().await {
            match message.map_err(broken)? {
                Message::Binary(data) => {
                    to_node.write_all(&data).await?;
                    to_node.flush().await?;
                }
                Message::Text(_) => return Err(io::Error::other("a message of text in a tunnel of bytes")),
                Message::Close(_) => break,
                Message::Ping(_) | Message::Pong(_) | Message::Frame(_) => {}
            }
        }
        Ok(())
    };
    tokio::select! {
        ended = outward => ended,
        ended = inward => ended,
    }
}

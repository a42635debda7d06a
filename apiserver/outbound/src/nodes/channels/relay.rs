//! What passes between a client's channels and the streams of its command.

use std::io;
use std::time::Duration;

use futures::stream::{SplitSink, SplitStream};
use futures::{SinkExt, StreamExt};
use quorate_api::status::Status;
use quorate_env::Clock;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::sync::mpsc;
use tokio_tungstenite::WebSocketStream;
use tokio_tungstenite::tungstenite::Message;

use super::spdy::{self, Frame};
use super::{Channel, Channels};
use crate::nodes::websocket::{CHUNK_BYTES, broken};

/// Tells us of a node that is gone, and everybody on the way that the connection is in use.
const PING_EVERY: Duration = Duration::from_secs(5);
/// The number that closes a channel.
const CLOSE: u8 = 255;

/// Opens all streams: what is sent on one before the node has taken it is lost.
pub(super) async fn open<N: AsyncRead + AsyncWrite + Unpin>(node: &mut N, channels: &Channels) -> io::Result<()> {
    let mut opening = Vec::new();
    for (stream, channel) in channels.streams() {
        let is_first = opening.is_empty();
        spdy::push_open(&mut opening, stream, channel.kind(), is_first);
    }
    tell(node, &opening).await?;
    let mut waiting = channels.0.len();
    while waiting > 0 {
        match spdy::read(node).await? {
            Some(Frame::Reply { .. }) => waiting -= 1,
            Some(Frame::Ping(id)) => {
                let mut echo = Vec::new();
                spdy::push_ping(&mut echo, id);
                tell(node, &echo).await?;
            }
            Some(Frame::Other) => {}
            Some(Frame::Data { .. } | Frame::Reset { .. } | Frame::GoAway) | None => {
                return Err(io::Error::other("the node did not take the streams of the command"));
            }
        }
    }
    Ok(())
}

async fn tell<N: AsyncWrite + Unpin>(node: &mut N, frames: &[u8]) -> io::Result<()> {
    node.write_all(frames).await?;
    node.flush().await
}

/// Passes on both ways until the command has ended or its client has gone.
pub(super) async fn run<C, N>(
    socket: &mut WebSocketStream<C>,
    node: N,
    channels: &Channels,
    clock: &Clock,
) -> io::Result<()>
where
    C: AsyncRead + AsyncWrite + Unpin,
    N: AsyncRead + AsyncWrite,
{
    let (mut sink, mut messages) = socket.split();
    let (mut from_node, mut to_node) = tokio::io::split(node);
    // Of pings that come faster than they can be answered some are not.
    let (pings, mut pinged) = mpsc::channel(1);
    tokio::select! {
        ended = outward(&mut from_node, &mut sink, channels, &pings) => ended,
        ended = inward(&mut messages, &mut to_node, channels, &mut pinged, clock) => ended,
    }
}

async fn outward<C, N>(
    node: &mut N,
    client: &mut SplitSink<&mut WebSocketStream<C>, Message>,
    channels: &Channels,
    pings: &mpsc::Sender<u32>,
) -> io::Result<()>
where
    C: AsyncRead + AsyncWrite + Unpin,
    N: AsyncRead + Unpin,
{
    let mut open: Vec<Channel> = channels.0.iter().copied().filter(|channel| !channel.is_input()).collect();
    let mut is_told = false;
    while !open.is_empty() {
        let ended = match spdy::read(node).await? {
            Some(Frame::Data { stream, length, is_last }) => {
                let channel = channels.channel(stream);
                is_told |= channel == Some(Channel::Error) && length > 0;
                pass(node, client, channel, length).await?;
                channel.filter(|_| is_last)
            }
            Some(Frame::Reset { stream }) => channels.channel(stream),
            Some(Frame::Ping(id)) => {
                // Those with odd numbers are our own that come back.
                if id % 2 == 0 && pings.try_send(id).is_err() {
                    tracing::trace!("a ping was passed over");
                }
                None
            }
            Some(Frame::Reply { .. } | Frame::Other) => None,
            Some(Frame::GoAway) | None if is_told => return Ok(()),
            Some(Frame::GoAway) | None => {
                return Err(io::Error::other("the connection to the node ended before the command did"));
            }
        };
        open.retain(|channel| Some(*channel) != ended);
    }
    // A runtime that says nothing has nothing to complain of.
    if !is_told {
        client.send(Channel::Error.message(&Status::success(0).to_json())).await.map_err(broken)?;
    }
    Ok(())
}

/// Hands the data of one frame on; of a stream that is no channel's it is dropped.
async fn pass<C, N>(
    node: &mut N,
    client: &mut SplitSink<&mut WebSocketStream<C>, Message>,
    channel: Option<Channel>,
    mut left: usize,
) -> io::Result<()>
where
    C: AsyncRead + AsyncWrite + Unpin,
    N: AsyncRead + Unpin,
{
    while left > 0 {
        let length = left.min(CHUNK_BYTES);
        let mut message = vec![0; 1 + length];
        node.read_exact(&mut message[1..]).await?;
        left -= length;
        if let Some(channel) = channel {
            message[0] = channel as u8;
            client.send(Message::Binary(message.into())).await.map_err(broken)?;
        }
    }
    Ok(())
}

async fn inward<C, N>(
    client: &mut SplitStream<&mut WebSocketStream<C>>,
    node: &mut N,
    channels: &Channels,
    pinged: &mut mpsc::Receiver<u32>,
    clock: &Clock,
) -> io::Result<()>
where
    C: AsyncRead + AsyncWrite + Unpin,
    N: AsyncWrite + Unpin,
{
    let mut ticks = clock.interval(PING_EVERY);
    let mut own_pings = (1..).step_by(2);
    let mut closed: Vec<u8> = Vec::new();
    let mut is_taken = true;
    loop {
        let mut frames = Vec::new();
        tokio::select! {
            message = client.next() => match message.transpose().map_err(broken)? {
                Some(Message::Close(_)) | None => return Ok(()),
                Some(Message::Binary(data)) => push_input(&mut frames, &data, channels, &mut closed),
                Some(Message::Text(text)) => push_input(&mut frames, text.as_bytes(), channels, &mut closed),
                Some(Message::Ping(_) | Message::Pong(_) | Message::Frame(_)) => {}
            },
            Some(id) = pinged.recv() => spdy::push_ping(&mut frames, id),
            _ = ticks.tick() => spdy::push_ping(&mut frames, own_pings.next().unwrap_or(1)),
        }
        // A command that has ended takes no more, but what it said last may still be on its way to the client.
        if is_taken && let Err(error) = tell(node, &frames).await {
            tracing::debug!(%error, "a command takes no more input");
            is_taken = false;
        }
    }
}

/// What a client's message means to the node: nothing if it is of no channel that the client may write to.
fn push_input(frames: &mut Vec<u8>, message: &[u8], channels: &Channels, closed: &mut Vec<u8>) {
    let (number, data, is_last) = match message {
        [CLOSE, number] => (*number, &[][..], true),
        [number, data @ ..] => (*number, data, false),
        [] => return,
    };
    let is_input = number == Channel::Stdin as u8 || number == Channel::Resize as u8;
    if !is_input || closed.contains(&number) || (data.is_empty() && !is_last) {
        return;
    }
    if let Some(stream) = channels.stream(number) {
        spdy::push_data(frames, stream, data, is_last);
    }
    if is_last {
        closed.push(number);
    }
}

#[cfg(test)]
mod tests {
    use quorate_env::Env;
    use tokio_tungstenite::tungstenite::protocol::Role;

    use super::*;
    use crate::nodes::websocket;

    #[test]
    fn clients_write_to_inputs_until_they_close_them() {
        let channels = Channels::with([Channel::Stdin, Channel::Stdout]);
        let (mut frames, mut closed) = (Vec::new(), Vec::new());
        for message in
            [&b"\0ab"[..], b"\0", b"", b"\x01x", b"\x04x", b"\x09x", b"\xff\0", b"\xff\0", b"\0more", b"\xff"]
        {
            push_input(&mut frames, message, &channels, &mut closed);
        }
        assert_eq!(frames, b"\0\0\0\x03\0\0\0\x02ab\0\0\0\x03\x01\0\0\0");
    }

    #[tokio::test]
    async fn the_last_words_of_a_command_that_takes_no_more_are_heard() {
        let channels = Channels::with([Channel::Stdin, Channel::Stdout]);
        let (client, server) = tokio::io::duplex(1024);
        let mut client = WebSocketStream::from_raw_socket(client, Role::Client, None).await;
        let mut socket = websocket::open(server).await;
        let (from_node, mut node) = tokio::io::duplex(1024);
        let (to_node, nobody) = tokio::io::duplex(1);
        drop(nobody);
        let telling = async {
            let mut frames = Vec::new();
            spdy::push_data(&mut frames, 5, b"bye", true);
            spdy::push_data(&mut frames, 1, b"{}", true);
            node.write_all(&frames).await
        };
        // The first ping fails before the node says anything.
        let clock = Env::real().clock;
        let relaying = run(&mut socket, tokio::io::join(from_node, to_node), &channels, &clock);
        tokio::try_join!(relaying, telling).unwrap();
        for expected in [&b"\x01bye"[..], b"\x03{}"] {
            assert_eq!(client.next().await.unwrap().unwrap(), Message::Binary(expected.into()));
        }
    }
}

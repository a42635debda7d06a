//! `v5.channel.k8s.io`: a command's streams as channels of a client's WebSocket, and as streams of SPDY at its node.
//!
//! A message begins with the number of its channel. Number 255 closes the channel that follows it, which older versions
//! could not say: commands never learned that their input had ended.

mod relay;
mod spdy;

use std::time::Duration;

use bytes::Bytes;
use futures::SinkExt;
use http::{Request, StatusCode};
use http_body_util::Empty;
use hyper::upgrade::OnUpgrade;
use hyper_util::rt::TokioIo;
use quorate_api::status::Status;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio_tungstenite::WebSocketStream;
use tokio_tungstenite::tungstenite::Message;
use tokio_tungstenite::tungstenite::protocol::frame::coding::CloseCode;

use super::{Endpoint, FAREWELL_LIMIT, NodeError, Nodes, SWITCH_LIMIT, Transport, Trust, websocket};

/// Until the node has taken all streams of a command.
const OPEN_LIMIT: Duration = Duration::from_secs(30);

/// With the numbers that clients know them by.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub enum Channel {
    Stdin = 0,
    Stdout = 1,
    Stderr = 2,
    /// Tells at last what became of the command, as a `Status`.
    Error = 3,
    Resize = 4,
}

/// The channels that a command has, in the order in which their streams are opened.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Channels(Vec<Channel>);

impl Channels {
    /// The one for errors, which every command has, and `others`.
    pub fn with(others: impl IntoIterator<Item = Channel>) -> Self {
        Self(std::iter::once(Channel::Error).chain(others).collect())
    }

    /// The streams of clients have odd numbers.
    fn streams(&self) -> impl Iterator<Item = (u32, Channel)> {
        (1..).step_by(2).zip(self.0.iter().copied())
    }

    fn stream(&self, number: u8) -> Option<u32> {
        self.streams().find(|(_, channel)| *channel as u8 == number).map(|(stream, _)| stream)
    }

    fn channel(&self, stream: u32) -> Option<Channel> {
        self.streams().find(|(own, _)| *own == stream).map(|(_, channel)| channel)
    }

    /// The lowest that the client listens to.
    fn first_output(&self) -> Channel {
        *[Channel::Stdout, Channel::Stderr].iter().find(|channel| self.0.contains(channel)).unwrap_or(&Channel::Error)
    }
}

impl Channel {
    /// As runtimes name it.
    fn kind(self) -> &'static str {
        match self {
            Self::Stdin => "stdin",
            Self::Stdout => "stdout",
            Self::Stderr => "stderr",
            Self::Error => "error",
            Self::Resize => "resize",
        }
    }

    /// Whether it is the client who writes to it.
    fn is_input(self) -> bool {
        matches!(self, Self::Stdin | Self::Resize)
    }

    fn message(self, data: &[u8]) -> Message {
        let mut message = Vec::with_capacity(1 + data.len());
        message.push(self as u8);
        message.extend(data);
        Message::Binary(message.into())
    }
}

impl Nodes {
    /// Serves a client who was told that it may speak channels: `request` starts its command at the node. What becomes of
    /// that, a refusal as well, the client learns by the channel for errors.
    pub fn serve(
        &self,
        client: OnUpgrade,
        user: String,
        endpoint: Endpoint,
        request: Request<Empty<Bytes>>,
        channels: Channels,
    ) {
        let this = self.clone();
        self.scope.spawn("channels", async move {
            let clock = &this.env.clock;
            let client = match clock.timeout(SWITCH_LIMIT, client).await {
                Ok(Ok(client)) => TokioIo::new(client),
                Ok(Err(error)) => return tracing::debug!(%error, "a stream was not taken over"),
                Err(_elapsed) => return tracing::debug!("a stream was not taken over in time"),
            };
            let mut socket = websocket::open(client).await;
            let code = tokio::select! {
                () = this.converse(&mut socket, &user, &endpoint, request, &channels) => CloseCode::Normal,
                () = this.closing.cancelled() => CloseCode::Away,
            };
            if clock.timeout(FAREWELL_LIMIT, websocket::close(&mut socket, code)).await.is_err() {
                tracing::debug!("a stream's end was not taken");
            }
        });
    }

    async fn converse<C: AsyncRead + AsyncWrite + Unpin>(
        &self,
        socket: &mut WebSocketStream<C>,
        user: &str,
        endpoint: &Endpoint,
        request: Request<Empty<Bytes>>,
        channels: &Channels,
    ) {
        // Clients take the first message for the sign that they are connected.
        let greeted = socket.send(channels.first_output().message(&[])).await;
        let outcome = match greeted {
            Ok(()) => self.run(socket, user, endpoint, request, channels).await,
            Err(error) => return tracing::debug!(%error, "a client left at once"),
        };
        if let Err(status) = outcome {
            tracing::debug!(%status, "a command failed");
            if let Err(error) = socket.send(Channel::Error.message(&status.to_json())).await {
                tracing::debug!(%error, "a client did not wait for its command");
            }
        }
    }

    async fn run<C: AsyncRead + AsyncWrite + Unpin>(
        &self,
        socket: &mut WebSocketStream<C>,
        user: &str,
        endpoint: &Endpoint,
        request: Request<Empty<Bytes>>,
        channels: &Channels,
    ) -> Result<(), Status> {
        let mut answer = self.send(user, endpoint, request, Transport::Tls(Trust::Verified)).await?;
        if answer.response.status() != StatusCode::SWITCHING_PROTOCOLS {
            return Err(match self.refusal(answer).await {
                NodeError::Refused { text, .. } => Status::internal(format!("unable to upgrade connection: {text}")),
                other => other.into(),
            });
        }
        let clock = &self.env.clock;
        let node = clock.timeout(SWITCH_LIMIT, hyper::upgrade::on(&mut answer.response)).await;
        let node = node.map_err(|_elapsed| endpoint.late("switching protocols", SWITCH_LIMIT))?;
        let mut node = TokioIo::new(node.map_err(|error| endpoint.broken(error))?);
        let opened = clock.timeout(OPEN_LIMIT, relay::open(&mut node, channels)).await;
        opened.map_err(|_elapsed| endpoint.late("opening streams", OPEN_LIMIT))?.map_err(Status::internal)?;
        relay::run(socket, node, channels, clock).await.map_err(Status::internal)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn streams_are_numbered_in_the_order_of_upstreams_client() {
        let channels = Channels::with([Channel::Stdin, Channel::Stdout, Channel::Resize]);
        let streams: Vec<(u32, &str)> = channels.streams().map(|(stream, channel)| (stream, channel.kind())).collect();
        assert_eq!(streams, [(1, "error"), (3, "stdin"), (5, "stdout"), (7, "resize")]);
        assert_eq!(channels.first_output(), Channel::Stdout);
        assert_eq!(Channels::with([Channel::Stdin]).first_output(), Channel::Error);
    }
}

//! gRPC over Unix sockets between the node and its plugins: CSI drivers, device plugins and DRA drivers.

use std::path::{Path, PathBuf};
use std::time::Duration;

use hyper_util::rt::TokioIo;
use quorate_env::Clock;
use tokio_util::io::InspectReader;
use tokio_util::sync::CancellationToken;
use tonic::Code;
use tonic::transport::{Channel, Endpoint, Uri};

mod authority;
pub(crate) mod csi;
pub(crate) mod devices;
pub(crate) mod proto;
pub(crate) mod registry;
pub(crate) mod server;
mod socket;

/// The messages appear in events and in plugins' logs.
#[derive(Debug, thiserror::Error)]
pub(crate) enum CallError {
    #[error("{method}: rpc error: code = {code:?} desc = {message}")]
    Rpc { method: &'static str, code: Code, message: String },
    #[error("{method}: no answer within {} s", .limit.as_secs())]
    Timeout { method: &'static str, limit: Duration },
}

impl CallError {
    pub(crate) fn of(method: &'static str, status: &tonic::Status) -> Self {
        // tonic reports a broken connection as UNKNOWN or INTERNAL, which would pass for the plugin's answer.
        let code = if std::error::Error::source(status).is_some() { Code::Unavailable } else { status.code() };
        Self::Rpc { method, code, message: status.message().to_owned() }
    }
}

/// The outcome of a gRPC call, with its name in the error. The plugin gets `limit` as the call's deadline.
pub(crate) async fn call<M, T, F: Future<Output = Result<tonic::Response<T>, tonic::Status>>>(
    clock: &Clock,
    (method, limit): (&'static str, Duration),
    message: M,
    send: impl FnOnce(tonic::Request<M>) -> F,
) -> Result<T, CallError> {
    let (mut request, deadline) = (tonic::Request::new(message), clock.now() + limit);
    request.set_timeout(limit);
    match clock.timeout(limit, send(request)).await {
        Ok(Ok(answer)) => Ok(answer.into_inner()),
        Ok(Err(status)) if clock.now() < deadline => Err(CallError::of(method, &status)),
        Ok(Err(_)) | Err(_) => Err(CallError::Timeout { method, limit }),
    }
}

/// A channel that connects at its first call, and again after a failure.
pub(crate) fn connect(socket: PathBuf) -> Channel {
    Endpoint::from_static("http://localhost").connect_with_connector_lazy(tower::service_fn(move |_: Uri| {
        let socket = socket.clone();
        async move { socket::connect(&socket).await.map(TokioIo::new) }
    }))
}

/// A channel on one connection, and a token that is cancelled when that connection closes.
pub(crate) async fn dial(socket: &Path) -> std::io::Result<(Channel, CancellationToken)> {
    let closed = CancellationToken::new();
    let guard = closed.clone().drop_guard();
    // The closure ties the guard to the stream, which is dropped with the connection.
    let mut stream = Some(InspectReader::new(socket::connect(socket).await?, move |_: &[u8]| {
        let _held = &guard;
    }));
    let connector = tower::service_fn(move |_: Uri| {
        std::future::ready(stream.take().map(TokioIo::new).ok_or_else(|| std::io::Error::other("connection closed")))
    });
    let channel = Endpoint::from_static("http://localhost").connect_with_connector(connector).await;
    Ok((channel.map_err(std::io::Error::other)?, closed))
}

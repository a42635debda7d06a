//! The sockets on which the node serves gRPC to plugins and monitoring agents.

use std::convert::Infallible;
use std::os::unix::fs::{DirBuilderExt, FileTypeExt};
use std::path::Path;
use std::time::Duration;

use futures::StreamExt;
use hyper::body::Incoming;
use hyper::server::conn::http2;
use hyper_util::rt::{TokioExecutor, TokioIo};
use hyper_util::service::TowerToHyperService;
use quorate_env::{Clock, blocking};
use quorate_net::Acceptor;
use tokio::net::UnixListener;

use super::authority;
use crate::host::kubelet_paths::SOCKET_NAME;

/// Further clients wait until one disconnects.
const CONNECTIONS_MAX: usize = 256;
/// After a failure to accept, as when the process has no file descriptor left.
const ACCEPT_PAUSE: Duration = Duration::from_secs(1);

/// Listens on `kubelet.sock` in `directory`. All sockets there are removed first, which tells plugins to register again.
pub(crate) async fn listen(directory: &Path) -> std::io::Result<UnixListener> {
    let (directory, socket) = (directory.to_owned(), directory.join(SOCKET_NAME));
    if tokio::net::UnixStream::connect(&socket).await.is_ok() {
        return Err(std::io::Error::other("another program listens there"));
    }
    let cleaned = blocking(move || {
        std::fs::DirBuilder::new().recursive(true).mode(0o750).create(&directory)?;
        let entries = std::fs::read_dir(&directory)?.flatten();
        let mut sockets = entries.filter(|entry| entry.file_type().is_ok_and(|kind| kind.is_socket()));
        sockets.try_for_each(|entry| match std::fs::remove_file(entry.path()) {
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(()),
            outcome => outcome,
        })
    });
    cleaned.await?;
    UnixListener::bind(socket)
}

/// Serves until it is dropped.
pub(crate) async fn serve<S>(listener: UnixListener, service: S, clock: Clock)
where
    S: tower::Service<http::Request<Incoming>, Response = http::Response<tonic::body::Body>, Error = Infallible>,
    S: Clone + Send + 'static,
    S::Future: Send + 'static,
{
    let incoming = Acceptor::new(listener, &clock, ACCEPT_PAUSE).into_stream();
    let connections = incoming.for_each_concurrent(CONNECTIONS_MAX, move |stream| {
        let service = TowerToHyperService::new(service.clone());
        async move {
            let (read, write) = stream.into_split();
            let stream = TokioIo::new(tokio::io::join(authority::replaced(read), write));
            if let Err(error) = http2::Builder::new(TokioExecutor::new()).serve_connection(stream, service).await {
                tracing::debug!(%error, "a plugin's connection failed");
            }
        }
    });
    connections.await;
}

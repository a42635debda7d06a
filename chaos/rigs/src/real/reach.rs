//! Connections to a member over the loopback of its own network namespace, so that no cut between members is in a client's
//! way, and members may listen in plain text.

use std::fs::File;
use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};

use hyper_util::rt::TokioIo;
use nix::sched::{CloneFlags, setns};
use tokio::io::AsyncWriteExt;
use tokio::net::{TcpSocket, TcpStream};
use tonic::transport::{Channel, Endpoint, Uri};

/// Where each member listens for clients, in a namespace of its own.
pub(super) const CLIENT_URL: &str = "http://127.0.0.1:2379";
const CLIENT_PORT: u16 = 2379;

/// A channel that connects at its first request, and again after each loss.
pub(super) fn channel(namespace: &Path) -> Channel {
    let namespace = namespace.to_owned();
    let connector = tower::service_fn(move |_uri: Uri| {
        let namespace = namespace.clone();
        async move { connect(&namespace).await.map(TokioIo::new) }
    });
    Endpoint::from_static(CLIENT_URL).connect_with_connector_lazy(connector)
}

async fn connect(namespace: &Path) -> io::Result<TcpStream> {
    let socket = socket_in(namespace.to_owned())?;
    socket.set_nodelay(true)?;
    socket.connect((Ipv4Addr::LOCALHOST, CLIENT_PORT).into()).await
}

/// Sends a malformed request to a member's client port, which Quorate logs, and to its `peer` port, which etcd logs.
pub(super) async fn provoke_log_line(namespace: &Path, peer: SocketAddr) -> io::Result<()> {
    for address in [(Ipv4Addr::LOCALHOST, CLIENT_PORT).into(), peer] {
        let mut stream = socket_in(namespace.to_owned())?.connect(address).await?;
        stream.write_all(b"this is neither HTTP nor TLS\r\n\r\n").await?;
    }

    Ok(())
}

/// A socket belongs to where it was made; the thread that goes there does not come back.
fn socket_in(namespace: PathBuf) -> io::Result<TcpSocket> {
    let made = std::thread::spawn(move || {
        setns(File::open(namespace)?, CloneFlags::CLONE_NEWNET)?;
        TcpSocket::new_v4()
    });
    made.join().map_err(|_panic| io::Error::other("no socket in the member's namespace"))?
}

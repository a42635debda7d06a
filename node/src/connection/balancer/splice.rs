//! One connection: find a member, then pass bytes both ways.

use std::io::ErrorKind;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use quorate_env::Clock;
use tokio::io::copy_bidirectional;
use tokio::net::TcpStream;

use super::pool::{Candidate, Finding, Pool};

/// How long one member has to accept a connection before the next one is tried.
pub(crate) const CONNECT_DEADLINE: Duration = Duration::from_secs(1);

/// Counts a connection for as long as it lives, also when its task is dropped.
struct Connection<'pool> {
    pool: &'pool Mutex<Pool>,
    member: String,
}

impl<'pool> Connection<'pool> {
    fn new(pool: &'pool Mutex<Pool>, member: &str) -> Self {
        pool.lock().connected(member);
        Self { pool, member: member.to_owned() }
    }
}

impl Drop for Connection<'_> {
    fn drop(&mut self) {
        self.pool.lock().disconnected(&self.member);
    }
}

/// Serve a client until it, the member or the member's life ends.
pub async fn serve(mut client: TcpStream, pool: &Arc<Mutex<Pool>>, clock: &Clock) {
    let Some((mut member, candidate)) = connect(pool, clock).await else {
        tracing::debug!("no member accepts connections");
        return;
    };
    let _counted = Connection::new(pool, &candidate.name);
    // Requests are small and answers are waited for.
    for stream in [&client, &member] {
        if let Err(error) = stream.set_nodelay(true) {
            tracing::debug!(%error, "a connection keeps its delays");
        }
    }
    tokio::select! {
        ended = copy_bidirectional(&mut client, &mut member) => {
            if let Err(error) = ended {
                tracing::debug!(%error, member = candidate.name, "a connection broke");
            }
        }
        () = candidate.life.cancelled() => tracing::debug!(member = candidate.name, "cut: the member is dead"),
    }
}

/// A connection to a member, or what its absence shows.
pub(crate) async fn dial(member: &str, limit: Duration, clock: &Clock) -> Result<TcpStream, Finding> {
    match clock.timeout(limit, TcpStream::connect(member)).await {
        Ok(Ok(stream)) if is_its_own_end(&stream) => Err(Finding::Refused),
        Ok(Ok(stream)) => Ok(stream),
        Ok(Err(error)) if error.kind() == ErrorKind::ConnectionRefused => Err(Finding::Refused),
        Ok(Err(_)) | Err(_) => Err(Finding::Silent),
    }
}

/// Where nobody listens on a port of this machine, the kernel may give that very port to whoever connects to it, and the
/// connection then has itself for its other end.
fn is_its_own_end(stream: &TcpStream) -> bool {
    matches!((stream.local_addr(), stream.peer_addr()), (Ok(own), Ok(other)) if own == other)
}

async fn connect(pool: &Mutex<Pool>, clock: &Clock) -> Option<(TcpStream, Candidate)> {
    let candidates = pool.lock().candidates();
    for candidate in candidates.into_iter().filter(|candidate| !candidate.is_replaced) {
        let finding = match dial(&candidate.name, CONNECT_DEADLINE, clock).await {
            Ok(stream) => return Some((stream, candidate)),
            Err(finding) => finding,
        };
        let has_changed = pool.lock().note(&candidate.name, finding);
        if has_changed && !pool.lock().log_outage() {
            tracing::info!(member = candidate.name, ?finding, "a member does not accept connections");
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use tokio::net::{TcpListener, TcpSocket};

    use super::*;

    #[tokio::test]
    async fn a_connection_that_meets_itself_is_none() {
        let socket = TcpSocket::new_v4().unwrap();
        socket.bind("127.0.0.1:0".parse().unwrap()).unwrap();
        let address = socket.local_addr().unwrap();
        assert!(is_its_own_end(&socket.connect(address).await.unwrap()));
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        assert!(!is_its_own_end(&dial(&address, CONNECT_DEADLINE, &Clock::real()).await.unwrap()));
        drop(listener);
        assert_eq!(dial(&address, CONNECT_DEADLINE, &Clock::real()).await.unwrap_err(), Finding::Refused);
    }
}

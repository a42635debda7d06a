//! Listens on a port of the node that another program may still hold.

use std::net::SocketAddr;
use std::time::Duration;

use quorate_env::Clock;
use quorate_net::Acceptor;
use tokio::net::TcpListener;

/// Pause after the port could not be bound or a connection could not be accepted.
const RETRY: Duration = Duration::from_secs(1);

/// Waits until `address` can be bound. `purpose` names the listener in the log.
pub(crate) async fn when_free(address: SocketAddr, purpose: &'static str, clock: &Clock) -> Acceptor<TcpListener> {
    let mut reported = None;
    let listener = loop {
        match TcpListener::bind(address).await {
            Ok(listener) => break listener,
            Err(error) if reported.replace(error.kind()) != Some(error.kind()) => {
                tracing::warn!(%address, %error, "cannot listen for {purpose}; retrying until the port is free");
            }
            Err(_) => {}
        }
        clock.sleep(RETRY).await;
    };

    Acceptor::new(listener, clock, RETRY)
        .on_error(move |error| tracing::warn!(%address, %error, "cannot accept a connection for {purpose}"))
}

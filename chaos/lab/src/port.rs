//! Ports of loopback for programs that are yet to start.

use std::net::{TcpListener, TcpStream};

/// A port that nobody listens on, and that for a minute the kernel gives to nobody who asks for any: a connection of it
/// is left in `TIME_WAIT`. Servers can take it by its number, since they set `SO_REUSEADDR`.
pub fn free_port() -> std::io::Result<u16> {
    let listener = TcpListener::bind("127.0.0.1:0")?;
    let address = listener.local_addr()?;
    let _closed_last = TcpStream::connect(address)?;
    drop(listener.accept()?);
    Ok(address.port())
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn no_port_is_given_twice() {
        // Of so many that were merely closed, about ten come twice.
        const PORTS: usize = 400;
        let ports: BTreeSet<u16> = (0..PORTS).map(|_| free_port().unwrap()).collect();
        assert_eq!(ports.len(), PORTS);
    }
}

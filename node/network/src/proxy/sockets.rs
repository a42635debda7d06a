//! Aborts a TCP socket of another process by `sock_diag`, as `ss --kill` does.

use std::io;
use std::net::IpAddr;

use rtnetlink::sys::protocols::NETLINK_SOCK_DIAG;
use rtnetlink::sys::{Socket, SocketAddr};

use super::conntrack::{
    ENOENT, ERROR, FAMILY_INET, FAMILY_INET6, FLAG_ACK, FLAG_REQUEST, PROTOCOL_TCP, error_code, message, messages,
};

const GET: u16 = 20;
const DESTROY: u16 = 21;
const STATE_LISTEN: u8 = 10;
const ANY_COOKIE: [u8; 8] = [0xff; 8];
/// Of the fields in an answer.
const STATE_OFFSET: usize = 1;
const COOKIE_OFFSET: usize = 44;

type Endpoint = (IpAddr, u16);

/// In the calling thread's network namespace. Returns whether there was such a connection.
pub(crate) fn abort(local: Endpoint, remote: Endpoint) -> io::Result<bool> {
    let socket = Socket::new(NETLINK_SOCK_DIAG)?;

    // Without such a connection, the kernel picks whatever listens on the local port. The cookie pins what was found.
    let found = ask(&socket, &message(GET, FLAG_REQUEST, &query(local, remote, ANY_COOKIE)))?;
    let connection = found.filter(|found| found.get(STATE_OFFSET) != Some(&STATE_LISTEN));
    let Some(cookie) = connection.and_then(|found| found.get(COOKIE_OFFSET..)?.first_chunk().copied()) else {
        return Ok(false);
    };

    Ok(ask(&socket, &message(DESTROY, FLAG_REQUEST | FLAG_ACK, &query(local, remote, cookie)))?.is_some())
}

/// The payload of the answer; `None` if the socket is gone. The kernel has answered when the call that sends returns.
fn ask(socket: &Socket, request: &[u8]) -> io::Result<Option<Vec<u8>>> {
    socket.send_to(request, &SocketAddr::new(0, 0), 0)?;
    let (datagram, _) = socket.recv_from_full()?;

    let (kind, payload) = messages(&datagram).next().ok_or(io::ErrorKind::InvalidData)?;
    match if kind == ERROR { error_code(payload) } else { 0 } {
        0 => Ok(Some(payload.to_vec())),
        ENOENT => Ok(None),
        code => Err(io::Error::from_raw_os_error(-code)),
    }
}

/// An `inet_diag_req_v2`. With IPv4 addresses it also finds an IPv6 socket that uses them.
fn query(local: Endpoint, remote: Endpoint, cookie: [u8; 8]) -> Vec<u8> {
    let padded = |address: IpAddr| match address {
        IpAddr::V4(address) => (u128::from(address.to_bits()) << 96).to_be_bytes(),
        IpAddr::V6(address) => address.octets(),
    };
    let family = if local.0.is_ipv4() { FAMILY_INET } else { FAMILY_INET6 };
    let all_states = [0xff; 4];
    let any_interface = [0; 4];

    let ports = [local.1.to_be_bytes(), remote.1.to_be_bytes()].concat();
    [
        &[family, PROTOCOL_TCP, 0, 0][..],
        &all_states,
        &ports,
        &padded(local.0),
        &padded(remote.0),
        &any_interface,
        &cookie,
    ]
    .concat()
}

#[cfg(test)]
mod tests {
    use std::net::{TcpListener, TcpStream};

    use super::*;

    #[test]
    fn a_listener_is_not_taken_for_a_connection_from_its_port() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let own = listener.local_addr().unwrap();

        assert!(!abort((own.ip(), own.port()), (own.ip(), 1)).unwrap());
        TcpStream::connect(own).unwrap();
    }
}

//! Addresses to listen on: `localhost`, and port 0.

use std::any::TypeId;
use std::net::{Ipv4Addr, SocketAddr};

use anyhow::Context;
use tokio::net::TcpSocket;

/// Makes every address flag of the command and its subcommands take `localhost`.
pub(super) fn in_addresses(command: clap::Command) -> clap::Command {
    let with_parser = |arg: clap::Arg| {
        let is_address = arg.get_value_parser().type_id() == TypeId::of::<SocketAddr>();
        if is_address { arg.value_parser(parse) } else { arg }
    };

    command.mut_args(with_parser).mut_subcommands(in_addresses)
}

fn parse(text: &str) -> Result<SocketAddr, &'static str> {
    let address = match text.strip_prefix("localhost:") {
        Some(port) => port.parse().ok().map(|port| SocketAddr::new(Ipv4Addr::LOCALHOST.into(), port)),
        None => text.parse().ok(),
    };

    address.ok_or("expected an IP address and a port, such as 127.0.0.1:6443 or [::1]:6443")
}

/// Replaces port 0 by a free one, since the port goes into the kubeconfig and the cluster's records. The returned socket
/// keeps the kernel from giving it to another process; it does not listen, so the member can bind the port too.
pub(crate) fn reserve_port(address: &mut SocketAddr) -> anyhow::Result<Option<TcpSocket>> {
    if address.port() != 0 {
        return Ok(None);
    }

    let socket = if address.is_ipv4() { TcpSocket::new_v4() } else { TcpSocket::new_v6() }?;
    socket.bind(*address).with_context(|| format!("cannot listen on {address} (--listen chooses another)"))?;
    socket.set_reuseaddr(true)?;

    *address = socket.local_addr()?;
    Ok(Some(socket))
}

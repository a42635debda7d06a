//! Delays what a pod sends. Not every kernel has netem, so the packets are routed into a TUN device and sent on when due.

use std::collections::BTreeMap;
use std::net::SocketAddrV4;
use std::os::fd::AsRawFd;
use std::time::Duration;

use anyhow::{Context, Result, bail};
use nix::sys::socket::{
    AddressFamily, MsgFlags, SockFlag, SockProtocol, SockType, SockaddrIn, sendto, setsockopt, socket, sockopt,
};
use quorate_env::{Clock, Random};
use quorate_lab::process::run_words;
use tokio_tun::Tun;

use super::Side;
use crate::spec::step::{Action, Fault};
use crate::world::World;

const INTERFACE: &str = "eth0";
const FIRST_TABLE: usize = 1000;
/// Replies arrive on the pod's interface while the route back leads to the device.
const PATH_FILTER: &str = "/proc/sys/net/ipv4/conf/all/rp_filter";
/// More packets wait in the device, which drops them when it is full.
const MAX_IN_FLIGHT: usize = 20_000;
const MAX_PACKET_BYTES: usize = 65_536;
/// How soon the end of the fault is noticed.
const TICK: Duration = Duration::from_millis(50);

/// In the pod's network namespace. Returns the number of packets.
pub(super) fn hold(world: &World<'_>, fault: &Fault, side: &Side, id: usize) -> Result<u64> {
    let (name, table) = (format!("chaos{id}"), (FIRST_TABLE + id).to_string());
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let device = runtime.block_on(async { Tun::builder().name(&name).up().build() })?.pop().context("no TUN device")?;
    let link: serde_json::Value = serde_json::from_str(&run_words(&["ip", "-json", "link", "show", INTERFACE])?)?;
    run_words(&["ip", "link", "set", &name, "mtu", &link[0]["mtu"].to_string()])?;
    std::fs::write(PATH_FILTER, "2")?;
    // The routes go with the device, and a rule without them has no effect.
    let everything = ["default".to_owned()];
    for to in if side.peers.is_empty() { &everything[..] } else { &side.peers } {
        run_words(&["ip", "route", "add", to, "dev", &name, "src", &side.address, "table", &table])?;
    }
    run_words(&["ip", "rule", "add", "lookup", &table])?;
    let count = runtime.block_on(forward(world, fault, &device));
    run_words(&["ip", "rule", "delete", "lookup", &table])?;
    count
}

async fn forward(world: &World<'_>, fault: &Fault, device: &Tun) -> Result<u64> {
    let Action::Delay { by, jitter } = fault.action else { bail!("not a delay") };
    let raw = socket(AddressFamily::Inet, SockType::Raw, SockFlag::SOCK_CLOEXEC, SockProtocol::Raw)?;
    setsockopt(&raw, sockopt::BindToDevice, &INTERFACE.into())?;
    let (clock, random, mut buffer) = (Clock::real(), Random::seeded(fault.seed), vec![0; MAX_PACKET_BYTES]);
    let (ends, mut in_flight, mut count) = (clock.now() + fault.duration, BTreeMap::new(), 0);
    loop {
        let is_over = clock.now() >= ends || !world.hold(Duration::ZERO);
        while let Some(first) =
            in_flight.first_entry().filter(|first| is_over || *first.key() <= (clock.now(), u64::MAX))
        {
            let packet: Vec<u8> = first.remove();
            let to = SocketAddrV4::new([packet[16], packet[17], packet[18], packet[19]].into(), 0);
            // A packet that cannot be sent is lost, as on any network.
            let _lost = sendto(raw.as_raw_fd(), &packet, &SockaddrIn::from(to), MsgFlags::empty());
        }
        if is_over {
            return Ok(count);
        }
        let wake = in_flight.first_key_value().map_or(ends, |((due, _), _)| *due).min(clock.now() + TICK);
        tokio::select! {
            length = device.recv(&mut buffer), if in_flight.len() < MAX_IN_FLIGHT => {
                let packet = &buffer[..length?];
                if packet.len() >= 20 && packet[0] >> 4 == 4 {
                    let more = Duration::from_nanos(random.below(u64::try_from(jitter.as_nanos())?));
                    in_flight.insert((clock.now() + by + more, count), packet.to_vec());
                    count += 1;
                }
            }
            () = clock.sleep_until(wake) => {}
        }
    }
}

//! Zones in routed subnets that are some way apart.
//!
//! Each zone is a bridge, `zoneN`, with the subnet `172.31.(N+1).0/24`, and the fabric routes between them. Not every kernel
//! can delay packets, so what a zone sends is routed into a TUN device and written back to it when it is due. The fabric knows
//! no route to pods, as a cloud's router does not. `ip link set zoneN down` silences a zone.

use std::net::Ipv4Addr;
use std::time::Duration;

use anyhow::{Context, Result};
use tokio::sync::mpsc;
use tokio::time::Instant;
use tokio_tun::Tun;

use crate::process::run_words;

pub(crate) const COUNT: usize = 3;
const DELAY_DEVICE: &str = "delay0";
const DELAY_TABLE: &str = "100";
/// More packets wait in the device, which drops them when it is full.
const MAX_IN_FLIGHT: usize = 20_000;
const MAX_PACKET_BYTES: usize = 2048;

pub(crate) fn bridge(zone: usize) -> String {
    format!("zone{zone}")
}

pub(crate) fn address(zone: usize, host: u8) -> Result<Ipv4Addr> {
    Ok(Ipv4Addr::new(172, 31, u8::try_from(zone + 1)?, host))
}

/// Builds the zones in the calling thread's network namespace. The thread that delays packets ends with the process.
pub(crate) fn build(round_trip: Duration) -> Result<()> {
    for (setting, value) in [("ip_forward", "1"), ("conf/all/rp_filter", "0"), ("conf/default/rp_filter", "0")] {
        std::fs::write(format!("/proc/sys/net/ipv4/{setting}"), value).context(setting)?;
    }
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let devices = runtime.block_on(async { Tun::builder().name(DELAY_DEVICE).up().build() });
    let device = devices.context("a TUN device")?.pop().context("no TUN device was made")?;
    std::thread::spawn(move || runtime.block_on(delay(&device, round_trip / 2)));
    run_words(&["ip", "route", "add", "default", "dev", DELAY_DEVICE, "table", DELAY_TABLE])?;
    run_words(&["ip", "route", "add", "blackhole", "172.31.0.0/16"])?;
    for zone in 0..COUNT {
        let (bridge, router) = (bridge(zone), format!("{}/24", address(zone, 1)?));
        run_words(&["ip", "link", "add", &bridge, "up", "type", "bridge"])?;
        run_words(&["ip", "address", "add", &router, "dev", &bridge])?;
        run_words(&["ip", "rule", "add", "iif", &bridge, "lookup", DELAY_TABLE])?;
    }
    Ok(())
}

async fn delay(device: &Tun, by: Duration) {
    let (sent, mut in_flight) = mpsc::channel(MAX_IN_FLIGHT);
    let read = async {
        let mut buffer = [0; MAX_PACKET_BYTES];
        while let Ok(length) = device.recv(&mut buffer).await
            && sent.send((Instant::now() + by, buffer[..length].to_vec())).await.is_ok()
        {}
    };
    let write = async {
        while let Some((due, packet)) = in_flight.recv().await {
            tokio::time::sleep_until(due).await;
            // A packet that cannot be written is lost, as on any network.
            let _lost = device.send(&packet).await;
        }
    };
    tokio::join!(read, write);
}

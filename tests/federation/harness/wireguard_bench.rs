//! The throughput of encrypted traffic between two nodes, beside `wireguard-go` between the same two.

use anyhow::{Result, bail};
use quorate_demo::federation::Federation;
use quorate_demo::federation_demo::Line::{self, Await, Lab};
use quorate_demo::federation_demo::perform;
use quorate_env::answer;

const SETUP: &[Line] = &[
    Lab("clusters a containers -- --encrypt-pod-traffic"),
    Lab("node b a"),
    Await("inside a busybox ping -c 1 -W 1 \"$(on a get node b -o jsonpath='{.spec.podCIDR}' | sed 's|0/24|1|')\""),
];

pub(crate) fn figures(federation: &mut Federation) -> Result<()> {
    perform(SETUP, federation, &mut None)?;
    let is_tun = federation.sh("inside a ip -details link show quorate-wg")?.contains("tun type");
    let output = federation.sh("\"$TESTS/federation/bench/wireguard\"")?;
    let rates = output.lines().map(str::parse).collect::<Result<Vec<f64>, _>>()?;
    let [ours, theirs] = rates[..] else { bail!("expected two rates: {output}") };
    answer::say(format_args!(
        "| encrypted throughput {}, one TCP stream; wireguard-go; ratio | {ours} Mbit/s; {theirs} Mbit/s; {:.1} × |",
        if is_tun { "in user space" } else { "in the kernel" },
        ours / theirs
    ))?;
    Ok(())
}

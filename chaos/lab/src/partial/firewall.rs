//! Packet filters in a member's own network namespace. Loopback traffic always passes.

use std::path::PathBuf;
use std::sync::atomic::{AtomicUsize, Ordering};

use anyhow::Result;

use super::{MAX_PACKET_BYTES, Mechanism, Target, run_in};

const INPUT: &str = "chain incoming { type filter hook input priority 0; iifname != lo";
const OUTPUT: &str = "chain outgoing { type filter hook output priority 0; oifname != lo";

/// Each fault has its own table, so that faults can overlap.
static NEXT_TABLE: AtomicUsize = AtomicUsize::new(0);

#[derive(Debug)]
pub(super) struct Firewall {
    namespace: PathBuf,
    table: Option<String>,
}

impl Firewall {
    pub(super) fn drop_inbound(target: Target<'_>) -> Result<Self> {
        Self::install(target, &[INPUT], &to_ports(target.ports))
    }

    pub(super) fn drop_outbound(target: Target<'_>) -> Result<Self> {
        Self::install(target, &[OUTPUT], &to_ports(target.ports))
    }

    pub(super) fn drop_large(target: Target<'_>) -> Result<Self> {
        Self::install(target, &[INPUT, OUTPUT], &format!("meta length > {MAX_PACKET_BYTES}"))
    }

    fn install(target: Target<'_>, chains: &[&str], condition: &str) -> Result<Self> {
        let table = format!("table inet partial{}", NEXT_TABLE.fetch_add(1, Ordering::Relaxed));
        let chains: Vec<String> = chains.iter().map(|chain| format!("{chain} {condition} counter drop; }};")).collect();
        run_in(target.namespace, &["nft", &format!("{table} {{ {} }}", chains.join(" "))])?;

        Ok(Self { namespace: target.namespace.to_owned(), table: Some(table) })
    }
}

/// Connection tracking would not know the direction of connections that are older than the rule.
fn to_ports(ports: &[u16]) -> String {
    let ports: Vec<String> = ports.iter().map(u16::to_string).collect();
    format!("tcp dport {{ {} }}", ports.join(", "))
}

impl Mechanism for Firewall {
    fn evidence(&self) -> Result<Option<String>> {
        let Some(table) = &self.table else { return Ok(None) };
        let rules = run_in(&self.namespace, &["nft", "list", table])?;
        let counters = rules.split("counter packets ").skip(1);
        let dropped: u64 = counters.filter_map(|rest| rest.split(' ').next()?.parse::<u64>().ok()).sum();

        Ok((dropped > 0).then(|| format!("{dropped} packets were dropped")))
    }

    fn heal(&mut self) -> Result<()> {
        let Some(table) = self.table.take() else { return Ok(()) };
        run_in(&self.namespace, &["nft", "delete", &table]).map(drop)
    }
}

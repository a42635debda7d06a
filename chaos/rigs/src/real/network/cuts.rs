//! Which members do not hear which, as one set of an nftables table on the bridge.

use std::collections::BTreeSet;
use std::io::Write;
use std::net::Ipv4Addr;
use std::process::{Command, Stdio};

use anyhow::{Context, Result, ensure};
use quorate_lab::process::run_words;
use serde_json::Value;

/// Addresses rather than ports, so that it holds on every bridge that a packet may take.
const TABLE: &str = "table bridge chaos {
  set cut { type ipv4_addr . ipv4_addr; counter; }
  chain forward { type filter hook forward priority 0; ether type ip ip saddr . ip daddr @cut drop; }
}
";

/// What `to` is not to hear from `from`, by index.
pub type Edges = BTreeSet<(usize, usize)>;

#[derive(Debug)]
pub struct Cuts {
    addresses: Vec<Ipv4Addr>,
}

impl Cuts {
    pub fn install(addresses: &[Ipv4Addr]) -> Result<Self> {
        // Adding first lets the deletion succeed where no earlier measurement has left the table.
        tell_nft(&format!("add table bridge chaos\ndelete table bridge chaos\n{TABLE}"))?;
        Ok(Self { addresses: addresses.to_owned() })
    }

    /// Cut all of `edges` in one step.
    pub fn cut(&self, edges: &Edges) -> Result<()> {
        let pair = |(from, to): &(usize, usize)| format!("{} . {}", self.addresses[*from], self.addresses[*to]);
        let elements = edges.iter().map(pair).collect::<Vec<_>>().join(", ");
        tell_nft(&format!("add element bridge chaos cut {{ {elements} }}\n"))
    }

    /// How many packets have been dropped since the cut.
    pub fn dropped(&self) -> Result<u64> {
        let listed: Value = serde_json::from_str(&run_words(&["nft", "-j", "list", "set", "bridge", "chaos", "cut"])?)?;
        Ok(packets(&listed))
    }

    /// Everyone hears everyone.
    pub fn heal(&self) -> Result<()> {
        tell_nft("flush set bridge chaos cut\n")
    }
}

/// The sum of all counters in what nft lists.
fn packets(listed: &Value) -> u64 {
    match listed {
        Value::Object(fields) => {
            let own = fields.get("counter").and_then(|counter| counter.get("packets")).and_then(Value::as_u64);
            own.unwrap_or_default() + fields.values().map(packets).sum::<u64>()
        }
        Value::Array(items) => items.iter().map(packets).sum(),
        _ => 0,
    }
}

fn tell_nft(rules: &str) -> Result<()> {
    let mut child = Command::new("nft").args(["-f", "-"]).stdin(Stdio::piped()).stderr(Stdio::piped()).spawn()?;
    child.stdin.take().context("nft takes no input")?.write_all(rules.as_bytes())?;
    let output = child.wait_with_output()?;
    ensure!(output.status.success(), "nft: {}", String::from_utf8_lossy(&output.stderr).trim());
    Ok(())
}

/// One member hears nobody, and nobody hears it.
pub fn isolate(member: usize, members: usize) -> Edges {
    apart(&[member], &(0..members).filter(|other| *other != member).collect::<Vec<_>>())
}

/// No member of one side hears one of the other.
pub fn apart(left: &[usize], right: &[usize]) -> Edges {
    left.iter().flat_map(|a| right.iter().flat_map(|b| [(*a, *b), (*b, *a)])).collect()
}

/// Two sides that do not hear each other, and one member, `between`, whom all hear.
pub fn bridge(between: usize, members: usize) -> Edges {
    let others: Vec<usize> = (0..members).filter(|other| *other != between).collect();
    let (left, right) = others.split_at(others.len() / 2);
    apart(left, right)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn edges(pairs: &[(usize, usize)]) -> Edges {
        pairs.iter().copied().collect()
    }

    #[test]
    fn shapes_cut_what_they_say() {
        assert_eq!(isolate(1, 3), edges(&[(0, 1), (1, 0), (1, 2), (2, 1)]));
        assert_eq!(bridge(1, 3), edges(&[(0, 2), (2, 0)]));
        assert_eq!(bridge(0, 5).len(), 8);
        assert_eq!(apart(&[0, 1], &[2]), isolate(2, 3));
    }

    #[test]
    fn counters_are_summed_wherever_nft_puts_them() {
        let element = |packets: u64| serde_json::json!({"elem": {"val": {"concat": ["10.0.0.1", "10.0.0.2"]}, "counter": {"packets": packets, "bytes": 9}}});
        let listed = serde_json::json!({"nftables": [
            {"metainfo": {"version": "1.0.6"}},
            {"set": {"name": "cut", "elem": [element(2), element(40)], "stmt": [{"counter": null}]}},
        ]});
        assert_eq!(packets(&listed), 42);
    }
}

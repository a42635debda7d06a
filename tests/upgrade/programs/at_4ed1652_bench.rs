//! The library of `quorate-bench` at 4ed1652. No crate may depend on it, so this is its own package's test `released`.

use std::time::Duration;

use anyhow::Result;
use quorate_bench::goal::{Bound, Goal};
use quorate_bench::latency::Latencies;

#[test]
fn latencies_have_percentiles() {
    let mut latencies = Latencies::default();
    for seconds in [3, 1, 2] {
        latencies.record(Duration::from_secs(seconds));
    }
    assert_eq!(latencies.count(), 3);
    assert_eq!(format!("{:.0} {:.0}", latencies.percentile(50), latencies.percentile(100)), "2000 3000");
}

#[test]
fn goals_are_read_from_a_table() -> Result<()> {
    let goals = Goal::read_all("# A comment.\nput N clients\tp99\tmost 5\n")?;
    assert!(matches!(goals[..], [Goal { bound: Bound::Most(_), .. }]), "{goals:?}");
    assert!(goals[0].is_for("put 16 clients", "p99") && !goals[0].is_for("get 16 clients", "p99"));
    Ok(())
}

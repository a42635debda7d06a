//! What each kind of request costs, in counts that repeat from run to run: `make cost`.
//!
//! An API server and a store of one member run on one thread, with a simulated disk, a paused clock and seeded randomness.
//! So the counts cover the filter chain, the verb, Raft and apply, and leave out TLS, HTTP/2, authentication, logging and
//! RocksDB; the reads and bytes written say how much the last one is asked for. This program prints allocations, reads and
//! bytes, and `run` adds the instructions by running it under callgrind.
//!
//! It names only items that the baseline's commit has too, and the simulated disk's counters, so that `run` can build it there.
//! Start at `operations.rs`.
//!
//! Flow: `cluster` starts → each operation warms up → `meter` counts its repetitions → one line for each.
//!
//! Invariants: a refused request is an error, never a cheap one; allocations and reads stay within `budgets.tsv` (`budgets.rs`).
//!
//! Bounds: `cluster::BOOTSTRAP_LIMIT`, and the numbers of repetitions in `operations.rs`.

#[cfg(test)]
mod budgets;
mod cluster;
mod meter;
mod objects;
mod operations;

use std::io::Write;

use anyhow::Result;

fn main() -> Result<()> {
    let mut out = std::io::stdout().lock();
    for cost in operations::measure_all()? {
        let meter::Cost { operation, repetitions, allocations, reads, bytes_written } = cost;
        writeln!(out, "{operation}\t{repetitions}\t{allocations}\t{reads}\t{bytes_written}")?;
    }
    Ok(())
}

//! Slow and full disks, on file systems that only the machines under test use.

use std::time::Duration;

use anyhow::{Result, ensure};
use quorate_lab::disk::Disk;

use super::{Injection, VERIFY_PERIOD, on_each};

/// Between two stalls, so that waiting writes complete.
const THAW: Duration = Duration::from_millis(10);

fn begin<'a>(injection: &Injection<'a>) -> Result<Vec<&'a Disk>> {
    let (testbed, machines) = (injection.world.testbed()?, injection.resolve(&injection.fault.target)?);
    injection.begin(testbed.topology.names(&machines));
    Ok(machines.iter().flat_map(|index| testbed.machines[*index].disks.all()).collect())
}

/// Freezes the file system again and again, so that each write waits for up to `by`.
pub(super) fn slow(injection: &Injection<'_>, by: Duration) -> Result<String> {
    let disks = begin(injection)?;
    let mut longest = vec![Duration::ZERO; disks.len()];
    loop {
        let took = on_each(&disks, |disk| disk.stall(by)?.wait())?;
        longest.iter_mut().zip(took).for_each(|(longest, took)| *longest = took.max(*longest));
        if injection.remaining().is_zero() || !injection.wait(THAW) {
            break;
        }
    }
    let least = longest.into_iter().min().unwrap_or_default();
    ensure!(least * 2 > by, "no write took longer than {least:.1?}");
    Ok(format!("a write took {least:.1?}"))
}

pub(super) fn fill(injection: &Injection<'_>) -> Result<String> {
    let name = format!("ballast-{}", injection.fault.seed);
    let disks = begin(injection)?;
    let ballast = disks.iter().map(|disk| disk.fill(&name)).collect::<Result<Vec<_>>>()?;
    injection.hold_verified(VERIFY_PERIOD, || {
        ensure!(disks.iter().all(|disk| disk.folder.join(&name).exists()), "the file that filled the disk is gone");
        Ok(())
    })?;
    Ok(format!("no space was left after taking {} MiB", ballast.iter().map(|ballast| ballast.bytes >> 20).sum::<u64>()))
}

//! Gives memory that was freed back to the system, and lets a large heap use huge pages.
//!
//! Both allocators (mimalloc for Rust, the C library's for RocksDB) do so only in the course of later allocations, if at all:
//! after a burst of work a calm member would keep the burst's memory for good.

#![expect(unsafe_code, reason = "the allocators are asked through their C functions")]

use std::time::Duration;

use quorate_env::{Clock, Scope, blocking};

use super::{huge_pages, memory_limit};

const PERIOD: Duration = Duration::from_secs(3);
/// In a heap of this size, address translation is a large part of the work, and partly used huge pages waste little.
const LARGE_BYTES: usize = 384 << 20;
/// Within this or a quarter of its limit, a process needs the memory more than the speed.
const HEADROOM_BYTES: usize = 1 << 30;
const LARGE_PERIOD: Duration = Duration::from_secs(10);
/// To return memory splits huge pages, so a large heap does it only after so many periods in which it has not grown.
const CALM_PERIODS: u32 = 12;
/// Less growth than this part of the heap counts as none.
const GROWTH_PART: usize = 500;

// SAFETY: these are their signatures in mimalloc.h and malloc.h; both take any value, on any thread, and touch only free memory.
unsafe extern "C" {
    safe fn mi_collect(force: bool);
    #[cfg(target_env = "gnu")]
    safe fn malloc_trim(pad: usize) -> std::ffi::c_int;
}

/// Until the scope ends.
pub(crate) fn keep_returning(scope: &Scope, clock: Clock) {
    scope.spawn_until_cancelled("memory", async move {
        let limit = memory_limit::find().unwrap_or_default();
        let most = limit.saturating_sub(HEADROOM_BYTES.max(limit / 4));
        let (mut is_large, mut has_collapsed, mut before, mut calm) = (false, false, 0, 0);
        loop {
            clock.sleep(if is_large { LARGE_PERIOD } else { PERIOD }).await;
            let bytes = anonymous_bytes().unwrap_or_default();
            // A process that has neared its limit must shrink well below it first.
            let large = LARGE_BYTES..if is_large { most } else { most / 4 * 3 };
            let was_large = std::mem::replace(&mut is_large, large.contains(&bytes));
            if is_large != was_large {
                huge_pages::allow(is_large);
            }
            let has_grown = bytes > std::mem::replace(&mut before, bytes) + bytes / GROWTH_PART;
            calm = if has_grown { 0 } else { (calm + 1) % CALM_PERIODS };
            if is_large && (has_grown || !was_large) {
                // Only once: later it would fill the holes that returned memory has left.
                let collapses = !std::mem::replace(&mut has_collapsed, true);
                blocking(move || huge_pages::advise(collapses)).await;
            }
            if is_large && calm != CALM_PERIODS - 1 {
                continue;
            }
            mi_collect(true);
            #[cfg(target_env = "gnu")]
            malloc_trim(0);
        }
    });
}

fn anonymous_bytes() -> Option<usize> {
    let status = std::fs::read_to_string("/proc/self/status").ok()?;
    let kibibytes = status.lines().find_map(|line| line.strip_prefix("RssAnon:"))?.split_whitespace().next()?;
    Some(kibibytes.parse::<usize>().ok()? << 10)
}

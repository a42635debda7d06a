//! Gives memory that was freed back to the system.
//!
//! Both allocators (mimalloc for Rust, the C library's for RocksDB) do so only in the course of later allocations, if at all:
//! after a burst of work a calm member would keep the burst's memory for good.

#![expect(unsafe_code, reason = "the allocators are asked through their C functions")]

use std::time::Duration;

use quorate_env::{Clock, Scope};

const PERIOD: Duration = Duration::from_secs(3);

// SAFETY: these are their signatures in mimalloc.h and malloc.h; both take any value, on any thread, and touch only free memory.
unsafe extern "C" {
    safe fn mi_collect(force: bool);
    #[cfg(target_env = "gnu")]
    safe fn malloc_trim(pad: usize) -> std::ffi::c_int;
}

/// Until the scope ends.
pub(crate) fn keep_returning(scope: &Scope, clock: Clock) {
    scope.spawn_until_cancelled("memory", async move {
        loop {
            clock.sleep(PERIOD).await;
            mi_collect(true);
            #[cfg(target_env = "gnu")]
            malloc_trim(0);
        }
    });
}

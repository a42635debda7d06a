//! Counts what happens between two points of the program.
#![expect(unsafe_code, reason = "allocations can be counted only by standing in for the allocator")]

use std::alloc::{GlobalAlloc, Layout};
use std::hint::black_box;
use std::sync::atomic::{AtomicU64, Ordering};

use mimalloc::MiMalloc;
use quorate_raft_store::SimulatedDisk;

static ALLOCATIONS: AtomicU64 = AtomicU64::new(0);

#[global_allocator]
static ALLOCATOR: Counting = Counting;

/// The product's allocator. Growing a block counts as an allocation.
struct Counting;

// SAFETY: every call is passed on unchanged to an allocator that keeps the contract.
unsafe impl GlobalAlloc for Counting {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        ALLOCATIONS.fetch_add(1, Ordering::Relaxed);
        // SAFETY: the caller's guarantees are those that `MiMalloc` needs.
        unsafe { MiMalloc.alloc(layout) }
    }

    unsafe fn realloc(&self, block: *mut u8, layout: Layout, size: usize) -> *mut u8 {
        ALLOCATIONS.fetch_add(1, Ordering::Relaxed);
        // SAFETY: as above.
        unsafe { MiMalloc.realloc(block, layout, size) }
    }

    unsafe fn dealloc(&self, block: *mut u8, layout: Layout) {
        // SAFETY: as above.
        unsafe { MiMalloc.dealloc(block, layout) }
    }
}

/// The totals of all repetitions of one operation.
#[derive(Debug)]
pub(crate) struct Cost {
    pub(crate) operation: &'static str,
    pub(crate) repetitions: usize,
    pub(crate) allocations: u64,
    pub(crate) reads: u64,
    pub(crate) bytes_written: u64,
}

pub(crate) struct Meter<'a> {
    disk: &'a SimulatedDisk,
    allocations: u64,
    reads: u64,
    bytes_written: u64,
}

impl<'a> Meter<'a> {
    pub(crate) fn start(disk: &'a SimulatedDisk) -> Self {
        let allocations = ALLOCATIONS.load(Ordering::Relaxed);
        let meter = Self { disk, allocations, reads: disk.reads(), bytes_written: disk.bytes_written() };

        callgrind_zero();
        meter
    }

    pub(crate) fn stop(self, operation: &'static str, repetitions: usize) -> Cost {
        callgrind_dump();

        Cost {
            operation,
            repetitions,
            allocations: ALLOCATIONS.load(Ordering::Relaxed) - self.allocations,
            reads: self.disk.reads() - self.reads,
            bytes_written: self.disk.bytes_written() - self.bytes_written,
        }
    }
}

/// `run` names these two to callgrind. Their bodies differ, so that the compiler does not merge them.
#[inline(never)]
fn callgrind_zero() {
    black_box(0);
}

#[inline(never)]
fn callgrind_dump() {
    black_box(1);
}

//! Transparent huge pages: off for a small process, whose memory they nearly double, and on for a large one, in which
//! address translation is a tenth of the work.

#![expect(unsafe_code, reason = "the kernel and the allocator are asked through their C functions")]

use std::ffi::{c_int, c_long, c_void};
use std::ops::Range;

use nix::libc;

const HUGE_PAGE_BYTES: usize = 2 << 20;
const HUGE_PAGE_KIBIBYTES: c_long = 2 << 10;
/// `mi_option_minimal_purge_size` of mimalloc.h, in KiB.
const MINIMAL_PURGE_SIZE: c_int = 44;
/// Since Linux 6.1. Older kernels refuse it, and merge pages in the background instead.
const MADV_COLLAPSE: c_int = 25;

// SAFETY: this is its signature in mimalloc.h; it takes any value, on any thread.
unsafe extern "C" {
    safe fn mi_option_set(option: c_int, value: c_long);
}

/// Children inherit this; the node gives containers their machine's setting back.
pub(crate) fn allow(are_wanted: bool) {
    if let Err(error) = nix::sys::prctl::set_thp_disable(!are_wanted) {
        tracing::debug!(%error, "the use of huge pages stays as it is");
    }
    // To give back less than a huge page would split it.
    mi_option_set(MINIMAL_PURGE_SIZE, if are_wanted { HUGE_PAGE_KIBIBYTES } else { 0 });
}

/// Asks for huge pages in all heaps, the C library's too. With `collapses`, also for what they hold already: the memory
/// that a process got first is what its short-lived allocations use most. That copies it, so the call blocks.
pub(super) fn advise(collapses: bool) {
    let maps = std::fs::read_to_string("/proc/self/maps").unwrap_or_default();
    for heap in heaps(&maps) {
        for advice in [Some(libc::MADV_HUGEPAGE), collapses.then_some(MADV_COLLAPSE)].into_iter().flatten() {
            // One call for each page, since a collapse ends at the first one that is not in use.
            let step = if advice == MADV_COLLAPSE { HUGE_PAGE_BYTES } else { heap.len() };
            for start in heap.clone().step_by(step) {
                // SAFETY: neither advice changes the content or the access rights of memory, whatever is mapped there by now.
                unsafe { libc::madvise(std::ptr::without_provenance_mut::<c_void>(start), step, advice) };
            }
        }
    }
}

/// The whole huge pages of each anonymous mapping that is larger than a thread's stack, which would be filled for nothing.
fn heaps(maps: &str) -> impl Iterator<Item = Range<usize>> {
    const STACK_BYTES_MAX: usize = 16 << 20;
    maps.lines().filter_map(|line| {
        let fields: Vec<&str> = line.split_whitespace().collect();
        let [addresses, "rw-p", _offset, _device, "0", name @ ..] = fields.as_slice() else { return None };
        let (start, end) = addresses.split_once('-')?;
        let [start, end] = [start, end].map(|address| usize::from_str_radix(address, 16).ok());
        let heap = start?.next_multiple_of(HUGE_PAGE_BYTES)..end? / HUGE_PAGE_BYTES * HUGE_PAGE_BYTES;
        (heap.len() > STACK_BYTES_MAX && name != ["[stack]"]).then_some(heap)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    // SAFETY: this is its signature in mimalloc.h.
    unsafe extern "C" {
        safe fn mi_option_get_size(option: c_int) -> usize;
    }

    #[test]
    fn only_large_anonymous_mappings_are_heaps() {
        let maps = "10100000-14100000 rw-p 00000000 00:00 0 [anon:mimalloc]\n\
                    20000000-20800000 rw-p 00000000 00:00 0\n\
                    30000000-34000000 ---p 00000000 00:00 0\n\
                    40000000-44000000 rw-p 00000000 fe:00 77 /usr/bin/quorate\n";
        assert_eq!(heaps(maps).map(|heap| (heap.start, heap.end)).collect::<Vec<_>>(), [(0x1020_0000, 0x1400_0000)]);
    }

    /// Few options are sizes, so this notices an allocator that numbers them anew.
    #[test]
    fn the_allocators_option_is_a_size_in_kibibytes() {
        mi_option_set(MINIMAL_PURGE_SIZE, 64);
        assert_eq!(mi_option_get_size(MINIMAL_PURGE_SIZE), 64 << 10);
    }
}

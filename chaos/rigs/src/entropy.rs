//! The operating system's randomness, replaced by a seed for the whole process. Hash maps of the standard library, tokio's
//! choice among ready branches and the consensus library's timeouts draw from it, and none of them takes a seed.
#![expect(unsafe_code, reason = "libraries can be given a seed only by standing in for the C library's function")]

use std::ffi::{c_uint, c_void};
use std::sync::atomic::{AtomicU64, Ordering};

use nix::libc;

/// The next state; 0 before a seed was given.
static STATE: AtomicU64 = AtomicU64::new(0);

/// From now on the process draws from `seed`. What was drawn before stays, so call it first of all.
pub fn seed(seed: u64) {
    STATE.store(seed | 1 << 63, Ordering::Relaxed);
}

/// A step of the splitmix64 generator.
fn next() -> u64 {
    const STEP: u64 = 0x9e37_79b9_7f4a_7c15;
    let mut mixed = STATE.fetch_add(STEP, Ordering::Relaxed).wrapping_add(STEP);
    mixed = (mixed ^ (mixed >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    mixed ^ (mixed >> 31)
}

/// Stands in for the C library's `getrandom`; without a seed it asks the kernel, as that does.
#[unsafe(no_mangle)]
extern "C" fn getrandom(buffer: *mut c_void, length: usize, flags: c_uint) -> isize {
    if STATE.load(Ordering::Relaxed) == 0 {
        // SAFETY: the arguments are the caller's, who keeps the same contract with the kernel.
        let taken = unsafe { libc::syscall(libc::SYS_getrandom, buffer, length, flags) };
        return isize::try_from(taken).unwrap_or(-1);
    }
    // SAFETY: the caller owns `length` bytes at `buffer`, which it wants to be filled.
    let bytes = unsafe { std::slice::from_raw_parts_mut(buffer.cast::<u8>(), length) };
    for part in bytes.chunks_mut(8) {
        part.copy_from_slice(&next().to_le_bytes()[..part.len()]);
    }
    length.cast_signed()
}

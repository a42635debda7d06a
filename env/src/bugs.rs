//! Bugs that are seeded on purpose, to show that the simulation's checks catch them. Without the feature `seeded-bugs`
//! [`happens`] is constantly false, and no bug can be armed.

use std::sync::OnceLock;
use std::sync::atomic::{AtomicU64, Ordering};

/// Whether this build has seeded bugs.
pub const COMPILED: bool = cfg!(feature = "seeded-bugs");

static ARMED: OnceLock<String> = OnceLock::new();
static FIRED: AtomicU64 = AtomicU64::new(0);

/// Enables one bug for the rest of the process. Only the first call has an effect.
pub fn arm(name: &str) {
    ARMED.get_or_init(|| name.to_owned());
}

/// How often the armed bug has happened.
pub fn fired() -> u64 {
    FIRED.load(Ordering::Relaxed)
}

/// Whether the caller is to misbehave as the named bug says.
#[inline]
pub fn happens(name: &str) -> bool {
    let happens = COMPILED && ARMED.get().is_some_and(|armed| armed == name);
    if happens {
        FIRED.fetch_add(1, Ordering::Relaxed);
    }
    happens
}

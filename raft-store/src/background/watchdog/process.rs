//! What the kernel knows about this process. None of it waits for a disk.

use std::fs::{self, File};

use nix::libc;

/// The kernel cuts a thread's name to so many bytes.
const MAX_NAME_BYTES: usize = 15;

pub(super) fn lacks_file_descriptors() -> bool {
    File::open("/dev/null").is_err_and(|error| matches!(error.raw_os_error(), Some(libc::EMFILE | libc::ENFILE)))
}

/// Whether a thread whose name begins with `prefix` runs or waits for a CPU.
pub(super) fn is_runnable(prefix: &str) -> bool {
    let prefix = prefix.get(..MAX_NAME_BYTES).unwrap_or(prefix);
    let threads = fs::read_dir("/proc/self/task").into_iter().flatten().flatten();
    let mut stats = threads.filter_map(|thread| fs::read_to_string(thread.path().join("stat")).ok());

    stats.any(|stat| {
        let name_and_state = stat.split_once('(').and_then(|(_, rest)| rest.rsplit_once(") "));
        name_and_state.is_some_and(|(name, state)| name.starts_with(prefix) && state.starts_with('R'))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_running_thread_is_found_by_its_name() {
        const NAME: &str = "odd) S (and too long";
        let thread = std::thread::Builder::new().name(NAME.to_owned());
        let found = thread.spawn(|| [NAME, "odd", "no such thread"].map(is_runnable)).unwrap();

        assert_eq!(found.join().unwrap(), [true, true, false]);
    }
}

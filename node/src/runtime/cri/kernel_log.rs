//! OOM kills, from the kernel's log. containerd's shim watches a container's cgroup only once the container runs, so it
//! misses a kill that comes sooner, and it removes the cgroup with its counters before it reports the exit.

use std::fs::OpenOptions;
use std::io::{self, ErrorKind, Read};
use std::os::unix::fs::OpenOptionsExt;

/// The kernel's bound for one record.
const RECORD_MAX_BYTES: usize = 8192;
/// Ends the search in a log that grows as fast as it is read.
const RECORDS_MAX: usize = 1 << 18;

/// Whether the log still holds an OOM kill of a process in this container. Blocks.
pub(super) fn has_oom_kill(container_id: &str) -> io::Result<bool> {
    search(OpenOptions::new().read(true).custom_flags(nix::libc::O_NONBLOCK).open("/dev/kmsg")?, container_id)
}

/// Each read returns one record.
fn search(mut log: impl Read, container_id: &str) -> io::Result<bool> {
    let mut record = [0; RECORD_MAX_BYTES];
    for _ in 0..RECORDS_MAX {
        match log.read(&mut record) {
            Ok(0) => break,
            Ok(length) if is_oom_kill(&String::from_utf8_lossy(&record[..length]), container_id) => return Ok(true),
            Ok(_) => {}
            Err(error) if error.kind() == ErrorKind::WouldBlock => break,
            // A broken pipe means that records were overwritten; the next read starts at the oldest one left.
            Err(error) if matches!(error.kind(), ErrorKind::BrokenPipe | ErrorKind::Interrupted) => {}
            Err(error) => return Err(error),
        }
    }
    Ok(false)
}

/// `task_memcg` is the victim's cgroup; `cpuset` and `oom_memcg` belong to the process that asked for memory. The line
/// starts with `oom-kill:`, but another message can split it into two records.
fn is_oom_kill(record: &str, container_id: &str) -> bool {
    let victim = record.split(',').find_map(|field| field.strip_prefix("task_memcg="));
    !container_id.is_empty() && victim.is_some_and(|cgroup| cgroup.contains(container_id))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_victim_of_an_oom_kill_counts_with_either_cgroup_driver() {
        for cgroup in ["/kubepods/pod1/4ad7", "/kubepods.slice/pod1.slice/cri-containerd-4ad7.scope"] {
            let record = format!(
                "6,812,26959854910,-;oom-kill:constraint=CONSTRAINT_MEMCG,nodemask=(null),cpuset=ffdd,mems_allowed=0,\
                 oom_memcg=/kubepods/pod1,task_memcg={cgroup},task=probe,pid=14976,uid=0\n"
            );
            let earlier = "6,811,26959854909,-;Memory cgroup stats for /kubepods/pod1/ffdd:\n";
            let found = ["4ad7", "ffdd", ""].map(|id| search(earlier.as_bytes().chain(record.as_bytes()), id).unwrap());
            assert_eq!(found, [true, false, false], "{cgroup}");
        }
    }
}

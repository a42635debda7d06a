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
    let mut log = OpenOptions::new().read(true).custom_flags(nix::libc::O_NONBLOCK).open("/dev/kmsg")?;
    let mut record = [0; RECORD_MAX_BYTES];
    for _ in 0..RECORDS_MAX {
        match log.read(&mut record) {
            Ok(0) => break,
            Ok(length) if is_oom_kill(&String::from_utf8_lossy(&record[..length]), container_id) => return Ok(true),
            Ok(_) => {}
            Err(error) if error.kind() == ErrorKind::WouldBlock => break,
            // Records were overwritten; the next read starts at the oldest one left.
            Err(error) if error.kind() == ErrorKind::BrokenPipe => {}
            Err(error) => return Err(error),
        }
    }
    Ok(false)
}

/// `task_memcg` is the victim's cgroup; `cpuset` and `oom_memcg` belong to the process that asked for memory.
fn is_oom_kill(record: &str, container_id: &str) -> bool {
    let fields = record.split_once(';').and_then(|(_header, message)| message.strip_prefix("oom-kill:"));
    let victim = fields.and_then(|fields| fields.split(',').find_map(|field| field.strip_prefix("task_memcg=")));
    victim.is_some_and(|cgroup| cgroup.contains(container_id))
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
            assert!(is_oom_kill(&record, "4ad7"));
            assert!(!is_oom_kill(&record, "ffdd"));
        }
        assert!(!is_oom_kill("6,813,26959854911,-;Memory cgroup stats for /kubepods/pod1/4ad7:\n", "4ad7"));
    }
}

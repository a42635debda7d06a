//! How much memory this process may use: the machine's, or the lowest limit of its cgroup and of those above it.

use std::path::{Path, PathBuf};

use anyhow::Context;
use procfs::process::MountInfo;

pub(crate) fn read() -> anyhow::Result<usize> {
    let bytes = find().context("reading MemTotal from /proc/meminfo for the memory budget; is /proc mounted?")?;
    tracing::info!(mebibytes = bytes >> 20, "the memory budget of requests is derived from this limit");
    Ok(bytes)
}

pub(crate) fn find() -> Option<usize> {
    lowest(|path| std::fs::read_to_string(path).ok())
}

fn lowest(read: impl Fn(&Path) -> Option<String>) -> Option<usize> {
    let text = |path: &str| read(Path::new(path)).unwrap_or_default();
    let meminfo = text("/proc/meminfo");
    let total = meminfo.lines().find_map(|line| line.strip_prefix("MemTotal:"))?;
    let machine = total.split_whitespace().next()?.parse::<usize>().ok()?.saturating_mul(1 << 10);
    let files = limit_files(&text("/proc/self/cgroup"), &text("/proc/self/mountinfo"));
    // No limit is "max" in version 2 and a huge number in version 1.
    Some(files.iter().filter_map(|file| read(file)?.trim().parse().ok()).fold(machine, usize::min))
}

fn limit_files(cgroups: &str, mounts: &str) -> Vec<PathBuf> {
    let has_memory = |list: &str| list.split(',').any(|name| name == "memory");
    let mut files = Vec::new();
    for mount in mounts.lines().filter_map(|line| MountInfo::from_line(line).ok()) {
        let (is_v2, names): (bool, &[&str]) = match mount.fs_type.as_str() {
            "cgroup2" => (true, &["memory.max", "memory.high"]),
            "cgroup" if mount.super_options.contains_key("memory") => (false, &["memory.limit_in_bytes"]),
            _ => continue,
        };
        let own = cgroups.lines().filter_map(|line| line.split_once(':')?.1.split_once(':'));
        for (_, group) in own.filter(|(list, _)| if is_v2 { list.is_empty() } else { has_memory(list) }) {
            // A container may have only its own part of the hierarchy mounted.
            let Ok(below) = Path::new(group).strip_prefix(&mount.root) else { continue };
            for directory in below.ancestors() {
                files.extend(names.iter().map(|name| mount.mount_point.join(directory).join(name)));
            }
        }
    }
    files
}

#[cfg(test)]
mod tests {
    use super::*;

    fn limit(cgroups: &str, mount: &str, files: &[(&str, &str)]) -> Option<usize> {
        let known =
            [("/proc/meminfo", "MemTotal:  8 kB\n"), ("/proc/self/cgroup", cgroups), ("/proc/self/mountinfo", mount)];
        lowest(|path| known.iter().chain(files).find(|(own, _)| Path::new(own) == path).map(|(_, text)| (*text).into()))
    }

    #[test]
    fn the_lowest_limit_above_the_process_counts() {
        let v2 = "30 1 0:26 / /c rw shared:4 - cgroup2 cgroup2 rw";
        assert_eq!(limit("0::/a/b", v2, &[("/c/a/b/memory.max", "max\n"), ("/c/a/memory.max", "500\n")]), Some(500));
        assert_eq!(limit("0::/", v2, &[("/c/memory.max", "500"), ("/c/memory.high", "400")]), Some(400));
        assert_eq!(limit("0::/a", v2, &[("/c/other/memory.max", "1")]), Some(8192));
        let (v1, groups) = ("40 36 0:36 /pod /m rw - cgroup cgroup rw,memory", "5:cpu:/x\n4:memory:/pod/a\n0::/");
        assert_eq!(limit(groups, v1, &[("/m/a/memory.limit_in_bytes", "300")]), Some(300));
        assert_eq!(limit(groups, v1, &[("/m/memory.limit_in_bytes", "9223372036854771712")]), Some(8192));
    }
}

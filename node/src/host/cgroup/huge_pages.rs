//! The huge pages that a pod's cgroup may use. systemd does not manage this controller, so both drivers write its files.

use std::collections::BTreeMap;
use std::path::Path;

use k8s_openapi::api::core::v1::Pod;
use quorate_env::blocking;

use super::{CgroupError, Cgroups, Hierarchy, set};
use crate::host::huge_pages;

const CONTROLLER: &str = "hugetlb";

impl Cgroups {
    /// A pod may use what it requests, and no page of another size.
    pub(super) async fn limit_huge_pages(&self, pod: &Pod) -> Result<(), CgroupError> {
        let mut limits = blocking(huge_pages::of_machine).await;
        if limits.values().all(|pool| *pool == 0) {
            return Ok(());
        }
        let requested = huge_pages::of_pod(pod);
        for (size, limit) in &mut limits {
            *limit = requested.get(size).copied().unwrap_or(0);
        }
        let (path, hierarchies) = (self.pod_path(pod), self.hierarchies.clone());
        blocking(move || hierarchies.iter().try_for_each(|hierarchy| write(hierarchy, &path, &limits))).await
    }
}

fn write(hierarchy: &Hierarchy, path: &Path, limits: &BTreeMap<i64, i64>) -> Result<(), CgroupError> {
    let unified = std::fs::read_to_string(hierarchy.mount.join("cgroup.controllers")).unwrap_or_default();
    let directory = hierarchy.directory(path);
    // A new limit would kill containers that already run with more.
    let has_containers =
        std::fs::read_dir(&directory).into_iter().flatten().flatten().any(|entry| entry.path().is_dir());
    if has_containers || !(hierarchy.has(CONTROLLER) || unified.split_whitespace().any(|name| name == CONTROLLER)) {
        return Ok(());
    }
    std::fs::create_dir_all(&directory)
        .map_err(|source| CgroupError { path: directory.display().to_string(), source })?;
    let parents: Vec<&Path> = path.ancestors().skip(1).collect();
    for parent in parents.into_iter().rev() {
        set(&hierarchy.directory(parent), "cgroup.subtree_control", &format!("+{CONTROLLER}"));
    }
    let suffix = if hierarchy.is_v2 { "max" } else { "limit_in_bytes" };
    for (size, limit) in limits {
        // With the limit on reservations, `mmap` fails; the other one alone would end in SIGBUS at the first access.
        for kind in ["", "rsvd."] {
            set(
                &directory,
                &format!("{CONTROLLER}.{}.{kind}{suffix}", huge_pages::kernel_name(*size)),
                &limit.to_string(),
            );
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn limits_are_set_before_the_first_container_only() {
        let mount = tempfile::tempdir().unwrap();
        let files = ["cgroup.subtree_control", "pod/hugetlb.2MB.max", "pod/hugetlb.2MB.rsvd.max"]
            .map(|name| mount.path().join(name));
        std::fs::create_dir(mount.path().join("pod")).unwrap();
        std::fs::write(mount.path().join("cgroup.controllers"), "cpu hugetlb\n").unwrap();
        for file in &files {
            std::fs::write(file, "").unwrap();
        }
        let hierarchy = Hierarchy { mount: mount.path().to_owned(), is_v2: true, controllers: Vec::new() };
        write(&hierarchy, Path::new("/pod"), &[(2 << 20, 4096)].into()).unwrap();
        std::fs::create_dir(mount.path().join("pod/container")).unwrap();
        write(&hierarchy, Path::new("/pod"), &[(2 << 20, 0)].into()).unwrap();
        assert_eq!(files.map(|file| std::fs::read_to_string(file).unwrap()), ["+hugetlb", "4096", "4096"]);
    }
}

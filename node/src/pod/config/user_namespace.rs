//! The host ids of pods with `hostUsers: false`. A pod's range is recorded in its directory, in the kubelet's format, and
//! is free again when that directory is removed.

use std::io::{Error, ErrorKind};
use std::ops::Range;
use std::path::Path;

use k8s_openapi::api::core::v1::Pod;
use parking_lot::Mutex;
use quorate_env::durable::{self, Access};
use serde::{Deserialize, Serialize};

use crate::proto::{ContainerConfig, IdMapping, NamespaceMode, PodSandboxConfig, UserNamespace};

const FILE: &str = "userns";
const IDS_PER_POD: u32 = 1 << 16;
/// Above the host's own users, and below the invalid id.
const ALL_IDS: Range<u64> = (1 << 16)..(1 << 32) - 1;
const SUBORDINATE_IDS: [&str; 2] = ["/etc/subuid", "/etc/subgid"];
/// The user whose subordinate ids, if it has any, are the only ones for pods.
const OWNER: &str = "kubelet";

/// Held from reading all records to writing a new one.
static ALLOCATING: Mutex<()> = Mutex::new(());

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Record {
    uid_mappings: [Mapping; 1],
    gid_mappings: [Mapping; 1],
}

#[derive(Clone, Copy, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Mapping {
    host_id: u32,
    container_id: u32,
    length: u32,
}

pub(in crate::pod) fn is_wanted(pod: &Pod) -> bool {
    pod.spec.as_ref().is_some_and(|spec| spec.host_users == Some(false))
}

pub(in crate::pod) fn recorded(pod_dir: &Path) -> std::io::Result<Option<UserNamespace>> {
    let path = pod_dir.join(FILE);
    let read = std::fs::read(&path).and_then(|bytes| Ok(serde_json::from_slice::<Record>(&bytes)?));
    let record = match read {
        Ok(record) => record,
        Err(error) if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory) => return Ok(None),
        Err(error) => return Err(Error::other(format!("{}: {error}; delete that pod", path.display()))),
    };
    let ids =
        |[Mapping { host_id, container_id, length }]: [Mapping; 1]| vec![IdMapping { host_id, container_id, length }];
    let (uids, gids) = (ids(record.uid_mappings), ids(record.gid_mappings));
    Ok(Some(UserNamespace { mode: NamespaceMode::Pod.into(), uids, gids }))
}

/// Records a range that no other pod has, unless the pod has one.
pub(in crate::pod) fn allocate(pods_dir: &Path, pod_dir: &Path) -> std::io::Result<()> {
    let _alone = ALLOCATING.lock();
    if recorded(pod_dir)?.is_some() {
        return Ok(());
    }
    durable::create_dir_all(pod_dir, Access::Default)?;
    let mut taken = Vec::new();
    for entry in std::fs::read_dir(pods_dir)? {
        let ids = recorded(&entry?.path())?.into_iter().flat_map(|namespace| namespace.uids);
        taken.extend(ids.map(|ids| u64::from(ids.host_id)..u64::from(ids.host_id) + u64::from(ids.length)));
    }
    let subordinate = SUBORDINATE_IDS.map(|path| std::fs::read_to_string(path).unwrap_or_default()).join("\n");
    let host_id = first_free(&subordinate, taken)
        .ok_or_else(|| Error::other(format!("all ids are in use; give the user {OWNER} more in /etc/subuid")))?;
    let mapping = [Mapping { host_id, container_id: 0, length: IDS_PER_POD }];
    let record = Record { uid_mappings: mapping, gid_mappings: mapping };
    durable::write(&pod_dir.join(FILE), &serde_json::to_vec(&record)?, Access::Default)
}

/// `subordinate` has lines `USER:FIRST:COUNT`. The ids of other users are theirs.
fn first_free(subordinate: &str, mut taken: Vec<Range<u64>>) -> Option<u32> {
    let mut allowed = Vec::new();
    for line in subordinate.lines() {
        let [user, first, count] = line.trim().split(':').collect::<Vec<_>>()[..] else { continue };
        let (Ok(first), Ok(count)) = (first.parse::<u64>(), count.parse::<u64>()) else { continue };
        let list = if user == OWNER { &mut allowed } else { &mut taken };
        list.push(first..first.saturating_add(count));
    }
    let size = u64::from(IDS_PER_POD);
    let is_free = |first: &u64| {
        let end = first + size;
        end <= ALL_IDS.end
            && (allowed.is_empty() || allowed.iter().any(|range| range.start <= *first && end <= range.end))
            && taken.iter().all(|range| range.end <= *first || end <= range.start)
    };
    ALL_IDS.step_by(IDS_PER_POD as usize).find(is_free).and_then(|first| u32::try_from(first).ok())
}

/// Puts a container into its sandbox's user namespace. Its mounts are idmapped, so files keep their owners on the disk.
pub(in crate::pod) fn join(container: &mut ContainerConfig, sandbox: &PodSandboxConfig) {
    let of_sandbox = || sandbox.linux.as_ref()?.security_context.as_ref()?.namespace_options.clone()?.userns_options;
    let Some(namespace) = of_sandbox() else { return };
    for mount in &mut container.mounts {
        mount.uid_mappings.clone_from(&namespace.uids);
        mount.gid_mappings.clone_from(&namespace.gids);
    }
    let context = container.linux.as_mut().and_then(|linux| linux.security_context.as_mut());
    if let Some(options) = context.and_then(|context| context.namespace_options.as_mut()) {
        options.userns_options = Some(namespace);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_subordinate_ids_of_other_users_are_skipped() {
        assert_eq!(first_free("", Vec::new()), Some(65536));
        assert_eq!(first_free("ann:100000:65536\n# note\n", Vec::new()), Some(196_608));
        let one = "kubelet:655360:65536";
        assert_eq!(first_free(one, Vec::new()), Some(655_360));
        assert_eq!(first_free(&format!("{one}\nann:700000:1"), Vec::new()), None);
    }

    #[test]
    fn a_pod_keeps_its_range_until_its_directory_is_removed() {
        let pods = tempfile::tempdir().unwrap();
        let host_id = |uid: &str| {
            allocate(pods.path(), &pods.path().join(uid)).unwrap();
            recorded(&pods.path().join(uid)).unwrap().unwrap().uids[0].host_id
        };
        let [a, b, again] = ["a", "b", "a"].map(host_id);
        assert!(a == again && a.abs_diff(b) >= IDS_PER_POD);
        std::fs::remove_dir_all(pods.path().join("a")).unwrap();
        assert_eq!(host_id("c"), a);

        let ids = r#"[{"hostId":131072,"containerId":0,"length":65536}]"#;
        std::fs::write(pods.path().join("b/userns"), format!(r#"{{"uidMappings":{ids},"gidMappings":{ids}}}"#))
            .unwrap();
        assert_eq!(host_id("b"), 131_072);
    }

    #[test]
    fn a_damaged_record_frees_no_range_and_spares_the_pods_that_have_one() {
        let pods = tempfile::tempdir().unwrap();
        let allocated = |uid: &str| allocate(pods.path(), &pods.path().join(uid));
        allocated("a").and(allocated("b")).unwrap();
        std::fs::write(pods.path().join("a/userns"), "").unwrap();

        allocated("b").unwrap();
        let refusal = allocated("c").unwrap_err().to_string();
        assert!(refusal.contains("a/userns") && refusal.ends_with("delete that pod"), "{refusal}");
    }
}

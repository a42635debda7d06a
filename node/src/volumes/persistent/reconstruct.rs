//! Reconstructs the records of a pod's CSI volumes from their `vol_data.json`, as far as a teardown needs them.

use std::path::Path;

use super::record::{self, Publication, Record};
use super::{checked, csi, paths};

/// Leaves out the volumes whose `vol_data.json` cannot be read.
pub(super) fn records(root: &Path, uid: &str) -> Vec<Record> {
    let pod_dir = root.join("pods").join(uid);
    let of_mode = |(below, is_block)| {
        let entries = record::list(&pod_dir.join(below).join(paths::CSI)).unwrap_or_default();
        entries.into_iter().filter_map(move |entry| from_entry(root, uid, &entry, is_block))
    };
    [("volumes", false), ("volumeDevices", true)].into_iter().flat_map(of_mode).collect()
}

fn from_entry(root: &Path, uid: &str, entry: &Path, is_block: bool) -> Option<Record> {
    let directory = entry.file_name()?.to_str()?;
    let name = directory.split('~').next()?;
    let block_data = is_block.then(|| paths::block_data(root, name));

    let data = paths::read_data(block_data.as_deref().unwrap_or(entry))?;
    let driver = checked(data["driverName"].as_str()?).ok()?;
    let handle = data["volumeHandle"].as_str()?;

    // The directory exists only if the driver stages. Listing its parent enters no dead file system.
    let staging = if is_block { paths::block_staging(root, name) } else { paths::csi_staging(root, driver, handle) };
    let is_staged = record::list(staging.parent()?).ok()?.contains(&staging);

    Some(Record {
        id: csi::unique_name(driver, handle),
        path: paths::csi_target(root, uid, directory, is_block),
        directory: directory.to_owned(),
        is_block,
        csi: Some(Publication {
            driver: driver.to_owned(),
            handle: handle.to_owned(),
            staging: is_staged.then_some(staging),
            // The file has an `attachmentID` even if the driver attaches nothing.
            is_attached: data["volumeLifecycleMode"] != "Ephemeral",
            block_data,
            ..Publication::default()
        }),
        ..Record::default()
    })
}

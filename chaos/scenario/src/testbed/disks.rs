//! The file systems of a machine that a fault can slow down, fill, or cut the power of.

use std::fs::DirBuilder;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use quorate_lab::disk::Disk;

use super::hosts;
use crate::spec::topology::{Machine, Role};

/// Where a node keeps claims and `emptyDir` volumes. Its images stay outside: containerd does not sync what it unpacks.
const VOLUME_DIRECTORIES: [&str; 2] = ["volumes", "pods"];
/// Images are sparse.
const IMAGE_BYTES: u64 = 64 << 30;

pub(crate) struct Disks {
    pub(crate) data_dir: PathBuf,
    /// Mounted inside `data`, and so dropped before it.
    volumes: Vec<Disk>,
    pub(super) data: Option<Disk>,
}

impl Disks {
    /// A machine that no such fault can hit uses the lab's directory.
    pub(super) fn create(lab: &Path, machine: &Machine, has_disk_faults: bool, loses_power: bool) -> Result<Self> {
        let name = &machine.name;
        let mount = |image: String, folder: PathBuf| {
            let disk = Disk::create_at(lab.join(image), folder, IMAGE_BYTES);
            disk.context("a power cut needs loop devices; run on a machine, or in a privileged container")
        };

        let data = match machine.role {
            _ if has_disk_faults => Some(Disk::create(lab, name)?),
            Role::Member if loses_power => Some(mount(format!("{name}.img"), lab.join(format!("{name}.disk")))?),
            _ => None,
        };
        let data_dir = data.as_ref().map_or(lab, |disk| &disk.folder).join(name);

        let mut volumes = Vec::new();
        if loses_power && machine.role == Role::Node {
            let root = data_dir.join("node");
            DirBuilder::new().recursive(true).mode(0o700).create(&root)?;
            for directory in VOLUME_DIRECTORIES {
                volumes.push(mount(format!("{name}-{directory}.img"), root.join(directory))?);
            }
        }
        if loses_power && machine.role == Role::Host {
            DirBuilder::new().recursive(true).mode(0o700).create(&data_dir)?;
            volumes.push(mount(format!("{name}-volume.img"), data_dir.join(hosts::DISK))?);
        }

        Ok(Self { data_dir, volumes, data })
    }

    pub(crate) fn all(&self) -> impl Iterator<Item = &Disk> {
        self.volumes.iter().chain(&self.data)
    }

    /// Those that lose their unsynced writes in a power cut.
    pub(crate) fn volatile(&self) -> &[Disk] {
        if self.volumes.is_empty() { self.data.as_slice() } else { &self.volumes }
    }
}

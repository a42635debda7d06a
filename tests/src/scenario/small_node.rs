//! A node of its own, with a small disk and a memory limit, for the scripts in `tests/clients/scripts/node/`.

use std::os::unix::fs::{PermissionsExt, symlink};

use anyhow::{Context, Result};

use crate::script::{Script, shell};
use quorate_demo::cluster::{Cluster, Member, path_text};

/// Far behind the nodes of the other scenarios.
const PLACE: usize = 30;

/// Plays the script with `quorate` and `on-node` (which runs a command in the node's network namespace) on the `PATH`.
/// The file `settings` in its folder defines `ADDRESS`, `MEMBERS`, `CGROUP` and `IMAGES`. With the argument
/// `--long`, pods are also evicted for disk space, inodes and process ids.
pub fn resources(cluster: &mut Cluster) -> Result<()> {
    let (address, prefix) = cluster.lab.add_node(PLACE)?;
    let directory = cluster.lab.dir.join("small");
    let programs = directory.join("bin");
    std::fs::create_dir_all(&programs)?;
    symlink(&cluster.tools.quorate, programs.join("quorate"))?;
    symlink(&cluster.tools.kubectl, programs.join("kubectl"))?;
    std::fs::write(programs.join("on-node"), format!("#!/bin/sh\nexec {} \"$@\"\n", prefix.join(" ")))?;
    std::fs::set_permissions(programs.join("on-node"), std::fs::Permissions::from_mode(0o755))?;
    let members: Vec<String> = cluster.members.iter().map(Member::api).collect();
    let archives = cluster.tools.images.clone().unwrap_or_default();
    let images = path_text(archives.first().and_then(|archive| archive.parent()).context("no image archives")?)?;
    let (members, cgroup) = (members.join(","), cluster.lab.cgroup_root("small"));
    let settings = format!("ADDRESS={address}\nMEMBERS={members}\nCGROUP='{cgroup}'\nIMAGES='{images}'\n");
    std::fs::write(directory.join("settings"), settings)?;
    let mut script = Script::read("node/resources")?;
    if std::env::args().any(|word| word == "--long") {
        script = script.then(Script::read("node/signals")?);
    }
    shell::play(&script.then(Script::read("node/end")?), cluster, &[programs], &directory)
}

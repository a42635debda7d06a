//! Mirrors, CAs and plain-HTTP registries: the private containerd sees those of the machine beside its own.
//!
//! They are linked into one directory, because containerd 2 does not take a list of directories in every way of pulling.

use std::io::ErrorKind;
use std::path::Path;

/// In order of precedence, after what the node's own directory has.
pub(super) const OF_MACHINE: [&str; 2] = ["/etc/containerd/certs.d", "/etc/docker/certs.d"];
/// What earlier releases wrote for Docker Hub; it would hide the machine's mirror.
const FORMER_DEFAULT: &str = "server = \"https://registry-1.docker.io\"\n";

pub(super) fn link(own: &Path, others: &[&Path]) -> std::io::Result<()> {
    let hub = own.join("docker.io");
    let is_former_default = std::fs::read_to_string(hub.join("hosts.toml")).is_ok_and(|text| text == FORMER_DEFAULT);
    if is_former_default && !hub.is_symlink() && std::fs::read_dir(&hub)?.count() == 1 {
        std::fs::remove_dir_all(&hub)?;
    }
    for entry in std::fs::read_dir(own)? {
        let path = entry?.path();
        if std::fs::read_link(&path).is_ok_and(|target| others.iter().any(|other| target.starts_with(other))) {
            std::fs::remove_file(path)?;
        }
    }
    for entry in others.iter().filter_map(|other| std::fs::read_dir(other).ok()).flatten().flatten() {
        match std::os::unix::fs::symlink(entry.path(), own.join(entry.file_name())) {
            Err(error) if error.kind() != ErrorKind::AlreadyExists => return Err(error),
            _ => {}
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_nodes_own_settings_come_first_and_its_former_default_last() {
        let home = tempfile::tempdir().unwrap();
        let at = |path: &str| home.path().join(path);
        for (host, text) in [
            ("own/docker.io", FORMER_DEFAULT),
            ("own/a.example", "own"),
            ("machine/a.example", "machine"),
            ("machine/docker.io", "mirror"),
            ("machine/gone.example", ""),
        ] {
            std::fs::create_dir_all(at(host)).unwrap();
            std::fs::write(at(host).join("hosts.toml"), text).unwrap();
        }
        link(&at("own"), &[&at("machine"), &at("absent")]).unwrap();
        std::fs::remove_dir_all(at("machine/gone.example")).unwrap();
        link(&at("own"), &[&at("machine")]).unwrap();
        let read = |host: &str| std::fs::read_to_string(at("own").join(host).join("hosts.toml")).unwrap();
        assert_eq!(["a.example", "docker.io"].map(read), ["own", "mirror"]);
        assert_eq!(std::fs::read_dir(at("own")).unwrap().count(), 2);
    }
}

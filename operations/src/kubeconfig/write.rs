//! Writes a kubeconfig so that a link stays a link, and no other cluster's credential is lost.

use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

use anyhow::Context;
use quorate_api::kubeconfig::{Kubeconfig, Section};
use quorate_apiserver_pki::digest;
use quorate_env::durable::{self, Access};

use super::identity::is_same_cluster;

const DIGITS_IN_NAME: usize = 12;

/// Writes a file that only its owner can read. `flag` is what named `path`.
///
/// A file of another cluster is copied first, and the result is a message for the user that names the copy. Refusing it
/// would also refuse the leftover of a deleted cluster, which looks the same.
pub fn save(text: &str, flag: &str, path: &Path) -> anyhow::Result<Option<String>> {
    let shown = path.display();
    let copy = replace(text, path);
    let copy = copy.with_context(|| format!("{flag} {shown}: the kubeconfig is not written; name another file"))?;

    Ok(copy.map(|copy| format!("{shown} held the credential of another cluster, which is now in {}", copy.display())))
}

fn replace(text: &str, path: &Path) -> anyhow::Result<Option<PathBuf>> {
    let target = follow_link(path)?;
    let held = match fs::read(&target) {
        Err(error) if error.kind() == ErrorKind::NotFound => Vec::new(),
        read => read?,
    };

    // Named by its content, so that it never replaces an earlier copy.
    let copy = target.with_added_extension(format!("{}.bak", &digest(&held)[..DIGITS_IN_NAME]));
    let is_foreign = has_other_cluster(&held, &Kubeconfig::parse(text.as_bytes())?);
    if is_foreign {
        durable::write(&copy, &held, Access::Private)?;
    }

    durable::write(&target, text.as_bytes(), Access::Private)?;
    Ok(is_foreign.then_some(copy))
}

/// The kernel follows the link first, so that its protection of shared directories such as /tmp applies.
fn follow_link(path: &Path) -> io::Result<PathBuf> {
    if !path.is_symlink() {
        return Ok(path.to_owned());
    }
    if !path.try_exists()? {
        File::options().append(true).create(true).mode(0o600).open(path)?;
    }

    path.canonicalize()
}

/// What cannot be parsed may be anything.
fn has_other_cluster(held: &[u8], new: &Kubeconfig) -> bool {
    let Ok(held) = Kubeconfig::parse(held) else { return true };
    let is_other = |cluster| !is_same_cluster(cluster, new.current(Section::Cluster));

    held.entries(Section::User).next().is_some() && held.entries(Section::Cluster).any(|(_, cluster)| is_other(cluster))
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::{PermissionsExt, symlink};

    use quorate_apiserver_pki::Pki;
    use quorate_env::Env;

    use super::*;
    use crate::kubeconfig::{USER, render};

    fn issue(pki: &Path, server: &str) -> String {
        let pki = Pki::open_or_create(pki, &Env::real()).unwrap();
        render(&pki, server, USER, &pki.admin().unwrap())
    }

    #[test]
    fn only_the_file_of_another_cluster_is_copied() {
        let home = tempfile::tempdir().unwrap();
        let [path, production, staging] = ["kc", "production", "staging"].map(|name| home.path().join(name));
        assert_eq!(save(&issue(&production, "m1"), "--out", &path).unwrap(), None);

        quorate_apiserver_pki::extend::extend(&production, &Env::real()).unwrap();
        let renewed = issue(&production, "m2");
        assert_eq!(save(&renewed, "--out", &path).unwrap(), None);

        let other = issue(&staging, "m2");
        let message = save(&other, "--out", &path).unwrap().unwrap();
        let copy = Path::new(message.rsplit(' ').next().unwrap());
        assert_eq!([copy, &path].map(|file| fs::read_to_string(file).unwrap()), [renewed, other]);
        assert_eq!(copy.metadata().unwrap().permissions().mode() & 0o777, 0o600);
    }

    #[test]
    fn a_link_is_written_through_even_if_its_target_is_missing() {
        let home = tempfile::tempdir().unwrap();
        let link = home.path().join("link");
        symlink("target", &link).unwrap();

        for server in ["m1", "m2"] {
            let text = issue(&home.path().join("pki"), server);
            assert_eq!(save(&text, "--out", &link).unwrap(), None);
            assert!(link.is_symlink());
            assert_eq!(fs::read_to_string(home.path().join("target")).unwrap(), text);
        }
    }
}

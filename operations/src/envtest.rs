//! A stand-in for the `etcd` and `kube-apiserver` that controller-runtime's envtest starts.
//!
//! [`install`] writes a script of each name. The API server is a whole member, so [`etcd`] only answers the health check
//! and lends its data directory. [`arguments`] translates kube-apiserver's flags.

pub mod arguments;
pub mod etcd;
mod feature_gates;

use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, ensure};
use nix::unistd::{getpid, getppid, getsid};
use quorate_env::Clock;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::sign::{CertifiedKey, SingleCertAndKey};

/// The first argument of `quorate` in the scripts. The script's own path and envtest's flags follow.
pub const ARGUMENT: &str = "envtest-stand-in";
pub const ETCD: &str = "etcd";
pub const API_SERVER: &str = "kube-apiserver";
/// Beside the scripts. envtest discards the output of its programs by default.
pub const ERROR_FILE: &str = "last-error.txt";
const SCRIPT_HEAD: &str = "#!/bin/sh\n# Written by `quorate envtest`.\n";
const PARENT_PERIOD: Duration = Duration::from_millis(500);

/// Replaces only the scripts of an earlier call.
pub fn install(directory: &Path, program: &Path, controllers: Option<&str>) -> anyhow::Result<()> {
    for path in [ETCD, API_SERVER].map(|name| directory.join(name)) {
        let is_ours = || std::fs::read(&path).is_ok_and(|bytes| bytes.starts_with(SCRIPT_HEAD.as_bytes()));
        ensure!(
            path.symlink_metadata().is_err() || is_ours(),
            "{} is another program, and would be lost; name a new directory",
            path.display()
        );
    }
    std::fs::create_dir_all(directory).with_context(|| format!("cannot create {}", directory.display()))?;

    let program = quote(program.to_str().context("the path of this program is not UTF-8; move it")?);
    let controllers = controllers.map_or_default(|list| format!(" --controllers={}", quote(list)));
    for (name, flags) in [(ETCD, ""), (API_SERVER, &controllers)] {
        let path = directory.join(name);
        let script = format!("{SCRIPT_HEAD}exec {program} {ARGUMENT} \"$0\"{flags} \"$@\"\n");
        write_script(&path, &script).with_context(|| format!("cannot write {}", path.display()))?;
    }

    link_kubectl(&directory.join("kubectl")).context("cannot link kubectl")
}

/// By a rename, because another suite may be starting from the same directory.
fn write_script(path: &Path, script: &str) -> std::io::Result<()> {
    let staged = path.with_extension(std::process::id().to_string());

    std::fs::write(&staged, script)?;
    std::fs::set_permissions(&staged, std::fs::Permissions::from_mode(0o755))?;
    std::fs::rename(staged, path)
}

/// Few suites run kubectl, so a machine need not have it.
fn link_kubectl(link: &Path) -> std::io::Result<()> {
    let search_path = std::env::var_os("PATH").unwrap_or_default();
    let found = std::env::split_paths(&search_path).map(|folder| folder.join("kubectl")).find(|path| path.is_file());
    let Some(kubectl) = found else { return Ok(()) };

    match std::os::unix::fs::symlink(std::path::absolute(kubectl)?, link) {
        Err(error) if error.kind() == std::io::ErrorKind::AlreadyExists => Ok(()),
        outcome => outcome,
    }
}

fn quote(word: &str) -> String {
    format!("'{}'", word.replace('\'', r"'\''"))
}

/// envtest's clients trust only the certificate that it has issued itself.
pub fn serving_certificate(certificate: &Path, key: &Path) -> anyhow::Result<Arc<SingleCertAndKey>> {
    let chain = CertificateDer::pem_file_iter(certificate).and_then(Iterator::collect);
    let chain = chain.with_context(|| format!("cannot read the certificate {}", certificate.display()))?;
    let secret = PrivateKeyDer::from_pem_file(key).with_context(|| format!("cannot read the key {}", key.display()))?;

    let pair = CertifiedKey::from_der(chain, secret, &quorate_net::tls::provider());
    let pair = pair.with_context(|| format!("{} is not the key of {}", key.display(), certificate.display()))?;
    Ok(Arc::new(pair.into()))
}

/// Resolves when the process that started this one is gone, as after a suite's panic or timeout. The kernel's
/// parent-death signal would also fire when a single thread of a Go program exits.
pub fn parent_exit(clock: Clock) -> impl Future<Output = ()> {
    let parent = getppid();
    // A parent that has exited already was replaced by init, which outside a container is in another session.
    let session = getsid(None);
    let is_orphan = session != Ok(getpid()) && getsid(Some(parent)).is_ok_and(|other| session != Ok(other));

    async move {
        while !is_orphan && getppid() == parent {
            clock.sleep(PARENT_PERIOD).await;
        }
    }
}

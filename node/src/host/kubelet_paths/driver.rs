//! Which of the node's two paths a CSI driver is given. Its container usually has only one of them.

use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};

use nix::sys::socket::{getsockopt, sockopt};

use super::{KUBELET_DIR, is_same};

/// Converts paths below the node's directory into those that one driver sees.
#[derive(Clone, Debug, Default)]
pub(crate) struct DriverPaths {
    /// The node's directory, if the driver knows it as `/var/lib/kubelet`.
    replaced: Option<PathBuf>,
}

impl DriverPaths {
    /// For the driver that listens at `endpoint`. Blocks.
    pub(crate) fn of(root: &Path, endpoint: &Path) -> Self {
        let (own, standard) = (root.join("pods"), Path::new(KUBELET_DIR).join("pods"));
        if !is_same(&own, &standard) {
            return Self::default();
        }
        let container = process_root(endpoint);
        let sees = |path: &Path| {
            let inside = container.as_ref().zip(path.strip_prefix("/").ok());
            inside.is_some_and(|(container, path)| is_same(&container.join(path), &own))
        };
        let (sees_standard, sees_own) = (sees(&standard), sees(&own));
        // A driver that sees both, or neither because it enters the machine's namespace, is judged by its socket.
        let is_standard = if sees_standard == sees_own { endpoint.starts_with(KUBELET_DIR) } else { sees_standard };
        Self { replaced: is_standard.then(|| root.to_owned()) }
    }

    pub(crate) fn convert(&self, path: &Path) -> String {
        match self.replaced.as_ref().and_then(|root| path.strip_prefix(root).ok()) {
            Some(rest) => Path::new(KUBELET_DIR).join(rest).display().to_string(),
            None => path.display().to_string(),
        }
    }
}

/// The root directory of the process that listens on `socket`.
fn process_root(socket: &Path) -> Option<PathBuf> {
    let peer = getsockopt(&UnixStream::connect(socket).ok()?, sockopt::PeerCredentials).ok()?;
    Some(PathBuf::from(format!("/proc/{}/root", peer.pid())))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_paths_below_the_nodes_directory_are_converted() {
        let standard = DriverPaths { replaced: Some("/data/node".into()) };
        let converted = ["/data/node/pods/u", "/data/node2/pods", ""].map(|path| standard.convert(path.as_ref()));
        assert_eq!(converted, ["/var/lib/kubelet/pods/u", "/data/node2/pods", ""]);
        assert_eq!(DriverPaths::default().convert("/data/node/pods/u".as_ref()), "/data/node/pods/u");
    }
}

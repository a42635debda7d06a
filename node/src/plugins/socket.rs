//! Connects to a plugin's socket, whose path may fit into a socket address below `/var/lib/kubelet` but not below the node's
//! own directory.

use std::os::fd::AsRawFd;
use std::path::Path;

use nix::fcntl::{OFlag, open};
use nix::sys::stat::Mode;
use tokio::net::UnixStream;

/// The bytes of `sun_path`, less its terminator.
const ADDRESS_MAX: usize = 107;

pub(super) async fn connect(socket: &Path) -> std::io::Result<UnixStream> {
    if socket.as_os_str().len() <= ADDRESS_MAX {
        return UnixStream::connect(socket).await;
    }
    let file = open(socket, OFlag::O_PATH | OFlag::O_CLOEXEC, Mode::empty())?;
    UnixStream::connect(format!("/proc/self/fd/{}", file.as_raw_fd())).await
}

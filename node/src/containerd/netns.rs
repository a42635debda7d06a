//! The directory where containerd mounts the network namespaces of pods, which it shares with `ip netns`.
//!
//! The first `ip netns add` on a machine binds that directory onto itself. This buries the mounts that are in it, so containerd
//! can never remove their files, and those pods stay Terminating. `ip` leaves a directory alone that is a mount point already.

use std::fs::File;
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use nix::errno::Errno;
use nix::mount::{MsFlags, mount};

const DIRECTORY: &str = "/run/netns";

/// Makes the directory a shared mount point, as `ip` would. While it holds namespaces, that would bury them too, and is left to
/// a later start.
pub(super) fn prepare() -> io::Result<()> {
    let directory = Path::new(DIRECTORY);
    std::fs::create_dir_all(directory)?;
    // `ip` takes the same lock.
    let lock = File::open(directory)?;
    lock.lock()?;

    let share = || mount(None::<&str>, directory, None::<&str>, MsFlags::MS_SHARED | MsFlags::MS_REC, None::<&str>);
    match share() {
        // Not a mount point.
        Err(Errno::EINVAL) if holds_mounts(directory)? => Ok(()),
        Err(Errno::EINVAL) => {
            mount(Some(directory), directory, None::<&str>, MsFlags::MS_BIND, None::<&str>)?;
            Ok(share()?)
        }
        outcome => Ok(outcome?),
    }
}

fn holds_mounts(directory: &Path) -> io::Result<bool> {
    let device = directory.metadata()?.dev();
    Ok(std::fs::read_dir(directory)?.flatten().any(|entry| entry.metadata().is_ok_and(|file| file.dev() != device)))
}

#[cfg(test)]
mod tests {
    use nix::sched::{CloneFlags, unshare};

    use super::*;

    const POD: &str = "/run/netns/cni-pod";

    fn on_a_new_machine(story: fn()) {
        let machine = std::thread::spawn(move || {
            unshare(CloneFlags::CLONE_NEWNS).unwrap();
            mount(None::<&str>, "/", None::<&str>, MsFlags::MS_PRIVATE | MsFlags::MS_REC, None::<&str>).unwrap();
            mount(Some("tmpfs"), "/run", Some("tmpfs"), MsFlags::empty(), None::<&str>).unwrap();
            story();
        });
        machine.join().unwrap();
    }

    fn start_pod() {
        std::fs::create_dir_all(DIRECTORY).unwrap();
        File::create(POD).unwrap();
        mount(Some("/proc/thread-self/ns/net"), POD, None::<&str>, MsFlags::MS_BIND, None::<&str>).unwrap();
    }

    fn stop_pod() -> Result<(), io::ErrorKind> {
        nix::mount::umount2(POD, nix::mount::MntFlags::MNT_DETACH).unwrap();
        std::fs::remove_file(POD).map_err(|error| error.kind())
    }

    fn ip_netns_add() {
        assert!(std::process::Command::new("ip").args(["netns", "add", "other"]).status().unwrap().success());
    }

    #[test]
    #[ignore = "needs root"]
    fn a_pod_can_be_stopped_after_the_first_ip_netns_add() {
        on_a_new_machine(|| {
            start_pod();
            ip_netns_add();
            assert_eq!(stop_pod(), Err(io::ErrorKind::ResourceBusy));
        });
        on_a_new_machine(|| {
            prepare().unwrap();
            start_pod();
            prepare().unwrap();
            ip_netns_add();
            assert_eq!(stop_pod(), Ok(()));
        });
    }

    #[test]
    #[ignore = "needs root"]
    fn the_namespaces_of_running_pods_are_not_buried() {
        on_a_new_machine(|| {
            start_pod();
            prepare().unwrap();
            assert_eq!(stop_pod(), Ok(()));
        });
    }
}

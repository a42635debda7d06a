//! `local` and `hostPath` volumes.
//!
//! A plain directory is handed to the runtime by its own path. It is also bound into the pod's directory, where backup tools
//! look for it.

use std::os::unix::fs::FileTypeExt;
use std::path::{Path, PathBuf};
use std::process::Command;

use nix::mount::MsFlags;
use quorate_api::quantity::Quantity;
use quorate_api::quorate::volumes::volume::{self, Fill, MOVING_UNTIL, PROVISIONER, Spec};
use quorate_reflector::client::text;
use serde_json::Value;

use super::claim::Bound;
use super::record::Record;
use super::{Persistent, PersistentError, Use, directories, paths};
use crate::host::kubelet_paths::{KUBELET_DIR, is_same};
use crate::plugins::csi::CALL_LIMIT;
use crate::volumes::{host, isolated, mount_table};

/// The exit code of `blkid` for a device without any signature.
const BLANK: i32 = 2;

impl Persistent {
    /// Returns whether `fsGroup` applies: not to `hostPath`, nor to a volume that another pod is using.
    pub(super) async fn mount_local(
        &self,
        at: Use<'_>,
        bound: &Bound,
        record: &mut Record,
    ) -> Result<bool, PersistentError> {
        let (metadata, spec) = (&bound.volume["metadata"], &bound.volume["spec"]);
        if let Some(source) = spec.get("hostPath") {
            record.path = PathBuf::from(text(source, "/path"));
            host::check_within_limit(&self.env.clock, &record.path, text(source, "/type")).await?;
            return self.keep(&at.key(), record).await.map(|()| false);
        }
        let source = spec.get("local").ok_or(PersistentError::NoPlugin)?;
        let (name, mut path) = (text(metadata, "/name"), PathBuf::from(text(source, "/path")));
        // Found by its name, so that it survives a move of the node's directory.
        let is_built_in =
            metadata["annotations"]["pv.kubernetes.io/provisioned-by"] == PROVISIONER && path.ends_with(name);
        if is_built_in {
            path = self.volumes_dir().join(name);
            let size = Quantity::parse(text(spec, "/capacity/storage")).unwrap_or_default().value().unsigned_abs();
            let claim = format!("{}/{}", text(spec, "/claimRef/namespace"), text(spec, "/claimRef/name"));
            record.built_in = Some((claim.clone(), size));
            self.admit_built_in(bound, claim, record.is_ready).await?;
        }
        let mut options = bound.mount_options();
        let needs_mount = !options.is_empty();
        options.extend(record.read_only.then(|| "ro".to_owned()));
        // Release f5889dea mounted it under the name of the pod's volume.
        let is_flat = record.path.ends_with(Path::new(at.uid).join("volumes").join(&at.volume.name));
        let (pod_dir, name) = (self.pod_dir(at.uid), self.directory_name(at, Some(bound), record));
        let below = if is_flat { PathBuf::from(&at.volume.name) } else { Path::new(paths::LOCAL).join(&name) };
        let target = pod_dir.join("volumes").join(below);
        let mount = Mount { target: target.clone(), fs_type: fs_type(source), options, read_only: record.read_only };
        let is_block = record.is_block;
        record.is_expandable = !is_built_in && !record.read_only;
        let subject = path.clone();
        let mounted = self.isolate(&subject, move || {
            let described =
                |source| PersistentError::Io { subject: format!("path {:?}", path.display().to_string()), source };
            let found = std::fs::metadata(&path).map_err(described)?.file_type();
            match (found.is_block_device(), found.is_dir()) {
                (true, _) if is_block => paths::link_device(&pod_dir, paths::LOCAL, &name, &path).map(|()| path),
                (true, _) => mount.device(&path),
                (_, true) if !is_block && needs_mount => mount.directory(&path),
                (_, true) if !is_block => mount.expose(&path).map(|()| path),
                _ => {
                    let expected = if is_block { "block device" } else { "directory or block device" };
                    Err(PersistentError::FileType { path, expected })
                }
            }
        });
        record.path = mounted.await?;
        record.is_mount = record.path == target;
        self.keep(&at.key(), record).await?;
        Ok(!self.is_shared(at.uid, &record.id))
    }

    /// Fails unless the pod may have the directory, and the directory has the volume's data.
    async fn admit_built_in(&self, bound: &Bound, claim: String, is_mounted: bool) -> Result<(), PersistentError> {
        let annotations = quorate_api::quorate::volumes::annotations(&bound.volume);
        let spec = Spec::new(&annotations, claim, text(&bound.volume, "/metadata/creationTimestamp").parse().ok());
        if let Some(owner) = volume::owner(&annotations).filter(|owner| spec.generation > 0 && **owner != self.node) {
            return Err(PersistentError::Moved(owner.clone()));
        }
        if volume::newer_generation(&annotations).is_some() {
            return Err(PersistentError::Superseded(spec.claim));
        }
        self.check_roll_call().await?;
        if !is_mounted && annotations.contains_key(MOVING_UNTIL) {
            return Err(PersistentError::Moving);
        }
        // Until the volume records the restore, it may be sent to yet another node without a new backup.
        if !is_mounted && spec.fill == Some(Fill::Backup) {
            return Err(PersistentError::NotFilled);
        }

        if self.provide(bound.volume_name(), &spec).await? {
            Ok(())
        } else if spec.awaits_fill() || (spec.may_have_backup && spec.installation != self.installation) {
            Err(PersistentError::NotFilled)
        } else {
            Err(PersistentError::DirectoryMissing(directories::path(&self.root, bound.volume_name())))
        }
    }

    /// See [`directories::provide`]. The caller holds the volume's lock.
    pub(super) async fn provide(&self, name: &str, spec: &Spec) -> Result<bool, PersistentError> {
        let path = directories::path(&self.root, name);
        let root = self.root.clone();
        let name = name.to_owned();
        let spec = spec.clone();
        let now = self.env.clock.wall();
        self.isolate(&path, move || directories::provide(&root, &name, &spec, now)).await
    }

    /// As [`Self::isolate`] for a built-in volume, without a time limit. `work` gets the node's directory.
    pub(super) async fn on_disk<T: Send + 'static>(
        &self,
        name: &str,
        work: impl FnOnce(&Path) -> std::io::Result<T> + Send + 'static,
    ) -> Result<T, PersistentError> {
        let path = directories::path(&self.root, name);
        let root = self.root.clone();
        let done = isolated::run(&format!("local {}", path.display()), move || work(&root)).await;
        done.flatten().map_err(|error| PersistentError::io(&path, error))
    }

    /// Work on a device or a directory that may be dead. A retry waits for the attempt before it.
    async fn isolate<T: Send + 'static>(
        &self,
        path: &Path,
        work: impl FnOnce() -> Result<T, PersistentError> + Send + 'static,
    ) -> Result<T, PersistentError> {
        let done = isolated::within((&self.env.clock, CALL_LIMIT), &format!("local {}", path.display()), work).await;
        done.map_err(|error| PersistentError::io(path, error))?
    }

    /// Grows the file system to its device. A directory or a raw device needs nothing.
    pub(super) async fn expand_local(&self, bound: &Bound, record: &Record) -> Result<(), PersistentError> {
        if record.is_block {
            return Ok(());
        }
        let source = &bound.volume["spec"]["local"];
        let (path, fs_type, mounted) = (Path::new(text(source, "/path")), fs_type(source), record.path.clone());
        let device = path.to_owned();
        let work = move || if device.is_dir() { Ok(()) } else { run(&mut grow(&fs_type, &device, &mounted)?) };
        self.isolate(path, work).await
    }
}

fn fs_type(source: &Value) -> String {
    source["fsType"].as_str().filter(|name| !name.is_empty()).unwrap_or("ext4").to_owned()
}

/// The command that grows a mounted file system to the size of its device.
fn grow(fs_type: &str, device: &Path, mounted: &Path) -> Result<Command, PersistentError> {
    let (program, words, path): (_, &[&str], _) = match fs_type {
        "ext3" | "ext4" => ("resize2fs", &["--"], device),
        "xfs" => ("xfs_growfs", &["-d"], mounted),
        "btrfs" => ("btrfs", &["filesystem", "resize", "max"], mounted),
        other => return Err(PersistentError::NotGrowable(other.to_owned())),
    };
    let mut command = Command::new(program);
    command.args(words).arg(path);
    Ok(command)
}

struct Mount {
    target: PathBuf,
    fs_type: String,
    options: Vec<String>,
    read_only: bool,
}

impl Mount {
    fn directory(self, path: &Path) -> Result<PathBuf, PersistentError> {
        self.mount(path, &["--bind"])
    }

    /// Read-only, so that removing the node's directory cannot reach the data. Private at both of the node's paths, so that
    /// what is mounted in the directory later does not appear below it and keep it busy.
    fn expose(&self, path: &Path) -> Result<(), PersistentError> {
        if !nix::unistd::geteuid().is_root() || mount_table::source_at(&self.target)?.is_some() {
            return Ok(());
        }
        paths::make_mount_point(&self.target)?;
        let mount = |source: Option<&Path>, at: &Path, flags| {
            let mounted = nix::mount::mount::<Path, _, str, str>(source, at, None, flags, None);
            mounted.map_err(|error| PersistentError::io(at, error.into()))
        };
        mount(Some(path), &self.target, MsFlags::MS_BIND)?;
        // The target is ROOT/pods/UID/volumes/PLUGIN/NAME.
        let below_root = self.target.ancestors().nth(5).and_then(|root| self.target.strip_prefix(root).ok());
        let twin = below_root.map(|rest| Path::new(KUBELET_DIR).join(rest)).filter(|twin| is_same(twin, &self.target));
        twin.iter().chain([&self.target]).try_for_each(|at| {
            mount(None, at, MsFlags::MS_PRIVATE)?;
            mount(None, at, MsFlags::MS_REMOUNT | MsFlags::MS_BIND | MsFlags::MS_RDONLY)
        })
    }

    /// Only a device without any signature is formatted.
    fn device(self, device: &Path) -> Result<PathBuf, PersistentError> {
        if !self.fs_type.bytes().all(|byte| byte.is_ascii_alphanumeric()) {
            return Err(PersistentError::InvalidFsType(self.fs_type));
        }
        // `blkid` answers the same for a device that it cannot read.
        let mut first = [0; 512];
        let read = std::fs::File::open(device).and_then(|mut file| std::io::Read::read_exact(&mut file, &mut first));
        read.map_err(|error| PersistentError::io(device, error))?;
        let probe = Command::new("blkid").arg("-p").arg("--").arg(device).output();
        let probe =
            probe.map_err(|source| PersistentError::Io { subject: "blkid (from util-linux)".into(), source })?;
        if probe.status.code() == Some(BLANK) {
            if self.read_only {
                return Err(PersistentError::BlankReadOnly(device.to_owned()));
            }
            run(Command::new(format!("mkfs.{}", self.fs_type)).arg("--").arg(device))?;
        }
        self.mount(device, &["-t", &self.fs_type])
    }

    fn mount(&self, source: &Path, how: &[&str]) -> Result<PathBuf, PersistentError> {
        paths::make_mount_point(&self.target)?;
        if mount_table::source_at(&self.target)?.is_none() {
            let mut command = Command::new("mount");
            command.args(how);
            if !self.options.is_empty() {
                command.arg("-o").arg(self.options.join(","));
            }
            run(command.arg("--").arg(source).arg(&self.target))?;
        }
        Ok(self.target.clone())
    }
}

fn run(command: &mut Command) -> Result<(), PersistentError> {
    let program = command.get_program().to_string_lossy().into_owned();
    let output = command.output().map_err(|source| PersistentError::Io { subject: program.clone(), source })?;
    if output.status.success() {
        return Ok(());
    }
    Err(PersistentError::Command { program, output: String::from_utf8_lossy(&output.stderr).trim().to_owned() })
}

//! Which host paths a container sees where.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use k8s_openapi::api::core::v1::{Container as ContainerSpec, Pod, Volume, VolumeMount};
use quorate_env::blocking;

use super::isolated::{self, ANSWER_LIMIT};
use super::persistent::is_persistent;
use super::subpath::{self, SubPathError};
use super::{Volumes, content};
use crate::pod_spec::PodKey;
use crate::pod_spec::expansion::{Budget, TooLong, expand, missing};
use crate::proto::{Device, Mount, MountPropagation};

#[derive(Debug, thiserror::Error)]
pub enum MountError {
    #[error("cannot find volume \"{volume}\" to mount into container \"{container}\"")]
    NoVolume { volume: String, container: String },
    #[error("volume \"{volume}\" requested recursive read-only mode, but it is not supported by the runtime")]
    RecursiveReadOnly { volume: String },
    #[error("missing value for {names}")]
    Missing { names: String },
    #[error(transparent)]
    TooLong(#[from] TooLong),
    #[error("subPath \"{path}\" must stay below volume \"{volume}\"")]
    Outside { path: String, volume: String },
    #[error("failed to prepare subPath for volumeMount \"{volume}\" of container \"{container}\"")]
    SubPath {
        volume: String,
        container: String,
        #[source]
        source: std::io::Error,
    },
}

#[derive(Debug, thiserror::Error)]
pub(crate) enum PrepareError {
    #[error(transparent)]
    Mount(#[from] MountError),
    #[error("volume \"{volume}\" is not available")]
    Unavailable { volume: String, source: std::io::Error },
}

/// A longer file is cut off.
const READ_BYTES_MAX: u64 = 1 << 20;

/// Why a file of a volume is not read.
#[derive(Debug, thiserror::Error)]
pub enum ReadError {
    #[error("it is not there")]
    Missing,
    #[error("it is outside of its volume")]
    Outside,
    #[error(transparent)]
    Io(std::io::Error),
}

impl Volumes {
    /// [`Self::container_mounts`] for a container that is about to start, from volumes that are confirmed to be mounted.
    pub(crate) async fn prepare_mounts(
        &self,
        pod: &Arc<Pod>,
        container: &ContainerSpec,
        environment: &[(String, String)],
    ) -> Result<Vec<Mount>, PrepareError> {
        let (uid, mounts) = (PodKey::of(pod).uid, container.volume_mounts.as_deref().unwrap_or_default());
        let failed = |volume: &str, source| PrepareError::Unavailable { volume: volume.to_owned(), source };
        if let Some(persistent) = &self.persistent {
            let devices = container.volume_devices.as_deref().unwrap_or_default();
            for volume in pod.spec.as_ref().and_then(|spec| spec.volumes.as_deref()).unwrap_or_default() {
                let is_used = mounts.iter().any(|own| own.name == volume.name)
                    || devices.iter().any(|own| own.name == volume.name);
                if is_used && is_persistent(volume) {
                    persistent
                        .confirm(&uid, &volume.name)
                        .await
                        .map_err(|why| failed(&volume.name, std::io::Error::other(why)))?;
                }
            }
            for mount in mounts.iter().filter(|own| own.read_only != Some(true)) {
                persistent
                    .admit_writer(pod, &mount.name)
                    .map_err(|why| failed(&mount.name, std::io::Error::other(why)))?;
            }
        }
        // Only a subPath is looked up in the volume.
        let Some(first) = mounts.iter().find(|own| own.sub_path.is_some() || own.sub_path_expr.is_some()) else {
            return Ok(self.container_mounts(pod, container, environment)?);
        };
        let (this, own, spec, known) = (self.clone(), Arc::clone(pod), container.clone(), environment.to_vec());
        let (key, work) =
            (format!("subPath {uid} {}", container.name), move || this.container_mounts(&own, &spec, &known));
        let listed = isolated::within((&self.env.clock, ANSWER_LIMIT), &key, work).await;
        Ok(listed.map_err(|source| failed(&first.name, source))??)
    }

    pub fn container_mounts(
        &self,
        pod: &Pod,
        container: &ContainerSpec,
        environment: &[(String, String)],
    ) -> Result<Vec<Mount>, MountError> {
        let known: BTreeMap<String, String> = environment.iter().cloned().collect();
        let listed = container.volume_mounts.iter().flatten();
        listed.enumerate().map(|(index, mount)| self.mount(pod, container, (index, mount), &known)).collect()
    }

    fn mount(
        &self,
        pod: &Pod,
        container: &ContainerSpec,
        (index, mount): (usize, &VolumeMount),
        known: &BTreeMap<String, String>,
    ) -> Result<Mount, MountError> {
        let volumes = pod.spec.as_ref().and_then(|spec| spec.volumes.as_deref()).unwrap_or_default();
        let volume = volumes
            .iter()
            .find(|volume| volume.name == mount.name)
            .ok_or_else(|| MountError::NoVolume { volume: mount.name.clone(), container: container.name.clone() })?;
        if mount.recursive_read_only.as_deref() == Some("Enabled") {
            return Err(MountError::RecursiveReadOnly { volume: mount.name.clone() });
        }
        let place = self.persistent.as_ref().and_then(|own| own.place(&PodKey::of(pod).uid, &volume.name));
        if is_persistent(volume) && place.is_none() {
            return Err(MountError::NoVolume { volume: mount.name.clone(), container: container.name.clone() });
        }
        let base = self.host_path(pod, volume);
        let sub_path = match (&mount.sub_path_expr, &mount.sub_path) {
            (Some(text), _) if !text.is_empty() => {
                let names = missing(text, known).into_iter().collect::<Vec<_>>().join(", ");
                if !names.is_empty() {
                    return Err(MountError::Missing { names });
                }
                Some(expand(text, known, &mut Budget::default())?)
            }
            (_, Some(text)) if !text.is_empty() => Some(text.clone()),
            (_, _) => None,
        };
        let host_path = match sub_path {
            Some(sub_path) => {
                let target = self.sub_path_dir(&PodKey::of(pod).uid).join(&container.name).join(index.to_string());
                below(&base, &sub_path, target).map_err(|source| match source {
                    SubPathError::Outside => MountError::Outside { path: sub_path, volume: mount.name.clone() },
                    SubPathError::Io(source) => {
                        MountError::SubPath { volume: mount.name.clone(), container: container.name.clone(), source }
                    }
                })?
            }
            None => base,
        };
        let mut out = Mount {
            container_path: absolute(&mount.mount_path),
            host_path: host_path.display().to_string(),
            // What the agent fills, containers may only read.
            readonly: mount.read_only.unwrap_or(false)
                || place.is_some_and(|(_, read_only)| read_only)
                || content::is_content(volume)
                || volume.image.is_some(),
            selinux_relabel: content::is_content(volume)
                || volume.empty_dir.is_some()
                || self.persistent.as_ref().is_some_and(|own| own.is_relabeled(&PodKey::of(pod).uid, &volume.name)),
            ..Default::default()
        };
        out.set_propagation(match mount.mount_propagation.as_deref() {
            Some("HostToContainer") => MountPropagation::PropagationHostToContainer,
            Some("Bidirectional") => MountPropagation::PropagationBidirectional,
            Some(_) | None => MountPropagation::PropagationPrivate,
        });
        Ok(out)
    }

    /// The raw block volumes of a container.
    pub(crate) fn devices(&self, pod: &Pod, container: &ContainerSpec) -> Vec<Device> {
        let uid = PodKey::of(pod).uid;
        let devices = container.volume_devices.iter().flatten().filter_map(|device| {
            let (path, read_only) = self.persistent.as_ref()?.place(&uid, &device.name)?;
            let permissions = if read_only { "r" } else { "mrw" }.to_owned();
            Some(Device {
                container_path: absolute(&device.device_path),
                host_path: path.display().to_string(),
                permissions,
            })
        });
        devices.collect()
    }

    /// What is in a file of a volume.
    pub async fn read(&self, pod: &Pod, volume: &str, path: &str) -> Result<String, ReadError> {
        let volumes = pod.spec.as_ref().and_then(|spec| spec.volumes.as_deref()).unwrap_or_default();
        let volume = volumes.iter().find(|known| known.name == volume).ok_or(ReadError::Missing)?;
        let (base, path) = (self.host_path(pod, volume), path.to_owned());
        let read = blocking(move || subpath::read_below(&base, &path, READ_BYTES_MAX)).await;
        read.map_err(|error| match error {
            SubPathError::Io(error) if error.kind() == std::io::ErrorKind::NotFound => ReadError::Missing,
            SubPathError::Io(error) => ReadError::Io(error),
            SubPathError::Outside => ReadError::Outside,
        })
    }

    fn host_path(&self, pod: &Pod, volume: &Volume) -> PathBuf {
        match &volume.host_path {
            Some(source) => PathBuf::from(&source.path),
            None => {
                let uid = PodKey::of(pod).uid;
                self.persistent_path(&uid, &volume.name).unwrap_or_else(|| self.volume_dir(&uid, &volume.name))
            }
        }
    }
}

fn absolute(path: &str) -> String {
    if path.starts_with('/') { path.to_owned() } else { format!("/{path}") }
}

/// What the runtime is to mount for a path inside a volume.
fn below(base: &Path, path: &str, target: PathBuf) -> Result<PathBuf, SubPathError> {
    let opened = subpath::open_below(base, path)?;
    // Without the right to mount no container runs that could exchange anything.
    if !nix::unistd::geteuid().is_root() {
        return subpath::path_of(&opened);
    }
    subpath::bind(&opened, &target)?;
    Ok(target)
}

//! Where a pod's own volumes are: `volumes/PLUGIN/NAME`, as under a kubelet, where backup tools and drivers look for them.
//!
//! Release f5889dea used `volumes/NAME`. A directory that is there stays there for the life of its pod: containers have it
//! mounted, and it may be a mount itself, which cannot be renamed. A volume has both directories if the node was taken back to that
//! release under its pod.

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsString;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use k8s_openapi::api::core::v1::{Pod, Volume};
use parking_lot::Mutex;
use quorate_env::blocking;

use super::VolumeError;

const EMPTY_DIR: &str = "kubernetes.io~empty-dir";

/// By pod uid and volume name: the plugin's directory, of the volumes that are in one.
#[derive(Debug, Default)]
pub(super) struct Layout(Mutex<BTreeMap<String, BTreeMap<String, &'static str>>>);

pub(super) fn plugin(volume: &Volume) -> Option<&'static str> {
    let kinds = [
        (volume.empty_dir.is_some(), EMPTY_DIR),
        (volume.config_map.is_some(), "kubernetes.io~configmap"),
        (volume.secret.is_some(), "kubernetes.io~secret"),
        (volume.downward_api.is_some(), "kubernetes.io~downward-api"),
        (volume.projected.is_some(), "kubernetes.io~projected"),
        (volume.image.is_some(), "kubernetes.io~image"),
    ];
    kinds.into_iter().find_map(|(is_it, name)| is_it.then_some(name))
}

fn names_in(directory: &Path) -> Result<BTreeSet<OsString>, VolumeError> {
    match std::fs::read_dir(directory).and_then(|entries| entries.map(|entry| Ok(entry?.file_name())).collect()) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(BTreeSet::new()),
        listed => listed.map_err(|source| VolumeError::io(directory, source)),
    }
}

/// The volumes that are in their plugin's directory. Of two directories, the flat one counts only if containers have written to it.
fn in_plugins(
    directory: &Path,
    volumes: Vec<(String, &'static str)>,
) -> Result<BTreeMap<String, &'static str>, VolumeError> {
    let (flat, mut plugins) = (names_in(directory)?, BTreeMap::new());
    for (name, plugin) in volumes {
        let is_flat = flat.contains(&OsString::from(&name))
            && (!directory.join(plugin).join(&name).exists()
                || (plugin == EMPTY_DIR && directory.join(&name).read_dir().is_ok_and(|mut own| own.next().is_some())));
        if !is_flat {
            plugins.insert(name, plugin);
        }
    }
    Ok(plugins)
}

impl Layout {
    /// Decides the place of each volume of a pod whose `volumes` directory this is.
    pub(super) async fn add(&self, uid: &str, pod: &Pod, directory: PathBuf) -> Result<(), VolumeError> {
        let volumes = pod.spec.iter().flat_map(|spec| spec.volumes.iter().flatten());
        let volumes = volumes.filter_map(|volume| Some((volume.name.clone(), plugin(volume)?))).collect();
        let plugins = blocking(move || in_plugins(&directory, volumes)).await?;
        self.0.lock().insert(uid.to_owned(), plugins);
        Ok(())
    }

    pub(super) fn remove(&self, uid: &str) {
        self.0.lock().remove(uid);
    }

    /// Below the pod's `volumes` directory.
    pub(super) fn path(&self, uid: &str, volume: &str) -> PathBuf {
        let plugin = self.0.lock().get(uid).and_then(|own| own.get(volume).copied());
        Path::new(plugin.unwrap_or_default()).join(volume)
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[tokio::test]
    async fn a_directory_of_an_earlier_release_stays_where_it_is() {
        let (home, layout) = (tempfile::tempdir().unwrap(), Layout::default());
        std::fs::create_dir(home.path().join("old")).unwrap();
        let volumes =
            json!([{"name": "old", "emptyDir": {}}, {"name": "new", "emptyDir": {}}, {"name": "key", "secret": {}}]);
        let pod = serde_json::from_value(json!({"spec": {"containers": [], "volumes": volumes}})).unwrap();
        layout.add("u", &pod, home.path().to_owned()).await.unwrap();
        let wanted = ["old", "kubernetes.io~empty-dir/new", "kubernetes.io~secret/key"].map(PathBuf::from);
        assert_eq!(["old", "new", "key"].map(|name| layout.path("u", name)), wanted);
    }

    #[test]
    fn after_a_rollback_a_volume_is_where_its_files_are() {
        let home = tempfile::tempdir().unwrap();
        let volumes = [("kept", EMPTY_DIR), ("written", EMPTY_DIR), ("key", "kubernetes.io~secret")];
        for (name, plugin) in volumes {
            std::fs::create_dir_all(home.path().join(plugin).join(name).join("file")).unwrap();
        }
        for flat in ["kept", "written/file", "key/file"] {
            std::fs::create_dir_all(home.path().join(flat)).unwrap();
        }
        let plugins = in_plugins(home.path(), volumes.map(|(name, plugin)| (name.to_owned(), plugin)).into()).unwrap();
        assert_eq!(plugins.into_keys().collect::<Vec<_>>(), ["kept", "key"]);
    }
}

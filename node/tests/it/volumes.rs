//! Volumes on a real file system.

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use k8s_openapi::api::core::v1::Pod;
use quorate_env::{Env, Scope};
use quorate_node::objects::Objects;
use quorate_node::objects::followed::{Kind, Reference, references};
use quorate_node::pod_spec::fields::{Addresses, Allocatable};
use quorate_node::volumes::{SetUpError, Volumes};
use serde_json::{Value, json};
use tokio::sync::Notify;
use tokio_util::sync::CancellationToken;

use crate::api::FakeApi;

const PATIENCE: Duration = Duration::from_secs(20);

fn pod(volumes: &Value, mounts: &Value) -> Pod {
    serde_json::from_value(json!({
        "metadata": {"name": "p", "namespace": "d", "uid": "u"},
        "spec": {"volumes": volumes, "containers": [{"name": "c", "volumeMounts": mounts}]},
    }))
    .unwrap()
}

fn volumes(directory: &Path, scope: &Scope) -> Volumes {
    let objects = Objects::start(FakeApi::default().client(), &Env::real(), scope);
    Volumes::new(directory.to_owned(), objects, Env::real(), Allocatable { cpu_milli: 1000, memory_bytes: 1 << 30 })
}

async fn set_up(volumes: &Volumes, pod: &Pod) -> Result<(), SetUpError> {
    volumes.set_up(&Arc::new(pod.clone()), &Addresses::default(), &CancellationToken::new(), &|_| {}).await
}

fn mounted_below(directory: &Path) -> usize {
    let table = std::fs::read_to_string("/proc/self/mountinfo").unwrap();
    table.lines().filter(|line| line.contains(directory.to_str().unwrap())).count()
}

#[tokio::test]
#[ignore = "needs root"]
async fn a_directory_that_is_exchanged_for_a_link_leads_nowhere() {
    let (home, scope) = (tempfile::tempdir().unwrap(), Scope::root("test"));
    let volumes = volumes(home.path(), &scope);
    let pod =
        pod(&json!([{"name": "v", "emptyDir": {}}]), &json!([{"name": "v", "mountPath": "/m", "subPath": "a/b"}]));
    set_up(&volumes, &pod).await.unwrap();
    let container = &pod.spec.as_ref().unwrap().containers[0];
    let volume = volumes.volume_dir("u", "v");
    std::fs::create_dir_all(volume.join("a/b")).unwrap();
    std::fs::write(volume.join("a/b/mine"), "").unwrap();
    let mounts = volumes.container_mounts(&pod, container, &[]).unwrap();
    // Another container is quick: the runtime mounts what it is told of a moment later.
    std::fs::rename(volume.join("a"), volume.join("old")).unwrap();
    std::fs::create_dir(volume.join("a")).unwrap();
    std::os::unix::fs::symlink("/etc", volume.join("a/b")).unwrap();
    let seen = |path: &str| -> Vec<_> { std::fs::read_dir(path).unwrap().map(|e| e.unwrap().file_name()).collect() };
    assert_eq!(seen(&mounts[0].host_path), ["mine"]);
    assert!(volumes.container_mounts(&pod, container, &[]).is_err(), "and the next container gets none");
    std::fs::remove_file(volume.join("a/b")).unwrap();
    volumes.container_mounts(&pod, container, &[]).unwrap();
    assert_eq!(mounted_below(home.path()), 1, "what the last one had was taken away");
    volumes.tear_down("u").await.unwrap();
    assert_eq!(mounted_below(home.path()), 0);
    assert!(!volume.exists());
}

#[tokio::test]
async fn a_size_limit_that_cannot_be_read_is_not_taken_for_none() {
    let (home, scope) = (tempfile::tempdir().unwrap(), Scope::root("test"));
    let volumes = volumes(home.path(), &scope);
    for medium in ["", "Memory"] {
        let source = json!({"medium": medium, "sizeLimit": "1GG"});
        let pod = pod(&json!([{"name": "v", "emptyDir": source}]), &json!([]));
        let error = set_up(&volumes, &pod).await.unwrap_err().to_string();
        let told = "MountVolume.SetUp failed for volume \"v\" : emptyDir.sizeLimit: Invalid value: \"1GG\": unable to \
                    parse quantity's suffix";
        assert_eq!(error, told);
    }
    assert!(!home.path().join("u/volumes/v").exists());
}

fn config_map(name: &str, value: &str) -> Value {
    json!({"metadata": {"name": name, "namespace": "d"}, "data": {"key": value}})
}

#[tokio::test]
async fn a_change_of_what_a_volume_is_filled_from_wakes_its_pod() {
    let (api, scope) = (FakeApi::default(), Scope::root("test"));
    api.put("configmaps", config_map("used", "1"));
    api.put("configmaps", config_map("other", "1"));
    let objects = Objects::start(api.client(), &Env::real(), &scope);
    let projected = json!({"name": "v", "projected": {"sources": [{"configMap": {"name": "used"}}]}});
    let both = pod(&json!([projected, {"name": "w", "secret": {"secretName": "s"}}]), &json!([]));
    let pod = pod(&json!([projected]), &json!([]));
    let reference = |kind, name: &str| Reference { kind, namespace: "d".into(), name: name.into() };
    assert_eq!(references(&both), BTreeSet::from([reference(Kind::ConfigMap, "used"), reference(Kind::Secret, "s")]));
    let wake = Arc::new(Notify::new());
    let interest = objects.follow(&pod, wake.clone());
    let woken = || async {
        let change = async {
            while !interest.take_change() {
                wake.notified().await;
            }
        };
        Env::real().clock.timeout(PATIENCE, change).await
    };
    // The first list may differ from what the pod was given.
    woken().await.unwrap();
    api.put("configmaps", config_map("used", "2"));
    woken().await.unwrap();
    api.delete("configmaps", Some("d"), "used");
    woken().await.unwrap();
    drop(interest);
    assert_eq!(scope.close(PATIENCE).await, Vec::<String>::new());
}

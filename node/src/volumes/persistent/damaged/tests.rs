//! An agent starts on a directory in which the record of volume `disk` of pod `u` is damaged.

use std::convert::Infallible;
use std::fs;
use std::sync::Arc;

use kube::client::Body;
use quorate_env::{Env, Scope};
use quorate_node_network::events::Recorder;
use serde_json::{Value, json};
use tokio::sync::watch;

use super::*;
use crate::footprint::Footprint;
use crate::objects::Objects;
use crate::pod_spec::fields::Allocatable;
use crate::volumes::Volumes;

const RECORD: &str = "pods/u/persistent/disk.json";
const DEADLINE: Duration = Duration::from_secs(60);

fn put(path: &Path, content: &str) {
    fs::create_dir_all(path.parent().unwrap()).unwrap();
    fs::write(path, content).unwrap();
}

struct Agent {
    persistent: Arc<Persistent>,
    volumes: Volumes,
    /// The bodies of its requests to the API.
    sent: watch::Receiver<Vec<Value>>,
    _scope: Scope,
    _node: watch::Sender<Option<Arc<k8s_openapi::api::core::v1::Node>>>,
}

impl Agent {
    async fn start(root: &Path) -> Self {
        // Serves as the Node, the claim and the PersistentVolume.
        let object = json!({
            "metadata": {"name": "pv"},
            "spec": {"volumeName": "pv", "hostPath": {"path": root}},
            "status": {"phase": "Bound", "volumesInUse": ["held"]},
        });
        let (bodies, sent) = watch::channel(Vec::new());
        let api = tower::service_fn(move |request: http::Request<Body>| {
            let bodies = bodies.clone();
            let answer = object.to_string().into_bytes();
            async move {
                let body = request.into_body().collect_bytes().await.unwrap();
                bodies.send_modify(|bodies| bodies.extend(serde_json::from_slice::<Value>(&body)));
                Ok::<_, Infallible>(http::Response::new(Body::from(answer)))
            }
        });

        let env = Env::real();
        let scope = Scope::root("test");
        let client = kube::Client::new(api, "default");
        let objects = Objects::start(client.clone(), &env, &scope);
        let events = Recorder::start("n", client, &env, &scope);
        let footprint = json!({"node": "n", "cgroupRoot": "", "cniBinDir": "", "cniConfDir": ""});
        let config = serde_json::from_value::<Footprint>(footprint).unwrap().config(root).unwrap();
        let (node, own_node) = watch::channel(None);

        let persistent = Persistent::start(&config, &objects, own_node, &events, &env, &scope).await;
        let volumes = Volumes::new(config.pods_dir(), objects, env, Allocatable { cpu_milli: 0, memory_bytes: 0 });
        Self { volumes: volumes.with_persistent(persistent.clone()), persistent, sent, _scope: scope, _node: node }
    }

    async fn reported_in_use(&self) -> Value {
        self.persistent.report_in_use().await.unwrap();
        self.sent.borrow().iter().rev().find_map(|body| body.pointer("/status/volumesInUse").cloned()).unwrap()
    }
}

#[tokio::test]
async fn a_damaged_record_is_reported_and_keeps_the_data_until_the_operator_deletes_it() {
    for content in ["", "\0\0\0\0", r#"{"id":"kubern"#, "{}"] {
        let root = tempfile::tempdir().unwrap();
        let root = root.path();
        let data = [paths::csi_target(root, "u", "pv", false).join("table"), root.join("volumes/local/table")];
        put(&root.join(RECORD), content);
        put(&data[0], "rows");
        put(&data[1], "rows");
        let mut agent = Agent::start(root).await;

        let event = agent.sent.wait_for(|bodies| bodies.iter().any(|body| body["reason"] == "UnreadableVolumeRecord"));
        agent.persistent.env.clock.timeout(DEADLINE, event).await.unwrap().unwrap();
        let refusal = agent.volumes.tear_down("u").await.unwrap_err().to_string();
        assert!(refusal.contains(RECORD) && refusal.contains("pv/mount may belong"), "{refusal}");
        assert!(matches!(agent.persistent.delete("local").await, Err(PersistentError::MaybeInUse(_))));
        assert!(data.iter().all(|file| file.exists()));
        assert_eq!(agent.reported_in_use().await, json!(["held"]));
        agent.volumes.tear_down("another").await.unwrap();

        fs::remove_file(root.join(RECORD)).unwrap();
        agent.volumes.tear_down("u").await.unwrap();
        assert_eq!(agent.reported_in_use().await, json!([]));
    }
}

#[tokio::test]
async fn files_that_a_power_failure_has_emptied_keep_no_pod() {
    let root = tempfile::tempdir().unwrap();
    let target = paths::csi_target(root.path(), "u", "pv", false);
    fs::create_dir_all(&target).unwrap();
    put(&target.with_file_name("vol_data.json"), "");
    put(&root.path().join(RECORD), "");
    put(&root.path().join("pods/u/persistent/other.json.part"), "{");

    let agent = Agent::start(root.path()).await;
    assert_eq!(agent.persistent.damage().len(), 1);
    agent.volumes.tear_down("u").await.unwrap();
    assert!(agent.persistent.damage().is_empty() && !target.exists());
}

#[tokio::test]
async fn the_record_of_a_pod_that_still_runs_is_rebuilt() {
    let root = tempfile::tempdir().unwrap();
    put(&root.path().join(RECORD), "");
    let agent = Agent::start(root.path()).await;
    let pod = serde_json::from_value(json!({"metadata": {"namespace": "default", "name": "p", "uid": "u"}})).unwrap();
    let volume = serde_json::from_value(json!({"name": "disk", "persistentVolumeClaim": {"claimName": "c"}})).unwrap();

    agent.persistent.set_up(&Arc::new(pod), &volume).await.unwrap();
    assert!(agent.persistent.damage().is_empty());
    assert_eq!(record::load(root.path()).records[&("u".into(), "disk".into())].id, "pv");
}

#[tokio::test]
async fn a_rebuilt_record_keeps_the_directory_that_the_driver_was_given() {
    let pod = k8s_openapi::api::core::v1::Pod::default();
    let volume = serde_json::from_value(json!({"name": "disk"})).unwrap();
    let bound = Bound { claim: Value::Null, volume: json!({"metadata": {"name": "pv"}, "spec": {"csi": {}}}) };
    let root = tempfile::tempdir().unwrap();
    let agent = Agent::start(root.path()).await;

    for name in ["disk", "pv", "pv~disk"] {
        fs::create_dir_all(paths::csi_target(root.path(), "u", name, false)).unwrap();
        let mut record = Record::default();
        agent.persistent.rebuild(Use { pod: &pod, uid: "u", volume: &volume }, Some(&bound), &mut record).await;
        assert_eq!(record.directory, name);
    }
}

#[tokio::test]
async fn a_teardown_reconstructs_csi_records_once() {
    let root = tempfile::tempdir().unwrap();
    let root = root.path();
    let data = |handle, mode| json!({"driverName": "d", "volumeHandle": handle, "volumeLifecycleMode": mode});
    let targets = ["inline", "pv", "raw"].map(|name| paths::csi_target(root, "u", name, name == "raw"));
    let stagings = [None, Some(paths::csi_staging(root, "d", "1")), Some(paths::block_staging(root, "raw"))];

    put(&root.join(RECORD), "");
    paths::write_data(targets[0].parent().unwrap(), &data("0", "Ephemeral")).unwrap();
    paths::write_data(targets[1].parent().unwrap(), &data("1", "Persistent")).unwrap();
    paths::write_data(&paths::block_data(root, "raw"), &data("2", "Persistent")).unwrap();
    paths::link_device(&root.join("pods/u"), paths::CSI, "raw", &targets[2]).unwrap();
    stagings.iter().flatten().try_for_each(fs::create_dir_all).unwrap();

    let agent = Agent::start(root).await;
    agent.persistent.reconstruct("u").await;
    assert_eq!(agent.reported_in_use().await, json!(["held", "kubernetes.io/csi/d^1", "kubernetes.io/csi/d^2"]));
    let records = std::mem::take(&mut *agent.persistent.records.lock());
    let found: (Vec<_>, Vec<_>) =
        records.into_values().map(|record| (record.path, record.csi.unwrap().staging)).unzip();
    assert_eq!(found, (targets.to_vec(), stagings.to_vec()));

    agent.persistent.reconstruct("u").await;
    assert!(agent.persistent.records.lock().is_empty());
}

#[test]
fn an_orphan_holds_its_disk_without_any_record() {
    let root = Path::new("/node");
    let held = |mount| {
        let unstaged = ["kubernetes.io/csi/d^c".to_owned()].into();
        let damaged = Damaged { orphans: vec![mount], unstaged, ..Damaged::default() };
        ["a", "b", "c"].map(|handle| damaged.holds(&format!("kubernetes.io/csi/d^{handle}")))
    };

    assert_eq!(held(paths::csi_staging(root, "d", "a")), [true, false, false]);
    assert_eq!(held(paths::block_staging(root, "raw")), [true, true, false]);
}

#[test]
fn the_mount_table_shows_what_a_damaged_record_may_describe() {
    let root = tempfile::tempdir().unwrap();
    let root = &root.path().canonicalize().unwrap();
    let staging = paths::csi_staging(root, "driver", "handle");
    let target = paths::csi_target(root, "u", "pv", false);
    let line = |point: &PathBuf| format!("1 0 8:1 / {} rw - ext4 d rw\n", point.display());
    let mounts = mountinfo::parse([&staging, &target].map(line).concat().as_bytes());

    let csi = Some(Publication { staging: Some(staging.clone()), ..Publication::default() });
    let known = [Record { path: paths::csi_target(root, "v", "pv", false), csi, ..Record::default() }];
    assert_eq!([orphans(root, &[], &mounts), orphans(root, &known, &mounts)], [vec![staging.clone()], vec![]]);
    assert_eq!(unaccounted(root, "local", &[], &mounts).unwrap(), None, "an orphan holds no pod");
    assert_eq!(unaccounted(root, "gone", &known, &mounts).unwrap(), None);
    assert_eq!(unaccounted(root, "u", &known, &mounts).unwrap(), Some(target));
    assert_eq!(["u", "gone"].map(|uid| is_published(root, uid, &staging, &mounts)), [true, false]);

    let mounts = mountinfo::parse(line(&paths::csi_target(root, "u", "raw", true)).as_bytes());
    assert_eq!(["u", "local"].map(|uid| unaccounted(root, uid, &[], &mounts).unwrap().is_some()), [true, false]);
    assert_eq!(
        ["raw", "pv"].map(|name| is_published(root, "u", &paths::block_staging(root, name), &mounts)),
        [true, false]
    );
}

use jiff::SignedDuration;
use serde_json::from_value;

use super::*;
use crate::informer::Delta;

const DISK: &str = "kubernetes.io/csi/d^h";

/// A disk that is attached to the node `n`, and that no pod needs.
struct Scene {
    cache: Arc<Cache>,
    controller: AttachDetach,
}

impl Scene {
    fn new(never_times_out: bool) -> Self {
        let cache = Arc::new(Cache::default());
        let csi = json!({"driver": "d", "volumeHandle": "h"});
        let name = attachment_name(&from_value(csi.clone()).unwrap(), "n");
        let spec = json!({"nodeName": "n", "source": {"persistentVolumeName": "v"}});

        cache.volumes.put(from_value(json!({"metadata": {"name": "v"}, "spec": {"csi": csi}})).unwrap());
        cache.attachments.put(from_value(json!({"metadata": {"name": name}, "spec": spec})).unwrap());
        Self { cache, controller: AttachDetach::new(never_times_out) }
    }

    fn set_node(&self, node: Option<Value>) {
        let key = ObjectKey::cluster("n");
        let old = self.cache.nodes.get(&key);
        match node {
            Some(node) => drop(self.cache.nodes.put(from_value(node).unwrap())),
            None => drop(self.cache.nodes.remove(&key, 0)),
        }

        let new = self.cache.nodes.get(&key);
        let woken = self.controller.wakes(&self.cache, &Change::Node(Delta { key, old, new }));
        assert_eq!(woken, [ObjectKey::cluster(DISK)]);
    }

    fn detaches_at(&self, minutes: i64) -> bool {
        let pass = Pass {
            cache: Arc::clone(&self.cache),
            now: Timestamp::UNIX_EPOCH + SignedDuration::from_mins(minutes),
            last_failure: None,
            is_retry: false,
            is_unfinished: false,
            grace: crate::grace::Grace::default(),
        };
        matches!(self.controller.plan(&pass, &ObjectKey::cluster(DISK)).actions[..], [Action::Delete(_)])
    }
}

fn node(ready: &str, taint: &str, in_use: &[&str]) -> Value {
    json!({
        "metadata": {"name": "n", "annotations": {MANAGED: "true"}},
        "spec": {"taints": [{"key": taint, "effect": "NoSchedule"}]},
        "status": {"volumesInUse": in_use, "conditions": [{"type": "Ready", "status": ready}]},
    })
}

#[test]
fn a_deleted_node_keeps_its_disks_until_the_timeout_unless_its_machine_was_off() {
    for (ready, taint, never_times_out, expected) in [
        ("True", "other", false, [false, false, true]),
        ("Unknown", "other", false, [false, false, true]),
        ("Unknown", "other", true, [false; 3]),
        ("True", SHUTDOWN, false, [false, false, true]),
        ("Unknown", SHUTDOWN, true, [true; 3]),
        ("Unknown", OUT_OF_SERVICE, true, [true; 3]),
    ] {
        let scene = Scene::new(never_times_out);
        scene.set_node(Some(node(ready, taint, &[DISK])));
        scene.set_node(None);

        assert_eq!([0, 5, 6].map(|minutes| scene.detaches_at(minutes)), expected, "{ready} {taint} {never_times_out}");
    }
}

#[test]
fn a_node_that_returns_keeps_its_disks_until_it_reports_them_as_unmounted() {
    let scene = Scene::new(false);
    scene.set_node(Some(node("Unknown", SHUTDOWN, &[DISK])));
    scene.set_node(None);

    scene.set_node(Some(json!({"metadata": {"name": "n"}})));
    assert!(!scene.detaches_at(0), "it has not reported");
    scene.set_node(None);
    assert!(!scene.detaches_at(1), "its machine is no longer known to be off");
    scene.set_node(Some(node("True", "other", &[DISK])));
    assert!(!scene.detaches_at(60));
    scene.set_node(Some(node("True", "other", &[])));
    assert!(scene.detaches_at(60));
}

#[test]
fn another_machine_with_the_name_does_not_speak_for_the_first() {
    for (machine, driver_ids, expected) in [
        ("first", "{}", [true; 3]),
        ("reset", r#"{"d": "i-1"}"#, [true; 3]),
        ("second", "{}", [false, false, true]),
        ("second", r#"{"d": "i-2"}"#, [false, false, true]),
    ] {
        let scene = Scene::new(false);
        let mut attachment = VolumeAttachment::clone(&scene.cache.attachments.all()[0]);
        attachment.metadata.annotations =
            from_value(json!({MACHINE_ID_ANNOTATION: "first", ATTACHED_ID: "i-1"})).unwrap();
        scene.cache.attachments.put(attachment);

        let mut unmounted = node("True", "other", &[]);
        unmounted["metadata"]["annotations"][MACHINE_ID_ANNOTATION] = json!(machine);
        unmounted["metadata"]["annotations"][DRIVER_IDS] = json!(driver_ids);
        scene.set_node(Some(unmounted));
        assert_eq!([0, 5, 6].map(|minutes| scene.detaches_at(minutes)), expected, "{machine}");
    }
}

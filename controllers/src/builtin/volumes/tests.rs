use std::sync::Arc;

use jiff::{SignedDuration, Timestamp};
use quorate_api::name::ObjectKey;
use quorate_api::quorate::volumes::node::{
    CHECKS_FEATURE, FEATURE, Outcome, Request, TRASH_PREFIX, TrashEntry, decode, encode,
};
use serde_json::{Value, from_value, json};

use super::attach::AttachDetach;
use super::binder::Binder;
use super::default_class::DefaultClass;
use super::{generations, lifecycle, placement, reclaim, unused};
use crate::control_loop::{Controller, Pass, Pure};
use crate::informer::{Cache, Change};
use crate::plan::{Action, Plan};

const DISK: &str = "kubernetes.io/csi/d^h";

fn pass(cache: &Arc<Cache>, minutes: i64) -> Pass {
    Pass {
        cache: Arc::clone(cache),
        now: Timestamp::UNIX_EPOCH + SignedDuration::from_mins(minutes),
        last_failure: None,
        is_retry: false,
        is_unfinished: false,
        grace: crate::grace::Grace::default(),
    }
}

fn described(plan: Plan) -> Vec<String> {
    let describe = |action| match action {
        Action::Patch(patch) => match patch.body["status"]["phase"].as_str() {
            Some(phase) => format!("{} {phase}", patch.target.name),
            None => format!("patch {}", patch.target.name),
        },
        Action::Create(create) => format!("attach to {}", create.body["spec"]["nodeName"].as_str().unwrap()),
        Action::Delete(delete) => format!("delete {}", delete.target.name),
        Action::ConfirmAbsent { .. } => "confirm absent".to_owned(),
        Action::ConfirmOwner { uid, .. } => format!("confirm {uid}"),
        Action::Event(note) => note.reason.to_owned(),
        other => panic!("{other:?}"),
    };
    plan.actions.into_iter().map(describe).collect()
}

fn run(controller: &Pure, cache: &Arc<Cache>, key: &ObjectKey) -> Vec<String> {
    described((controller.plan)(&pass(cache, 0), key))
}

fn put_volume(cache: &Cache, name: &str, phase: &str, spec: &Value) {
    let annotations = json!({"pv.kubernetes.io/provisioned-by": "quorate.io/local", "quorate.io/node": "n"});
    let mut volume = json!({
        "metadata": {"name": name, "annotations": annotations}, "status": {"phase": phase},
        "spec": {"accessModes": ["ReadWriteOnce"], "capacity": {"storage": "5Gi"}},
    });
    volume["spec"].as_object_mut().unwrap().extend(spec.as_object().unwrap().clone());
    cache.volumes.put(from_value(volume).unwrap());
}

fn put_claim(cache: &Cache, uid: &str, volume: &str) {
    let spec =
        json!({"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "2Gi"}}, "volumeName": volume});
    cache
        .claims
        .put(from_value(json!({"metadata": {"name": "c", "namespace": "a", "uid": uid}, "spec": spec})).unwrap());
}

fn claim_ref() -> Value {
    json!({"namespace": "a", "name": "c", "uid": "u"})
}

#[test]
fn claims_spread_over_equal_volumes() {
    let cache = Arc::new(Cache::default());
    let key = ObjectKey::namespaced("a", "c");
    for number in 0..100 {
        put_volume(&cache, &format!("v{number}"), "Available", &json!({}));
    }

    let choose = |number: u32| {
        put_claim(&cache, &format!("u{number}"), "");
        described(Binder::default().plan(&cache, &key))
    };
    let chosen: std::collections::BTreeSet<_> = (0..16).map(choose).collect();
    assert!(chosen.len() >= 12, "{chosen:?}");
    assert_eq!(choose(0), choose(0));
}

#[test]
fn a_free_volume_wakes_one_claim_and_more_only_while_none_takes_it() {
    let cache = Cache::default();
    let binder = Binder::default();
    let key = ObjectKey::cluster("v");

    for number in 0..30 {
        let size = if number < 20 { "2Gi" } else { "9Gi" };
        let metadata = json!({"name": format!("c{number}"), "namespace": "a", "uid": format!("u{number}")});
        let spec = json!({"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": size}}});
        cache.claims.put(from_value(json!({"metadata": metadata, "spec": spec})).unwrap());
    }
    let offer = |phase: &str, spec: Value| {
        put_volume(&cache, "v", phase, &spec);
        (binder.plan(&cache, &key).look_again.is_some(), binder.take_due().len())
    };

    assert_eq!(offer("Pending", json!({})), (false, 0));
    assert_eq!(offer("Available", json!({"capacity": {"storage": "1Gi"}})), (false, 0));
    assert_eq!([(); 4].map(|()| offer("Available", json!({}))), [(true, 1), (true, 4), (true, 16), (false, 20)]);
    assert_eq!(offer("Available", json!({})), (true, 1));

    let change = Change::PersistentVolume(cache.volumes.put(cache.volumes.get(&key).unwrap().as_ref().clone()));
    assert_eq!(binder.wakes(&cache, &change), [ObjectKey::cluster("v")]);
    let choice = binder.plan(&cache, &ObjectKey::namespaced("a", "c0"));
    assert!(choice.look_again.is_some(), "the volume may be deleted before the claim has it");
    assert_eq!(offer("Available", json!({"claimRef": claim_ref()})), (false, 0));
}

#[test]
fn a_claim_gets_a_reserved_volume_or_else_the_smallest_that_fits() {
    let (cache, key) = (Arc::new(Cache::default()), ObjectKey::namespaced("a", "c"));
    put_claim(&cache, "u", "");
    put_volume(&cache, "small", "Available", &json!({"capacity": {"storage": "1Gi"}}));
    put_volume(&cache, "block", "Available", &json!({"volumeMode": "Block"}));
    put_volume(&cache, "classed", "Available", &json!({"storageClassName": "x"}));
    put_volume(&cache, "read-only", "Available", &json!({"accessModes": ["ReadOnlyMany"]}));
    put_volume(&cache, "released", "Released", &json!({"claimRef": {"namespace": "a", "name": "c", "uid": "earlier"}}));
    assert_eq!(described(Binder::default().plan(&cache, &key)), ["FailedBinding"]);
    put_volume(&cache, "large", "Available", &json!({}));
    put_volume(&cache, "tight", "Available", &json!({"capacity": {"storage": "2Gi"}}));
    assert_eq!(described(Binder::default().plan(&cache, &key)), ["patch tight"]);
    put_volume(&cache, "reserved", "Available", &json!({"claimRef": {"namespace": "a", "name": "c"}}));
    assert_eq!(described(Binder::default().plan(&cache, &key)), ["patch reserved"]);
    put_volume(&cache, "reserved", "Available", &json!({"claimRef": claim_ref()}));
    assert_eq!(described(Binder::default().plan(&cache, &key)), ["reserved Bound", "patch c", "c Bound"]);
}

#[test]
fn a_volume_is_released_only_after_the_api_confirms_it() {
    let (cache, key) = (Arc::new(Cache::default()), ObjectKey::cluster("v"));
    put_volume(&cache, "v", "Bound", &json!({"claimRef": claim_ref()}));
    assert_eq!(run(&lifecycle::controller(), &cache, &key), ["confirm absent", "v Released"]);
    put_claim(&cache, "other", "");
    assert_eq!(run(&lifecycle::controller(), &cache, &key), ["confirm other", "v Released"]);
    put_claim(&cache, "u", "v");
    assert_eq!(run(&lifecycle::controller(), &cache, &key), [""; 0]);
}

#[test]
fn a_directory_is_deleted_only_while_its_volume_is_released_and_the_policy_says_so() {
    let (cache, key) = (Arc::new(Cache::default()), ObjectKey::cluster("v"));
    let decided = |phase, policy: &str, answer: Option<&str>| {
        put_volume(&cache, "v", phase, &json!({"claimRef": claim_ref(), "persistentVolumeReclaimPolicy": policy}));
        let annotations = answer.map(|answer| json!({"delete.volumes.quorate.io/v": answer}));
        cache.nodes.put(from_value(json!({"metadata": {"name": "n", "annotations": annotations}})).unwrap());
        run(&reclaim::controller(), &cache, &key)
    };
    assert_eq!(decided("Bound", "Delete", None), [""; 0]);
    assert_eq!(decided("Released", "Retain", None), [""; 0]);
    assert_eq!(decided("Released", "Delete", None), ["patch n"]);
    assert_eq!(decided("Released", "Delete", Some("requested")), [""; 0]);
    assert_eq!(decided("Released", "Retain", Some("requested")), ["patch n"], "the request is withdrawn");
    assert_eq!(decided("Released", "Delete", Some("Read-only file system")), ["VolumeFailedDelete"]);
    assert_eq!(decided("Released", "Delete", Some("done")), ["delete v"]);
    put_claim(&cache, "u", "v");
    assert_eq!(decided("Released", "Delete", None), [""; 0]);
}

#[test]
fn a_disk_moves_to_another_node_only_after_the_first_has_let_go() {
    let (cache, controller) = (Arc::new(Cache::default()), AttachDetach::default());
    let at = |minutes| described(controller.plan(&pass(&cache, minutes), &ObjectKey::cluster(DISK)));
    let put_node = |name: &str, ready: &str| {
        let annotations = json!({"volumes.kubernetes.io/controller-managed-attach-detach": "true"});
        let status =
            json!({"volumesInUse": ["kubernetes.io/csi/d^h"], "conditions": [{"type": "Ready", "status": ready}]});
        cache.nodes.put(
            from_value(json!({"metadata": {"name": name, "annotations": annotations}, "status": status})).unwrap(),
        );
    };
    put_node("old", "Unknown");
    put_node("new", "True");
    put_claim(&cache, "u", "v");
    put_volume(&cache, "v", "Bound", &json!({"claimRef": claim_ref(), "csi": {"driver": "d", "volumeHandle": "h"}}));
    let spec = json!({"nodeName": "new", "volumes": [{"name": "d", "persistentVolumeClaim": {"claimName": "c"}}]});
    cache.pods.put(from_value(json!({"metadata": {"name": "p", "namespace": "a"}, "spec": spec})).unwrap());
    let spec = json!({"nodeName": "old", "source": {"persistentVolumeName": "v"}});
    // The SHA-256 of volume handle, driver and node.
    let first = "csi-38290d76d88ec5ce4f111606125ab8f8cf2345c6c620251ba4aa1d8dbf2c2226";
    for name in [first, "foreign"] {
        cache.attachments.put(from_value(json!({"metadata": {"name": name}, "spec": spec})).unwrap());
    }
    assert_eq!(at(0), ["FailedAttachVolume"]);
    assert_eq!(at(5), ["FailedAttachVolume"]);
    put_node("old", "True");
    assert_eq!(at(7), ["FailedAttachVolume"], "a ready node is never forced");
    put_node("old", "Unknown");
    let patient = AttachDetach::new(true);
    for minutes in [0, 60] {
        assert_eq!(described(patient.plan(&pass(&cache, minutes), &ObjectKey::cluster(DISK))), ["FailedAttachVolume"]);
    }
    assert_eq!(at(7), [&format!("delete {first}"), "FailedAttachVolume"], "only its own attachment");
    for name in [first, "foreign"] {
        cache.attachments.remove(&ObjectKey::cluster(name), 0);
    }
    assert_eq!(at(8), ["attach to new"]);
}

#[test]
fn two_persistent_volumes_with_one_handle_are_one_disk() {
    let cache = Arc::new(Cache::default());
    let annotations = json!({"volumes.kubernetes.io/controller-managed-attach-detach": "true"});
    let put_pod = |name: &str, node: &str| {
        let volumes = json!([{"name": "d", "persistentVolumeClaim": {"claimName": name}}]);
        let pod = json!({"metadata": {"name": name, "namespace": "a"}, "spec": {"nodeName": node, "volumes": volumes}});
        cache.pods.put(from_value(pod).unwrap());
    };
    for name in ["one", "two"] {
        cache.nodes.put(from_value(json!({"metadata": {"name": name, "annotations": annotations}})).unwrap());
        let claim = json!({"name": name, "namespace": "a", "uid": name});
        cache.claims.put(from_value(json!({"metadata": claim, "spec": {"volumeName": name}})).unwrap());
        put_volume(&cache, name, "Bound", &json!({"claimRef": claim, "csi": {"driver": "d", "volumeHandle": "h"}}));
        put_pod(name, name);
    }
    let planned = || described(AttachDetach::default().plan(&pass(&cache, 0), &ObjectKey::cluster(DISK)));
    assert_eq!(planned(), ["attach to one", "FailedAttachVolume"]);
    put_pod("two", "one");
    assert_eq!(planned(), ["attach to one"]);
}

#[test]
fn the_built_in_class_yields_to_a_default_and_to_the_flag_and_respects_the_user() {
    const DEFAULT: &str = "storageclass.kubernetes.io/is-default-class";
    let cache = Cache::default();
    let put = |name: &str, annotations: Value| {
        let metadata = json!({"name": name, "labels": {"quorate.io/built-in": "true"}, "annotations": annotations});
        cache.storage_classes.put(from_value(json!({"metadata": metadata})).unwrap());
    };
    let decided = |is_enabled| match DefaultClass::new(is_enabled).action(&cache) {
        Some(Action::Create(create)) => format!("create {}", create.body["metadata"]["annotations"][DEFAULT]),
        Some(Action::Patch(patch)) => format!("patch {}", patch.body["metadata"]["annotations"][DEFAULT]),
        Some(Action::Delete(delete)) => format!("delete {}", delete.target.name),
        other => format!("{other:?}"),
    };
    assert_eq!([decided(true), decided(false)], ["create \"true\"", "None"]);
    put("quorate-local", json!({DEFAULT: "false"}));
    assert_eq!([decided(true), decided(false)], ["None", "delete quorate-local"]);
    put("quorate-local", json!({DEFAULT: "false", "quorate.io/yielded": "true"}));
    assert_eq!(decided(true), "patch \"true\"");
    put("own", json!({DEFAULT: "true"}));
    assert_eq!(decided(true), "None");
    put("quorate-local", json!({DEFAULT: "true"}));
    assert_eq!(decided(true), "patch \"false\"");
}

#[test]
fn a_class_sets_the_time_in_the_trash() {
    for (text, seconds) in
        [("0", Some(0)), ("90m", Some(5400)), ("7d", Some(604_800)), ("-1h", None), ("7", None), ("", None)]
    {
        let class = json!({"metadata": {"annotations": {"volumes.quorate.io/trash-retention": text}}});
        assert_eq!(reclaim::trash_seconds(&from_value(class).unwrap()).ok(), seconds, "{text:?}");
    }
}

/// The bound volume `v` on node `new`.
fn put_annotated_volume(cache: &Cache, mut annotations: Value) {
    annotations["pv.kubernetes.io/provisioned-by"] = json!("quorate.io/local");
    annotations["quorate.io/node"] = json!("new");
    let volume = json!({"metadata": {"name": "v", "annotations": annotations}, "spec": {"claimRef": claim_ref()}});
    cache.volumes.put(from_value(volume).unwrap());
    put_claim(cache, "u", "v");
}

#[test]
fn a_new_owner_fills_the_volume_and_only_an_answer_for_its_generation_counts() {
    const REQUEST: &str = "request.volumes.quorate.io/v";
    let cache = Arc::new(Cache::default());
    let plan = || (placement::controller().plan)(&pass(&cache, 0), &ObjectKey::cluster("v"));
    let put_node = |name: &str, request: &str| {
        let metadata = json!({"name": name, "annotations": {"quorate.io/installation": "first", REQUEST: request}});
        cache.nodes.put(from_value(json!({"metadata": metadata, "status": {"declaredFeatures": [FEATURE]}})).unwrap());
    };
    let relocate = |generation: &str| {
        let annotations =
            json!({"quorate.io/fill": "backup", "quorate.io/generation": generation, "quorate.io/former-nodes": "old"});
        put_annotated_volume(&cache, annotations);
    };

    relocate("1");
    put_node("new", "");
    let Action::Patch(patch) = plan().actions.remove(0) else { panic!("no request") };
    let request: Request = decode(patch.body["metadata"]["annotations"][REQUEST].as_str().unwrap()).unwrap();
    let answer = |outcome| {
        put_node("new", &encode(&Request { outcome, ..request.clone() }));
        described(plan())
    };
    assert_eq!(answer(None), [""; 0]);
    assert_eq!(answer(Some(Outcome::Failed("no space".to_owned()))), ["VolumeFillFailed"]);
    assert_eq!(answer(Some(Outcome::Restored)), ["patch v", "VolumeRestored"]);

    let entry = encode(&TrashEntry::default());
    let returned = json!({"metadata": {"name": "returned", "annotations": {format!("{TRASH_PREFIX}v.0"): entry}}});
    cache.nodes.put(from_value(returned).unwrap());
    put_node("new", &encode(&Request { outcome: Some(Outcome::Failed("no backup".to_owned())), ..request.clone() }));
    let Action::Event(event) = plan().actions.remove(1) else { panic!("no event") };
    assert_eq!(event.reason, "VolumeCopyFound");
    assert!(event.text.contains("`quorate volume recover c --namespace a --from-node returned`"), "{}", event.text);

    relocate("2");
    put_node("old", "");
    for node in ["old", "new"] {
        let spec = json!({"nodeName": node, "volumes": [{"name": "d", "persistentVolumeClaim": {"claimName": "c"}}]});
        cache.pods.put(
            from_value(json!({"metadata": {"name": format!("on-{node}"), "namespace": "a"}, "spec": spec})).unwrap(),
        );
    }
    assert_eq!(described(plan()), ["delete on-old", "patch new", "patch old"]);
}

#[test]
fn the_hold_of_a_killed_move_expires() {
    let cache = Arc::new(Cache::default());
    put_annotated_volume(&cache, json!({"quorate.io/moving-until": "1970-01-01T00:01:00Z"}));

    let at = |minutes| described((placement::controller().plan)(&pass(&cache, minutes), &ObjectKey::cluster("v")));
    assert_eq!(at(0), [""; 0]);
    assert_eq!(at(1), ["patch v", "VolumeMoveAbandoned"]);
}

fn put_reporting_node(cache: &Cache, name: &str, ready: &str, mut annotations: Value) {
    annotations["quorate.io/installation"] = json!("first");
    let status =
        json!({"declaredFeatures": [CHECKS_FEATURE, FEATURE], "conditions": [{"type": "Ready", "status": ready}]});
    cache
        .nodes
        .put(from_value(json!({"metadata": {"name": name, "annotations": annotations}, "status": status})).unwrap());
}

#[test]
fn after_a_restore_a_node_waits_until_all_ready_nodes_have_reported_and_its_superseded_volumes_are_marked() {
    const CALL: &str = "volumes.quorate.io/roll-call";
    const HOLDING: &str = "holding.volumes.quorate.io/v";
    let cache = Arc::new(Cache::default());
    let roll_call = || run(&generations::roll_call_controller(), &cache, &ObjectKey::cluster("new"));
    let placement = || run(&placement::controller(), &cache, &ObjectKey::cluster("v"));
    put_annotated_volume(&cache, json!({}));
    put_reporting_node(&cache, "new", "True", json!({CALL: "b/waiting"}));

    put_reporting_node(&cache, "other", "True", json!({CALL: "a/done"}));
    assert_eq!(roll_call(), [""; 0]);
    put_reporting_node(&cache, "other", "Unknown", json!({CALL: "a/done"}));
    assert_eq!(roll_call(), ["patch new"]);

    put_reporting_node(&cache, "other", "True", json!({CALL: "b/waiting", HOLDING: "7"}));
    assert_eq!(roll_call(), [""; 0]);
    assert_eq!(placement(), ["patch v", "VolumeSuperseded"]);
    put_annotated_volume(&cache, json!({"quorate.io/newer-generation": "7"}));
    assert_eq!(roll_call(), ["patch new"]);

    cache.nodes.remove(&ObjectKey::cluster("other"), 0);
    assert_eq!(placement(), [""; 0], "the mark outlasts the node");
    put_reporting_node(&cache, "new", "True", json!({HOLDING: "8"}));
    assert_eq!(placement(), ["patch v"], "the volume had come back to its owner");
}

#[test]
fn another_node_supersedes_a_volume_only_after_a_possible_restore_and_running_pods_then_stop() {
    const CALL: &str = "volumes.quorate.io/roll-call";
    let cache = Arc::new(Cache::default());
    let with_owner = |ready: &str, call: &str| {
        put_reporting_node(&cache, "new", ready, json!({CALL: call}));
        run(&placement::controller(), &cache, &ObjectKey::cluster("v"))
    };
    put_annotated_volume(&cache, json!({generations::CREATED_IN: "a"}));
    put_reporting_node(&cache, "other", "True", json!({CALL: "b/done", "holding.volumes.quorate.io/v": "7"}));
    for phase in ["Pending", "Running"] {
        let spec = json!({"nodeName": "new", "volumes": [{"name": "d", "persistentVolumeClaim": {"claimName": "c"}}]});
        let pod = json!({"metadata": {"name": phase, "namespace": "a"}, "spec": spec, "status": {"phase": phase}});
        cache.pods.put(from_value(pod).unwrap());
    }

    assert_eq!(with_owner("True", "a/done"), [""; 0]);
    assert_eq!(with_owner("Unknown", "a/done"), ["patch v", "VolumeSuperseded"]);
    assert_eq!(with_owner("True", "b/done"), ["patch v", "VolumeSuperseded"]);

    put_annotated_volume(&cache, json!({generations::CREATED_IN: "a", "quorate.io/newer-generation": "7"}));
    assert_eq!(with_owner("True", "b/done"), ["delete Running"]);
}

#[test]
fn an_older_directory_goes_to_the_trash_unless_a_move_may_return_to_it() {
    let cache = Arc::new(Cache::default());
    put_reporting_node(&cache, "old", "True", json!({"holding.volumes.quorate.io/v": "7"}));
    let planned = |fill: &str, until: Option<&str>| {
        let mut annotations =
            json!({"quorate.io/generation": "8", "quorate.io/moved-from": "old", "quorate.io/fill": fill});
        if let Some(until) = until {
            annotations["quorate.io/moving-until"] = json!(until);
        }
        put_annotated_volume(&cache, annotations);
        run(&placement::controller(), &cache, &ObjectKey::cluster("v"))
    };

    assert_eq!(planned("backup", None), [""; 0]);
    assert_eq!(planned("done", Some("1970-01-01T00:01:00Z")), [""; 0]);
    assert_eq!(planned("done", None), ["patch old"]);
}

#[test]
fn a_bound_claim_is_unused_once_no_container_runs_in_its_terminating_pod() {
    let cache = Arc::new(Cache::default());
    let key = ObjectKey::namespaced("a", "c");
    let reason = |phase: &str, state: &str| {
        cache
            .claims
            .put(from_value(json!({"metadata": {"name": "c", "namespace": "a"}, "status": {"phase": phase}})).unwrap());
        let pod = json!({
            "metadata": {"name": "p", "namespace": "a", "deletionTimestamp": "2026-01-01T00:00:00Z"},
            "spec": {"volumes": [{"name": "v", "persistentVolumeClaim": {"claimName": "c"}}]},
            "status": {"containerStatuses": [{"name": "c", "state": {state: {}}}]},
        });
        cache.pods.put(from_value(pod).unwrap());

        match (unused::controller().plan)(&pass(&cache, 0), &key).actions.pop() {
            Some(Action::Patch(patch)) => patch.body["status"]["conditions"][0]["reason"].clone(),
            _ => Value::Null,
        }
    };
    assert_eq!(reason("Pending", "running"), Value::Null);
    assert_eq!(reason("Bound", "running"), "PodUsingPVC");
    assert_eq!(reason("Bound", "waiting"), "NoPodsUsingPVC");
}

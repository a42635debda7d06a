use quorate_reflector::Event;
use serde_json::{Value, from_value, json};

use super::*;

fn pod(name: &str, version: &str) -> Pod {
    let metadata = json!({"name": name, "namespace": "a", "uid": format!("uid-{name}"), "resourceVersion": version});
    from_value(json!({"metadata": metadata})).unwrap()
}

/// An empty `owner` or `node` stands for none.
fn replica(name: &str, owner: &str, node: &str) -> Value {
    let owners =
        json!([{"apiVersion": "apps/v1", "kind": "ReplicaSet", "name": owner, "uid": owner, "controller": true}]);
    json!({
        "metadata": {
            "name": name, "namespace": "a", "labels": {"app": "web"},
            "ownerReferences": (!owner.is_empty()).then_some(owners),
        },
        "spec": {"nodeName": node, "containers": [{"name": "c"}], "tolerations": [{"operator": "Exists"}]},
    })
}

fn names(pods: Vec<Arc<Pod>>) -> String {
    pods.iter().map(|pod| pod.name()).collect()
}

#[test]
fn a_namespace_is_one_range() {
    let cache = Cache::default();
    cache.pods.put(pod("x", "1"));
    let mut other = pod("x", "2");
    other.metadata.namespace = Some("ab".to_owned());
    cache.pods.put(other);
    assert_eq!(cache.pods.select("a", |_| true).len(), 1);
    assert_eq!(cache.pods.select("b", |_| true).len(), 0);
    assert_eq!(cache.pods.controlled_by("a", "").len(), 1);
}

#[test]
fn the_indexes_follow_adoption_binding_and_deletion() {
    let pods = Cache::default().pods;
    let put = |name, owner, node| pods.put(from_value(replica(name, owner, node)).unwrap());
    let set: ReplicaSet = from_value(json!({"metadata": {"namespace": "a", "uid": "set"}})).unwrap();
    for (name, owner, node) in [("w", "", ""), ("x", "set", "n"), ("y", "", "n"), ("z", "other", "m")] {
        put(name, owner, node);
    }
    assert_eq!(names(pods.claimable(&set, |_| true)), "wxy");
    assert_eq!(names(pods.claimable(&set, |pod| pod.name() == "y")), "xy");
    assert_eq!(["n", "m", ""].map(|node| names(pods.on_node(node))), ["xy", "z", ""]);
    put("w", "set", "m");
    pods.remove(&ObjectKey::namespaced("a", "x"), 1);
    assert_eq!(["set", ""].map(|uid| names(pods.controlled_by("a", uid))), ["w", "y"]);
    assert_eq!(["n", "m"].map(|node| names(pods.on_node(node))), ["y", "wz"]);
    pods.absorb(Event::InitDone, &mut Listed::default());
    assert_eq!(names(pods.on_node("m")) + &names(pods.claimable(&set, |_| true)), "");
}

#[test]
fn the_index_of_labels_follows_relabelling_and_deletion() {
    let pods = Cache::default().pods;
    let put = |name, labels: Value| {
        pods.put(from_value(json!({"metadata": {"name": name, "namespace": "a", "labels": labels}})).unwrap())
    };
    let of = |namespace, app| {
        names(pods.labelled(namespace, &vec![("app", app)], |labels| labels.get("app").is_some_and(|own| own == app)))
    };
    put("x", json!({"app": "web", "track": "canary"}));
    put("y", json!({"app": "web"}));
    put("z", json!({"app": "web"}));
    assert_eq!([of("a", "web"), of("a", "db"), of("b", "web")], ["xyz", "", ""]);
    put("y", json!({"app": "db"}));
    pods.remove(&ObjectKey::namespaced("a", "x"), 1);
    assert_eq!([of("a", "web"), of("a", "db")], ["z", "y"]);
}

#[test]
fn a_selector_and_labels_meet_without_a_scan_of_their_namespace() {
    let cache = Cache::default();
    let metadata = |name: &str| json!({"name": name, "namespace": "a", "labels": {"a": "common", "app": name}});
    let put_service = |name: &str, selector: Value| {
        cache.services.put(from_value(json!({"metadata": metadata(name), "spec": {"selector": selector}})).unwrap())
    };
    for name in (0..100).map(|number| format!("n{number}")) {
        cache.pods.put(from_value(json!({"metadata": metadata(&name)})).unwrap());
        put_service(&name, json!({"a": "common", "app": name}));
    }

    // Whatever is compared is accepted.
    let pods = |required| names(cache.pods.labelled("a", &required, |_| true));
    assert_eq!(pods(vec![("a", "common"), ("app", "n7")]), "n7");
    assert_eq!(pods(vec![("a", "common"), ("app", "none")]), "");
    assert_eq!(cache.pods.labelled("a", &Vec::new(), |_| true).len(), 100);

    let pod = cache.pods.find("a", "n7").unwrap();
    let services = || cache.services.selecting(&*pod, |_| true).into_iter().map(|key| key.name).collect::<Vec<_>>();
    assert_eq!(services(), ["n7"]);
    put_service("n8", json!({"app": "n7"}));
    put_service("n7", json!({"app": "n8"}));
    assert_eq!(services(), ["n8"]);
    cache.services.remove(&ObjectKey::namespaced("a", "n8"), 1);
    assert_eq!(services(), [""; 0]);
}

#[test]
fn replicas_share_what_is_equal() {
    let pods = Cache::default().pods;
    let put = |pod: Value| pods.put(from_value(pod).unwrap()).new.unwrap();
    let (first, second) = (put(replica("x", "set", "n")), put(replica("y", "set", "m")));
    assert!(std::ptr::eq(first.labels(), second.labels()) && std::ptr::eq(first.owners(), second.owners()));
    assert!(Arc::ptr_eq(&first.spec.containers, &second.spec.containers));
    assert!(Arc::ptr_eq(&first.spec.tolerations, &second.spec.tolerations));
    let mut relabelled = replica("y", "other", "m");
    relabelled["metadata"]["labels"]["app"] = json!("db");
    let relabelled = put(relabelled);
    assert!(relabelled.labels()["app"] == "db" && relabelled.is_controlled_by("other"));
    assert!(first.labels()["app"] == "web" && first.is_controlled_by("set"));
}

#[tokio::test]
async fn a_write_is_shown_once_its_revision_has_been_seen() {
    let cache = Cache::default();
    let key = ObjectKey::namespaced("a", "x");
    let write = |effect| Write { kind: Kind::Pod, key: key.clone(), uid: "uid-x".to_owned(), effect };
    assert!(!cache.shows(&write(Effect::Written(5))));
    cache.pods.put(pod("x", "5"));
    cache.shown(&write(Effect::Written(5))).await;
    assert!(!cache.shows(&write(Effect::Deleted)));
    cache.pods.remove(&key, 6);
    cache.shown(&write(Effect::Deleted)).await;
}

#[test]
fn a_list_shows_nothing_before_its_end() {
    let (cache, mut listed) = (Cache::default(), Listed::default());
    let mut absorb = |event| cache.pods.absorb(event, &mut listed);
    let ours = pod("z", "5");
    let write = Write { kind: Kind::Pod, key: ours.key(), uid: ours.uid().to_owned(), effect: Effect::Written(5) };
    absorb(Event::Init);
    absorb(Event::InitApply(pod("a", "9")));
    assert!(!cache.shows(&write) && cache.lacks(&write), "a newer one was listed, ours was not yet");
    absorb(Event::InitApply(ours));
    absorb(Event::InitDone);
    assert!(cache.shows(&write) && !cache.lacks(&write));
}

#[test]
fn what_no_watch_tells_of_is_not_waited_for() {
    let named = |namespace: &str, name: &str| ObjectKey::namespaced(namespace, name);
    assert!(is_watched(Kind::ConfigMap, &named("a", ConfigMap::ROOT_CA)) && is_watched(Kind::Pod, &named("a", "x")));
    assert!(!is_watched(Kind::ConfigMap, &named("a", "x")));
    assert!(is_watched(Kind::Lease, &named("kube-node-lease", "n")) && !is_watched(Kind::Lease, &named("a", "n")));
    assert!(!is_watched(Kind::Secret, &named("kube-system", "bootstrap-token-a")));
}

#[test]
fn the_pods_of_a_claim_follow_their_volumes() {
    let cache = Cache::default();
    let put = |name: &str, claims: &[&str]| {
        let mut pod = replica(name, "", "");
        pod["spec"]["volumes"] =
            claims.iter().map(|claim| json!({"name": "v", "persistentVolumeClaim": {"claimName": claim}})).collect();
        cache.pods.put(from_value(pod).unwrap());
    };
    let users =
        |namespace: &str, claim: &str| names(cache.pods_of_claim(&ObjectKey::namespaced(namespace, claim), |_| true));
    put("p", &["x", "x"]);
    put("q", &["x", "y"]);
    put("r", &[]);
    assert_eq!([users("a", "x"), users("a", "y"), users("b", "x")], ["pq", "q", ""]);

    // A pod of the same name, whose predecessor's deletion the watch has missed.
    put("q", &["y", "z"]);
    assert_eq!([users("a", "x"), users("a", "y"), users("a", "z")], ["p", "q", "q"]);
    cache.pods.remove(&ObjectKey::namespaced("a", "p"), 0);
    assert_eq!(users("a", "x"), "");
}

#[test]
fn a_prefix_is_one_range() {
    let cache = Cache::default();
    for name in ["db", "db-0", "db-1", "db2-0", "web"] {
        cache.pods.put(pod(name, "1"));
    }
    assert_eq!(names(cache.pods.prefixed("a", "db-")), "db-0db-1");
    assert_eq!(names(cache.pods.prefixed("", "db-")), "");
}

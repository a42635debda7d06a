//! The recount of quotas. The API in memory has no admission, so the tests debit.

use std::time::Duration;

use super::*;

const SETTLE: Duration = Duration::from_secs(30);

fn used(world: &World, name: &str) -> Value {
    world.list("resourcequotas")[0]["status"]["used"][name].clone()
}

fn pod(name: &str) -> Value {
    json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": name}, "spec": template("web:1")["spec"]})
}

impl Cluster {
    async fn with_quota(pods: &[&str]) -> Self {
        let cluster = Self::configured(|settings| settings.selection = Selection::parse("resourcequota").unwrap());
        for name in pods {
            cluster.create("", "pods", pod(name));
        }
        let spec = json!({"hard": {"pods": "9", "services": "9"}});
        cluster.create("", "resourcequotas", json!({"metadata": {"name": "q"}, "spec": spec}));
        cluster.env.clock.sleep(SETTLE).await;
        cluster
    }

    fn debit_and_create(&self, name: &str, used: &str) {
        self.patch("", "resourcequotas", "q", "status", &json!({"status": {"used": {"pods": used}}}));
        self.create("", "pods", pod(name));
    }

    fn remove(&self, plural: &str, name: &str) {
        self.fake.act(|world| world.delete(&Address::new("", plural, "a", name), &json!({})).unwrap());
    }

    async fn used_later(&self, name: &str) -> Value {
        self.env.clock.sleep(SETTLE).await;
        used(&self.fake.world(), name)
    }
}

#[tokio::test(start_paused = true)]
async fn pods_come_and_go_without_a_list() {
    let cluster = Cluster::with_quota(&["p1", "p2"]).await;
    assert_eq!(used(&cluster.fake.world(), "pods"), "2");
    let lists = cluster.fake.lists();

    cluster.debit_and_create("p3", "3");
    assert_eq!(cluster.used_later("pods").await, "3");
    cluster.remove("pods", "p1");
    assert_eq!(cluster.used_later("pods").await, "2");

    assert_eq!(cluster.fake.lists(), lists);
    cluster.stop().await;
}

#[tokio::test(start_paused = true)]
async fn a_pod_that_the_watch_has_not_shown_keeps_its_debit() {
    let cluster = Cluster::with_quota(&["p1"]).await;
    cluster.fake.hold("pods");
    cluster.debit_and_create("p2", "2");
    let debited = cluster.fake.world().revision;

    assert_eq!(cluster.used_later("pods").await, "2");
    let world = cluster.fake.snapshot();
    assert!(!world.log.iter().any(|record| record.revision > debited && record.address.plural == "resourcequotas"));

    let lists = cluster.fake.lists();
    cluster.used_later("pods").await;
    assert_eq!(cluster.fake.lists(), lists, "one list has answered it");
    cluster.stop().await;
}

#[tokio::test(start_paused = true)]
async fn a_debit_that_arrives_after_its_pod_has_gone_is_given_back() {
    let cluster = Cluster::with_quota(&["p1"]).await;
    cluster.fake.hold("resourcequotas");
    cluster.debit_and_create("p2", "2");
    cluster.remove("pods", "p2");
    assert_eq!(cluster.used_later("pods").await, "2");

    cluster.fake.release("resourcequotas");
    assert_eq!(cluster.used_later("pods").await, "1");
    cluster.stop().await;
}

#[tokio::test(start_paused = true)]
async fn a_change_of_another_kind_lists_only_that() {
    let cluster = Cluster::with_quota(&["p1"]).await;
    let lists = cluster.fake.lists();

    cluster.create("", "services", json!({"metadata": {"name": "s"}, "spec": {}}));
    assert_eq!(cluster.used_later("services").await, "1");
    assert_eq!(used(&cluster.fake.world(), "pods"), "1");
    assert_eq!(cluster.fake.lists(), lists + 3, "the Services, between two readings of the quotas");
    cluster.stop().await;
}

#[tokio::test(start_paused = true)]
async fn a_pod_that_is_overdue_with_its_deletion_is_given_back() {
    for is_resized in [false, true] {
        let cluster = Cluster::with_quota(&["p1", "p2", "p3"]).await;
        if is_resized {
            cluster.patch("", "pods", "p2", "", &json!({"spec": {"containers": [{"name": "c", "image": "web:2"}]}}));
        }
        let due = cluster.env.clock.wall();
        let metadata =
            json!({"deletionTimestamp": due, "deletionGracePeriodSeconds": 40, "finalizers": ["example.com/a"]});
        cluster.patch("", "pods", "p1", "", &json!({"metadata": metadata}));
        // The quota's last write is then newer than any of a pod.
        cluster.remove("pods", "p3");

        assert_eq!(cluster.used_later("pods").await, "2");
        assert_eq!(cluster.used_later("pods").await, "1");
        cluster.stop().await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_write_that_was_admitted_before_a_new_limit_is_counted() {
    let cluster = Cluster::with_quota(&[]).await;
    cluster.patch("", "resourcequotas", "q", "", &json!({"spec": {"hard": {"configmaps": "9"}}}));
    cluster.env.clock.sleep(Duration::from_millis(500)).await;
    assert_eq!(used(&cluster.fake.world(), "configmaps"), "0");

    cluster.create("", "configmaps", json!({"metadata": {"name": "late"}}));
    assert_eq!(cluster.used_later("configmaps").await, "1");
    cluster.stop().await;
}

#[tokio::test(start_paused = true)]
async fn an_extended_resource_is_given_back_from_the_cache_unless_claims_draw_on_it() {
    const GPUS: &str = "requests.example.com/gpu";
    let cluster = Cluster::with_quota(&[]).await;
    let resources = json!({"requests": {"example.com/gpu": "1"}});
    for name in ["p1", "p2"] {
        let spec = json!({"containers": [{"name": "c", "resources": resources}]});
        cluster.create("", "pods", json!({"metadata": {"name": name}, "spec": spec}));
    }
    cluster.patch("", "resourcequotas", "q", "", &json!({"spec": {"hard": {GPUS: "9"}}}));
    assert_eq!(cluster.used_later(GPUS).await, "2");

    let lists = cluster.fake.lists();
    cluster.remove("pods", "p1");
    assert_eq!(cluster.used_later(GPUS).await, "1");
    assert_eq!(cluster.fake.lists(), lists + 1, "only the DeviceClasses");

    let class = json!({"metadata": {"name": "gpu"}, "spec": {"extendedResourceName": "example.com/gpu"}});
    cluster.fake.act(|world| world.create(Address::new("resource.k8s.io", "deviceclasses", "", ""), class).unwrap());
    let devices = json!({"requests": [{"exactly": {"deviceClassName": "gpu", "count": 3}}]});
    cluster.create(
        "resource.k8s.io",
        "resourceclaims",
        json!({"metadata": {"name": "c"}, "spec": {"devices": devices}}),
    );
    cluster.patch("", "resourcequotas", "q", "status", &json!({"status": {"used": {GPUS: "4"}}}));
    cluster.remove("pods", "p2");
    assert_eq!(cluster.used_later(GPUS).await, "3");
    cluster.stop().await;
}

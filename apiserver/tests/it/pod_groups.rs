//! PodGroup and Workload, and the admission plugin SchedulerName.

use quorate_api::time::Time;
use quorate_apiserver_admission::Plugins;
use serde_json::{Value, json};

use crate::binding_guards::{PODS, at_level, pod};
use crate::world::{World, configured};

const GROUPS: &str = "/apis/scheduling.k8s.io/v1beta1/namespaces/a/podgroups";
const WORKLOADS: &str = "/apis/scheduling.k8s.io/v1beta1/namespaces/a/workloads";

#[tokio::test(start_paused = true)]
async fn groups_are_validated_and_outlive_their_active_pods() {
    let world = at_level(World::with_authority().await).await;
    let group = |policy: Value| json!({"metadata": {"name": "g"}, "spec": {"schedulingPolicy": policy}});
    for (policy, why) in [
        (json!({"gang": {"minCount": 501}}), "must be less than or equal to 500"),
        (json!({"gang": {"minCount": -1}}), "must be greater than or equal to 1"),
        (json!({}), "must specify one of: `basic`, `gang`"),
        (json!({"basic": {}, "gang": {"minCount": 1}}), "must specify exactly one of"),
    ] {
        let message = world.post(GROUPS, &group(policy)).await.expect(422).message();
        assert!(message.contains(why), "{message}");
    }
    let created = world.post(GROUPS, &group(json!({"gang": {"minCount": 2}}))).await.expect(201);
    let spec = json!({"schedulingPolicy": {"gang": {"minCount": 2}}, "disruptionMode": {"single": {}}, "priority": 0});
    assert_eq!(created.field("/spec"), spec);
    let path = format!("{GROUPS}/g");
    world.merge(&path, &group(json!({"gang": {"minCount": 3}}))).await.expect(200);
    world.merge(&path, &group(json!({"gang": null, "basic": {}}))).await.expect(422);

    let templates = |name: &str| json!({"podGroupTemplates": [{"name": name, "schedulingPolicy": {"basic": {}}}]});
    world.post(WORKLOADS, &json!({"metadata": {"name": "w"}, "spec": templates("a")})).await.expect(201);
    world.merge(&format!("{WORKLOADS}/w"), &json!({"spec": templates("b")})).await.expect(422);

    pod(&world, "p", "x", json!({"schedulingGroup": {"podGroupName": "g"}})).await.expect(201);
    world.delete(&path, &Value::Null).await;
    world.server.env().clock.sleep(std::time::Duration::from_secs(10)).await;
    assert_eq!(world.get(&path).await.field("/metadata/finalizers"), json!(["scheduling.k8s.io/podgroup-protection"]));
    world.delete(&format!("{PODS}/p"), &Value::Null).await.expect(200);
    world.await_field(&path, "/code", |code| code == 404).await;
}

#[tokio::test(start_paused = true)]
async fn a_jobs_scheduling_and_a_groups_roles_and_topology_are_validated() {
    const JOBS: &str = "/apis/batch/v1/namespaces/a/jobs";
    let world = at_level(World::with_authority().await).await;
    let gang = |count: Value| json!({"schedulingPolicy": {"gang": {"minCount": count}}});
    let topology = |key: &str| json!({"schedulingConstraints": {"topology": [{"key": key}]}});
    let job = |parallelism: usize, scheduling: Value| {
        let template = json!({"spec": {"restartPolicy": "Never", "containers": [{"name": "c", "image": "i"}]}});
        json!({"metadata": {"name": "j"}, "spec": {"parallelism": parallelism, "scheduling": scheduling, "template": template}})
    };
    for (job, why) in [
        (job(2, gang(3.into())), "must not be greater than parallelism (2)"),
        (job(501, gang(Value::Null)), "minCount: Required value: when parallelism is above 500"),
        (job(2, json!({"schedulingPolicy": {}})), "must specify one of"),
        (job(2, topology("a b")), "topology[0].key: Invalid value"),
    ] {
        let message = world.post(JOBS, &job).await.expect(422).message();
        assert!(message.contains(why), "{message}");
    }
    world.post(JOBS, &job(2, gang(2.into()))).await.expect(201);
    world.merge(&format!("{JOBS}/j"), &json!({"spec": {"scheduling": gang(1.into())}})).await.expect(200);
    world.merge(&format!("{JOBS}/j"), &json!({"spec": {"scheduling": topology("rack")}})).await.expect(422);

    for (roles, code) in [("driver", 422), ("a=1,a=1", 422), ("a=-1", 422), ("a=2,b=2", 422), ("a=1, b=2", 201)] {
        let metadata = json!({"name": "g", "annotations": {"scheduling.quorate.io/role-min-counts": roles}});
        world.post(GROUPS, &json!({"metadata": metadata, "spec": gang(3.into())})).await.expect(code);
    }
}

#[tokio::test(start_paused = true)]
async fn a_pod_needs_a_live_scheduler() {
    let plugins = Plugins::choose(&["SchedulerName".to_owned()], &[]).unwrap();
    let world = at_level(World::bootstrapped(configured(|config| config.plugins = plugins)).await).await;
    let clock = &world.server.env().clock;
    let renewed = Time::from_timestamp(clock.wall()).to_string().replace('Z', ".000000Z");
    let lease = json!({
        "metadata": {"name": "my-scheduler", "labels": {"scheduling.quorate.io/scheduler": "true"}},
        "spec": {"holderIdentity": "one", "leaseDurationSeconds": 15, "renewTime": renewed},
    });
    world.post("/apis/coordination.k8s.io/v1/namespaces/kube-system/leases", &lease).await.expect(201);
    let typo = pod(&world, "typo", "x", json!({"schedulerName": "my-schedular"})).await.expect(403).message();
    assert!(typo.contains("no scheduler named \"my-schedular\" is live (live schedulers: my-scheduler)"), "{typo}");

    let annotated = |field: &str| {
        let metadata = json!({"name": "old", "annotations": {"scheduler.alpha.kubernetes.io/name": "my-scheduler"}});
        json!({"metadata": metadata, "spec": {"schedulerName": field, "containers": [{"name": "c", "image": "i"}]}})
    };
    assert!(world.post(PODS, &annotated("other")).await.expect(403).message().contains("make them agree"));
    assert_eq!(world.post(PODS, &annotated("")).await.expect(201).field("/spec/schedulerName"), "my-scheduler");

    let default = json!({"metadata": {"annotations": {"scheduling.quorate.io/default-scheduler": "my-scheduler"}}});
    world.merge("/api/v1/namespaces/a", &default).await.expect(200);
    assert_eq!(pod(&world, "plain", "x", json!({})).await.expect(201).field("/spec/schedulerName"), "my-scheduler");
    clock.sleep(std::time::Duration::from_secs(16)).await;
    assert!(pod(&world, "late", "x", json!({})).await.expect(403).message().contains("(live schedulers: none)"));
}

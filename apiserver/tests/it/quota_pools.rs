//! What a QuotaPool's status allows pods that no scheduler binds.

use quorate_api::codec::{FieldValidation, yaml};
use serde_json::{Value, json};

use crate::binding_guards::{PODS, at_level};
use crate::world::{Answer, World};

const DEFINITIONS: &str = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions";
pub(crate) const POOLS: &str = "/apis/scheduling.quorate.io/v1alpha1/quotapools";
const BEYOND_SHARE: &str = "pods is forbidden: exceeded QuotaPool p: namespace \"a\" would exceed its share of cpu";

/// Established by hand, so that no leader's work is needed.
pub(crate) async fn install(world: &World) {
    let source = include_bytes!("../../../scheduler/crds/quotapools.yaml");
    let definition = yaml::decode(source, None, FieldValidation::Strict).unwrap().value;
    let names = world.post(DEFINITIONS, &definition).await.expect(201).field("/spec/names");

    let status = json!({"acceptedNames": names, "conditions": [{"type": "Established", "status": "True"}]});
    let path = format!("{DEFINITIONS}/quotapools.scheduling.quorate.io/status");
    world.merge(&path, &json!({"status": status})).await.expect(200);
    world.await_field(POOLS, "/kind", |kind| kind == "QuotaPoolList").await;
}

pub(crate) fn pool(name: &str, capacity: u32) -> Value {
    let spec = json!({"capacity": {"cpu": capacity}, "tenants": [{"namespace": "a"}, {"namespace": "b"}]});
    json!({"apiVersion": "scheduling.quorate.io/v1alpha1", "kind": "QuotaPool", "metadata": {"name": name}, "spec": spec})
}

/// A pool of 4 CPUs, of which the namespace `b` claims one.
async fn pooled() -> World {
    let world = at_level(World::new().await).await;
    let node = json!({"metadata": {"name": "n"}, "status": {"allocatable": {"cpu": "64", "pods": "100"}}});
    world.post("/api/v1/nodes", &node).await.expect(201);
    install(&world).await;
    world.post(POOLS, &pool("p", 4)).await.expect(201);

    let tenant = |name: &str, cpu: &str| json!({"namespace": name, "share": {"cpu": cpu}, "limit": {"cpu": cpu}});
    let status = json!({"capacity": {"cpu": "4"}, "tenants": [tenant("a", "0"), tenant("b", "1")]});
    world.merge(&format!("{POOLS}/p/status"), &json!({"status": status})).await.expect(200);
    world
}

fn containers(cpu: u32) -> Value {
    json!([{"name": "c", "image": "i", "resources": {"requests": {"cpu": cpu.to_string()}}}])
}

async fn create_on_node(world: &World, name: &str, cpu: u32) -> Answer {
    let pod = json!({"metadata": {"name": name}, "spec": {"nodeName": "n", "containers": containers(cpu)}});
    world.post(PODS, &pod).await
}

async fn resize(world: &World, cpu: u32) -> Answer {
    let patch = json!({"spec": {"containers": containers(cpu)}});
    world.patch(&format!("{PODS}/web/resize"), "application/strategic-merge-patch+json", &patch).await
}

#[tokio::test(start_paused = true)]
async fn pods_with_a_node_name_take_only_what_no_other_tenant_claims() {
    let world = pooled().await;

    let creates = ["a", "b", "c", "d", "e"].map(|name| create_on_node(&world, name, 1));
    let answers = futures::future::join_all(creates).await;

    let refusals = answers.iter().filter(|answer| answer.code != 201).map(|answer| (answer.code, answer.message()));
    assert_eq!(refusals.collect::<Vec<_>>(), vec![(403, BEYOND_SHARE.to_owned()); 2]);
}

#[tokio::test(start_paused = true)]
async fn a_resize_is_held_to_the_pool_and_a_report_of_the_node_is_not() {
    let world = pooled().await;
    let report = async |status: Value| world.merge(&format!("{PODS}/web/status"), &json!({"status": status})).await;
    let running = |cpu: &str| {
        let resources = json!({"requests": {"cpu": cpu}});
        json!([{"name": "c", "image": "i", "state": {"running": {}}, "resources": resources}])
    };
    create_on_node(&world, "web", 1).await.expect(201);
    report(json!({"containerStatuses": running("1")})).await.expect(200);

    resize(&world, 3).await.expect(200);
    assert_eq!(resize(&world, 4).await.expect(403).message(), BEYOND_SHARE);

    let infeasible = json!({"type": "PodResizePending", "status": "True", "reason": "Infeasible"});
    report(json!({"conditions": [infeasible]})).await.expect(200);
    assert_eq!(resize(&world, 4).await.expect(403).message(), BEYOND_SHARE);

    report(json!({"containerStatuses": running("9")})).await.expect(200);
    resize(&world, 2).await.expect(200);
}

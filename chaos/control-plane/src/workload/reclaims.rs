//! Two tenants of a QuotaPool: one borrows all of it, and the other comes back for its guarantee, with a pod or a gang.

use quorate_apiserver_pki::identity::{Identity, MASTERS};
use quorate_env::{Env, Random};
use quorate_scheduler::tenancy::{Feature, install};
use serde_json::{Value, json};

use super::Users;
use super::manifests::{batch_template, evictable, namespace, object, pod, selector, template};
use crate::balancer::Balancer;
use crate::world::USERS;

pub(crate) const BORROWER: &str = "borrower";
pub(crate) const OWNER: &str = "owner";
/// The pool has a CPU for each.
const REPLICAS: u32 = 4;

pub(super) async fn install_pools(users: &Users<'_>, random: Random) -> anyhow::Result<()> {
    let Users { context, cluster, .. } = users;
    let identity = Identity::new("admin", &[MASTERS]).authenticated();
    let transport = Balancer::start(USERS, &cluster.members, 0, context).transport(identity);
    let client = context.tap(cluster.name, "installer").client(transport);
    install(client, Feature::QuotaPools, Env { clock: context.clock.clone(), random }).await?;
    Ok(())
}

pub(super) fn initial_objects() -> Vec<Value> {
    let tenants = json!([{"namespace": BORROWER}, {"namespace": OWNER, "guarantee": {"cpu": REPLICAS}}]);
    let pool = json!({"capacity": {"cpu": REPLICAS}, "tenants": tenants});
    let mut template = evictable(template(BORROWER));
    template["spec"]["containers"][0]["resources"] = json!({"requests": {"cpu": "1"}});
    let replicas = json!({"replicas": REPLICAS, "selector": selector(BORROWER), "template": template});
    vec![
        namespace(BORROWER),
        namespace(OWNER),
        object("scheduling.quorate.io/v1alpha1", "QuotaPool", "", "shared", pool),
        object("apps/v1", "ReplicaSet", BORROWER, BORROWER, replicas),
    ]
}

pub(super) async fn act(users: &Users<'_>, round: u32) -> anyhow::Result<()> {
    let name = format!("claimant-{round}");
    if round != 1 {
        return users.create(pod(OWNER, &name, batch_template(OWNER, 2, 3))).await.map(drop);
    }
    let gang = json!({"schedulingPolicy": {"gang": {"minCount": 2}}});
    users.create(object("scheduling.k8s.io/v1beta1", "PodGroup", OWNER, &name, gang)).await?;
    for number in 0..2 {
        let mut member = pod(OWNER, &format!("{name}-{number}"), batch_template(OWNER, 1, 3));
        member["spec"]["schedulingGroup"] = json!({"podGroupName": name});
        users.create(member).await?;
    }
    Ok(())
}

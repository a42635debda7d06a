//! Templates that hold data: a claim, a StatefulSet that deletes its claims with itself, and a Database whose operator
//! in each member creates a claim that the Database owns.

use std::time::Duration;

use http::Method;
use quorate_env::Random;
use serde_json::{Value, json};

use super::manifests::{collection, object, selector, template};
use super::{SHOP, Users, path};
use crate::history::{CLAIMS, DATABASES, Deletion, STATEFUL_SETS, State};
use crate::object::{is_deleting, key, name, uid};
use crate::plan::pick;
use crate::user::User;
use crate::world::{Cluster, Context};

const DATABASE_VERSION: &str = "example.com/v1";
const OPERATOR_PERIOD: Duration = Duration::from_secs(1);

fn definition() -> Value {
    let schema = json!({"openAPIV3Schema": {"type": "object", "x-kubernetes-preserve-unknown-fields": true}});
    let spec = json!({
        "group": "example.com", "scope": "Namespaced", "names": {"kind": "Database", "plural": "databases"},
        "versions": [{"name": "v1", "served": true, "storage": true, "schema": schema}],
    });
    object("apiextensions.k8s.io/v1", "CustomResourceDefinition", "", "databases.example.com", spec)
}

fn database(name: &str) -> Value {
    object(DATABASE_VERSION, "Database", SHOP, name, json!({"storage": "1Gi"}))
}

fn claim(name: &str) -> Value {
    let spec = json!({"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}});
    object("v1", "PersistentVolumeClaim", SHOP, name, spec)
}

/// With two replicas, a division that changes would scale one copy down, which deletes a claim too.
pub(super) fn ledger() -> Value {
    let mut template = template("ledger");
    template["spec"]["containers"][0]["volumeMounts"] = json!([{"name": "data", "mountPath": "/data"}]);
    let spec = json!({
        "replicas": 2, "podManagementPolicy": "Parallel", "selector": selector("ledger"), "template": template,
        "volumeClaimTemplates": [{"metadata": {"name": "data"}, "spec": claim("data")["spec"]}],
        "persistentVolumeClaimRetentionPolicy": {"whenDeleted": "Delete", "whenScaled": "Delete"},
    });
    object("apps/v1", "StatefulSet", SHOP, "ledger", spec)
}

pub(super) fn initial_objects() -> Vec<Value> {
    vec![definition(), claim("uploads"), ledger(), database("orders")]
}

/// Each round adds a template, which an earlier backup lacks, and most delete something.
pub(super) async fn act(users: &Users<'_>, round: u32, random: &Random) -> anyhow::Result<()> {
    let new = if random.below(2) == 0 { database(&format!("stock-{round}")) } else { claim(&format!("logs-{round}")) };
    users.create(new).await?;
    let (cluster, resource) = match random.below(6) {
        0 => (pick(random, users.managed), CLAIMS),
        1 => (users.cluster, CLAIMS),
        2 => (users.cluster, STATEFUL_SETS),
        3 | 4 => (users.cluster, DATABASES),
        _ => return Ok(()),
    };
    // A claim that a pod mounts would stay, terminating, for as long as the pod does.
    let is_unmounted = |object: &&Value| !name(object).starts_with("data-");
    let objects: Vec<Value> =
        users.context.recorder.cluster(cluster.name).state.all(resource).filter(is_unmounted).cloned().collect();
    if !objects.is_empty() {
        let policy = pick(random, &["Background", "Background", "Foreground", "Orphan"]);
        delete(users.context, cluster, pick(random, &objects), policy).await;
    }
    Ok(())
}

pub(super) async fn delete(context: &Context, cluster: &Cluster, object: &Value, policy: &str) {
    let deletion = Deletion { uid: uid(object).to_owned(), sent: context.recorder.now(), cascades: policy != "Orphan" };
    context.recorder.history().deletions.push(deletion);
    let options = json!({
        "apiVersion": "v1", "kind": "DeleteOptions", "preconditions": {"uid": uid(object)}, "propagationPolicy": policy,
    });
    cluster.admin.send(Method::DELETE, &path(object), &options).await;
}

/// It reads the cluster's log in place of a watch of its own, and writes through the API.
pub(super) fn start_operator(cluster: &Cluster, context: &Context) {
    let (user, name, own) = (User::new(&cluster.members, context), cluster.name, context.clone());
    context.scope.spawn_until_cancelled("operator", async move {
        loop {
            own.clock.sleep(OPERATOR_PERIOD).await;
            let missing = missing_claims(&own.recorder.cluster(name).state);
            for claim in missing {
                user.send(Method::POST, &collection(&claim), &claim).await;
            }
        }
    });
}

fn missing_claims(state: &State) -> Vec<Value> {
    let wanted = state.all(DATABASES).filter(|database| !is_deleting(database)).map(|database| {
        let mut claim = claim(&format!("{}-data", name(database)));
        claim["metadata"]["ownerReferences"] = json!([{
            "apiVersion": DATABASE_VERSION, "kind": "Database", "name": name(database), "uid": uid(database),
            "controller": true, "blockOwnerDeletion": true,
        }]);
        claim
    });
    wanted.filter(|claim| state.get(CLAIMS, &key(claim)).is_none()).collect()
}

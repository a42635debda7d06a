//! An application with data that runs in a member before that member joins. Users adopt it, scale it under one quota
//! and one autoscaler, back it up, and finally move it away without its data, and back.

use std::time::Duration;

use http::Method;
use quorate_env::Random;
use quorate_federation::cluster::API_VERSION as FEDERATION;
use quorate_federation::propagate::MANAGED_LABEL;
use serde_json::{Value, json};

use super::manifests::{SITE_LABEL, batch_template, collection, deployment, namespace, object, selector, template};
use super::{SETTLED_POLL, Users, path};
use crate::history::{self, CLAIMS, DEPLOYMENTS, PODS, STATEFUL_SETS, State};
use crate::object::key;
use crate::plan::{pick, up_to};
use crate::user::User;
use crate::world::{Cluster, Context, MEMBER_CLUSTERS};

/// The name of the namespace and of its Placement.
pub(crate) const EXISTING: &str = "existing";
/// The key of the StatefulSet.
pub(crate) const DATABASE: &str = "existing/db";
const UPLOADS: &str = "uploads";
/// How long a user waits for the effect of one step before taking the next.
const STEP_LIMIT: Duration = Duration::from_secs(30);
/// How long the Placement selects only the other cluster before it allows the move.
const PINNED_MAX: Duration = Duration::from_secs(24);
const PAUSE_MAX: Duration = Duration::from_secs(8);

fn mounting_uploads(mut pod: Value) -> Value {
    pod["spec"]["volumes"] = json!([{"name": "data", "persistentVolumeClaim": {"claimName": UPLOADS}}]);
    pod["spec"]["containers"][0]["volumeMounts"] = json!([{"name": "data", "mountPath": "/data"}]);
    pod
}

/// The `app` label of each pod is the name of its workload.
fn application() -> [Value; 5] {
    let storage = json!({"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}});
    let mut database = json!({
        "replicas": 1, "selector": selector("db"), "template": template("db"),
        "volumeClaimTemplates": [{"metadata": {"name": "data"}, "spec": storage}],
    });
    database["template"]["spec"]["containers"][0]["volumeMounts"] = json!([{"name": "data", "mountPath": "/data"}]);

    let mut files = deployment(EXISTING, "files", 1);
    files["spec"]["template"] = mounting_uploads(template("files"));

    [
        namespace(EXISTING),
        object("v1", "PersistentVolumeClaim", EXISTING, UPLOADS, storage),
        object("apps/v1", "StatefulSet", EXISTING, "db", database),
        files,
        deployment(EXISTING, "api", 1),
    ]
}

fn backup() -> Value {
    let spec = json!({"backoffLimit": 20, "template": mounting_uploads(batch_template("backup", 1, 1))});
    object("batch/v1", "Job", EXISTING, "backup", spec)
}

/// No cluster has metrics, so it scales to its minimum.
fn autoscaler() -> Value {
    let target = json!({"apiVersion": "apps/v1", "kind": "Deployment", "name": "api"});
    let spec = json!({"scaleTargetRef": target, "minReplicas": 3, "maxReplicas": 4});
    object("autoscaling/v2", "HorizontalPodAutoscaler", EXISTING, "api", spec)
}

/// Just enough for the application and its backup.
fn quota() -> Value {
    object("v1", "ResourceQuota", EXISTING, "pods", json!({"hard": {"pods": "6"}}))
}

/// By its weights alone, a single replica would go to `away`.
fn placement(away: &str) -> Value {
    let spec = json!({
        "strategy": "Divide", "divide": {"clusters": [{"name": away, "weight": 2}, {"name": "*", "weight": 1}]},
        "adopt": true, "autoscaling": "Hub", "quota": "Hub", "ownedFields": "Written", "dependents": "Follow",
        "lostWithoutNodes": true, "failover": {"after": "2s"}, "reuseClaims": false,
    });
    object(FEDERATION, "Placement", EXISTING, EXISTING, spec)
}

/// Whether the hub manages the member's workloads with data.
pub(crate) fn is_adopted(member: &State) -> bool {
    let workloads = [member.get(STATEFUL_SETS, DATABASE), member.get(DEPLOYMENTS, "existing/files")];
    workloads.into_iter().flatten().all(is_managed)
}

fn is_managed(object: &Value) -> bool {
    object["metadata"]["labels"][MANAGED_LABEL].is_string()
}

/// The hub hands an adopted workload back instead of deleting it. The member's administrator then does.
fn start_deleting_handed_back(member: &Cluster, context: &Context) {
    let admin = User::new(&member.members, context);
    let site = member.name;
    let own = context.clone();
    context.scope.spawn_until_cancelled("handed back", async move {
        loop {
            own.clock.sleep(SETTLED_POLL).await;
            let workloads = handed_back(&own.recorder.cluster(site));
            for (workload, revision) in workloads {
                let preconditions = json!({"resourceVersion": revision.to_string()});
                let options = json!({"apiVersion": "v1", "kind": "DeleteOptions", "preconditions": preconditions});
                admin.send(Method::DELETE, &workload, &options).await;
            }
        }
    });
}

/// The path and the revision of each workload that was managed, and no longer is.
fn handed_back(member: &history::Cluster) -> Vec<(String, u64)> {
    let workloads = member.state.all(STATEFUL_SETS).chain(member.state.all(DEPLOYMENTS));
    let found = workloads.filter(|workload| !is_managed(workload)).filter_map(|workload| {
        let key = key(workload);
        let mut changes =
            member.log.iter().rev().filter(|change| change.key == key && change.resource.starts_with("apps/"));
        let revision = changes.next()?.revision;
        changes.any(|change| change.new.as_deref().is_some_and(is_managed)).then(|| (path(workload), revision))
    });
    found.collect()
}

pub(super) async fn deploy_in_a_member(users: &Users<'_>, random: &Random) -> anyhow::Result<()> {
    let member = pick(random, users.managed);
    for object in application() {
        member.admin.create(&collection(&object), &object).await?;
    }
    start_deleting_handed_back(member, users.context);
    users.await_convergence().await;
    Ok(())
}

/// The cluster in which the application began, and the other.
pub(crate) fn sites(context: &Context) -> [&'static str; 2] {
    let mut sites = MEMBER_CLUSTERS;
    sites
        .sort_by_key(|site| context.recorder.cluster(site).changes_of(CLAIMS).next().map_or(Duration::MAX, |it| it.at));
    sites
}

pub(super) async fn act(users: &Users<'_>, round: u32, random: &Random) -> anyhow::Result<()> {
    let [home, away] = sites(users.context);
    let mut objects = match round {
        0 => Vec::from(application()),
        1 => vec![quota(), autoscaler(), backup()],
        _ => return move_and_return(users, home, away, random).await,
    };
    if round == 0 {
        let position = *pick(random, &[1, objects.len()]);
        objects.insert(position, placement(away));
    }
    for object in objects {
        users.create(object).await?;
    }
    Ok(())
}

async fn move_and_return(users: &Users<'_>, home: &'static str, away: &str, random: &Random) -> anyhow::Result<()> {
    let clock = &users.context.clock;
    let only = |site: &str| json!({"selector": {"matchLabels": {SITE_LABEL: site}}});

    await_member(users, home, is_adopted).await;
    set(users, "clusters", only(away)).await?;
    clock.sleep(up_to(random, PINNED_MAX)).await;
    set(users, "moveClaims", json!(true)).await?;
    await_member(users, home, |state| state.get(PODS, &format!("{DATABASE}-0")).is_none()).await;

    clock.sleep(up_to(random, PAUSE_MAX)).await;
    set(users, "clusters", only(home)).await?;
    clock.sleep(PAUSE_MAX).await;
    set(users, "reuseClaims", json!(random.below(2) == 0)).await
}

async fn await_member(users: &Users<'_>, site: &'static str, is_done: fn(&State) -> bool) {
    let clock = &users.context.clock;
    let deadline = clock.now() + STEP_LIMIT;
    while !is_done(&users.context.recorder.cluster(site).state) && clock.now() < deadline {
        clock.sleep(SETTLED_POLL).await;
    }
}

async fn set(users: &Users<'_>, field: &str, value: Value) -> anyhow::Result<()> {
    users.admin.update(&path(&placement("")), &|stored| stored["spec"][field] = value.clone()).await.map(drop)
}

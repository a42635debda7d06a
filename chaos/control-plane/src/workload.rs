//! What users deploy before the faults, and what they do while the faults last.

mod administrator;
pub(crate) mod adoption;
mod claims;
mod devices;
mod manifests;
pub(crate) mod moves;
pub(crate) mod reclaims;
mod registers;
pub(crate) mod stages;
pub(crate) mod tenants;
mod undo;

use std::time::Duration;

use futures::future::{join_all, try_join_all};
use http::Method;
use quorate_apiserver_pki::identity::Identity;
use quorate_env::{Env, Random};
use quorate_federation::cluster::NAMESPACE as FEDERATION_NAMESPACE;
use serde_json::{Value, json};

use crate::balancer::Balancer;
use crate::history::{CONFIG_MAPS, PODS};
use crate::leader::SCHEDULER_USER;
use crate::object::{is_available, is_deleting, name, text};
use crate::plan::{ACTIVE, Plan, Workload, pick, up_to};
use crate::user::User;
use crate::world::{Cluster, Context, MEMBER_CLUSTERS, USERS, World};
use manifests::{GANG_SIZE, collection};

const NAMESPACE: &str = "apps";
const SECOND_SCHEDULER: &str = "second";
pub(crate) const LIMITED: &str = "limited";
/// The namespaces of the two Placements of [`Workload::Federation`].
pub(crate) const AT_MOST_ONE: &str = "single";
const DIVIDED: &str = "divided";
/// The namespace of the Placement that users edit, and its name.
pub(crate) const SHOP: &str = "shop";
/// Each workload acts this often while the faults begin, at random times.
const ROUNDS: u32 = 3;
const SETTLED_POLL: Duration = Duration::from_millis(500);
/// One more than there are nodes, each of which has room for one.
const LARGE_PODS: u32 = 5;

pub(crate) struct Users<'a> {
    context: &'a Context,
    cluster: &'a Cluster,
    managed: &'a [Cluster],
    admin: &'a User,
    /// One for each member.
    pinned: Vec<User>,
}

impl<'a> Users<'a> {
    pub(crate) fn new(world: &'a World) -> Self {
        let (context, cluster) = (&world.context, &world.clusters[0]);
        let pinned = cluster.members.chunks(1).map(|member| User::new(member, context)).collect();
        Self { context, cluster, managed: world.managed(), admin: &cluster.admin, pinned }
    }

    async fn create(&self, object: Value) -> anyhow::Result<Value> {
        self.admin.create(&collection(&object), &object).await
    }

    /// Resolves when all that is deployed runs.
    pub(crate) async fn set_up(&self, plan: &Plan) -> anyhow::Result<()> {
        self.create(manifests::namespace(NAMESPACE)).await?;
        if plan.workloads.contains(&Workload::Adoption) {
            adoption::deploy_in_a_member(self, &plan.random("home")).await?;
        }
        if plan.is_federated() {
            self.create(manifests::namespace(FEDERATION_NAMESPACE)).await?;
            for site in MEMBER_CLUSTERS {
                join(self.admin, site, site).await?;
            }
        }
        if plan.workloads.contains(&Workload::Reclaims) {
            reclaims::install_pools(self, plan.random("installer")).await?;
        }
        for workload in &plan.workloads {
            for object in initial_objects(*workload, &plan.random(&format!("initial {workload:?}"))) {
                self.create(object).await?;
            }
        }
        if plan.workloads.contains(&Workload::Claims) {
            self.managed.iter().for_each(|cluster| claims::start_operator(cluster, self.context));
        }
        if plan.workloads.contains(&Workload::Packing) || plan.workloads.contains(&Workload::Devices) {
            self.start_second_scheduler(plan.random("second scheduler"))?;
        }
        self.await_convergence().await;
        // It would not count as converged before its first slot.
        if plan.workloads.contains(&Workload::CronJob) {
            self.create(manifests::cron_job()).await?;
        }
        Ok(())
    }

    async fn await_convergence(&self) {
        while !crate::check::has_converged(&self.context.recorder.history()) {
            self.context.clock.sleep(SETTLED_POLL).await;
        }
    }

    /// It races the leader's for the same nodes, and only the API server keeps the two from over-committing one.
    fn start_second_scheduler(&self, random: Random) -> anyhow::Result<()> {
        let Self { context, cluster, .. } = self;
        let identity = Identity::new(SCHEDULER_USER, &[]).authenticated();
        let transport = Balancer::start(USERS, &cluster.members, 1, context).transport(identity);
        let client = context.tap(cluster.name, "second scheduler").client(transport);
        let metrics = quorate_scheduler::Metrics::register(&prometheus::Registry::new())?;
        let mut settings = quorate_scheduler::Settings::new(client, metrics);
        SECOND_SCHEDULER.clone_into(&mut settings.scheduler_name);
        let env = Env { clock: context.clock.clone(), random };
        context.scope.spawn("scheduler", quorate_scheduler::run(settings, None, env, context.scope.child("scheduler")));
        Ok(())
    }

    pub(crate) async fn run(&self, plan: &Plan) {
        let act = |workload: Workload| async move {
            let random = plan.random(&format!("{workload:?}"));
            if workload == Workload::Registers {
                return registers::run(self, &random).await;
            }
            let (clock, began) = (&self.context.clock, self.context.clock.now());
            for round in 0..ROUNDS {
                clock.sleep_until(began + ACTIVE / ROUNDS * round + up_to(&random, ACTIVE / ROUNDS)).await;
                if let Err(error) = self.act(workload, round, &random).await {
                    self.context.recorder.failure(format!("{workload:?}: {error:#}"));
                }
            }
        };
        join_all(plan.workloads.iter().copied().map(act).map(Box::pin)).await;
    }

    /// After the faults: corrects what cannot converge as it is.
    pub(crate) async fn clean_up(&self, plan: &Plan) {
        if plan.workloads.contains(&Workload::Administrator)
            && let Err(error) = administrator::end_pauses(self).await
        {
            self.context.recorder.failure(format!("a pause is not ended: {error:#}"));
        }
        if plan.workloads.contains(&Workload::Moves)
            && let Err(error) = moves::correct_placement(self).await
        {
            self.context.recorder.failure(format!("the Placement is not corrected: {error:#}"));
        }
        if plan.workloads.contains(&Workload::Stages)
            && let Err(error) = stages::release_again(self).await
        {
            self.context.recorder.failure(format!("the last version is not released: {error:#}"));
        }
        if plan.workloads.contains(&Workload::Tenants)
            && let Err(error) = tenants::fit_the_quota(self).await
        {
            self.context.recorder.failure(format!("the tenant is not scaled down: {error:#}"));
        }
    }

    /// Only creations and edits of a Placement are tried again. Any other request may or may not take effect, and the checks hold either way.
    async fn act(&self, workload: Workload, round: u32, random: &Random) -> anyhow::Result<()> {
        let update = json!({"spec": {"template": {"metadata": {"annotations": {"round": round.to_string()}}}}});
        match workload {
            Workload::Rollout => self.patch(&manifests::web(), &update).await,
            Workload::StatefulSet if round == 1 => self.patch(&manifests::stateful_set(), &update).await,
            Workload::StatefulSet => self.delete_one(PODS, "db", random).await,
            Workload::DaemonSet if round == 1 => self.patch(&manifests::daemon_set(), &update).await,
            Workload::Evictions => self.evict().await,
            Workload::Packing if round < 2 => {
                let pods = (0..LARGE_PODS).map(|number| self.create(manifests::large_pod(round, number)));
                try_join_all(pods).await?;
            }
            Workload::Gang if round < 2 => {
                self.create(manifests::pod_group(round)).await?;
                for number in 0..GANG_SIZE {
                    self.create(manifests::gang_pod(round, number)).await?;
                    self.context.clock.sleep(up_to(random, Duration::from_secs(1))).await;
                }
            }
            Workload::Job if round < 2 => drop(self.create(manifests::job(round)).await?),
            Workload::Quota => self.contend_for_quota(round, random).await,
            Workload::Owners => self.replace_owner(round, random).await?,
            Workload::Federation if round == 1 => self.patch(&manifests::singleton(), &update).await,
            Workload::Federation => {
                self.patch(&manifests::divided(), &json!({"spec": {"replicas": 1 + random.below(4)}})).await;
            }
            Workload::Moves => moves::act(self, round, random).await?,
            Workload::Stages => stages::act(self, round).await?,
            Workload::Tenants => Box::pin(tenants::act(self, round, random)).await?,
            Workload::Reclaims => reclaims::act(self, round).await?,
            Workload::Devices => devices::act(self, round).await?,
            Workload::Claims => claims::act(self, round, random).await?,
            Workload::Adoption => Box::pin(adoption::act(self, round, random)).await?,
            Workload::Undo => Box::pin(undo::act(self, round, random)).await?,
            Workload::Administrator => Box::pin(administrator::act(self, round, random)).await?,
            _ => {}
        }
        Ok(())
    }

    async fn patch(&self, object: &Value, patch: &Value) {
        self.admin.send(Method::PATCH, &path(object), patch).await;
    }

    /// The objects with this `app` label that are not being deleted.
    fn labelled(&self, resource: &str, app: &str) -> Vec<Value> {
        let cluster = self.context.recorder.cluster(self.cluster.name);
        let is_it = |object: &&Value| text(&object["metadata"]["labels"]["app"]) == app && !is_deleting(object);
        cluster.state.all(resource).filter(is_it).cloned().collect()
    }

    async fn delete_one(&self, resource: &str, app: &str, random: &Random) {
        let objects = self.labelled(resource, app);
        if !objects.is_empty() {
            let object = pick(random, &objects);
            let options = json!({
                "apiVersion": "v1", "kind": "DeleteOptions", "preconditions": {"uid": object["metadata"]["uid"]},
                "propagationPolicy": pick(random, &["Background", "Foreground"]),
            });
            self.admin.send(Method::DELETE, &path(object), &options).await;
        }
    }

    /// Through each member another pod, all at once.
    async fn evict(&self) {
        let pods = self.labelled(PODS, "guarded");
        let evictions = pods.iter().filter(|pod| is_available(pod)).zip(&self.pinned).map(|(pod, user)| async move {
            let eviction = json!({"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": name(pod)}});
            user.send(Method::POST, &format!("{}/eviction", path(pod)), &eviction).await
        });
        join_all(evictions).await;
    }

    async fn contend_for_quota(&self, round: u32, random: &Random) {
        let creations = self.pinned.iter().enumerate().map(|(number, user)| async move {
            let pod = manifests::limited_pod(round, number);
            user.send(Method::POST, &collection(&pod), &pod).await
        });
        join_all(creations).await;
        self.delete_one(PODS, LIMITED, random).await;
    }

    /// The last dependent comes late, as from a slow controller: its owner's name belongs to another object by then.
    async fn replace_owner(&self, round: u32, random: &Random) -> anyhow::Result<()> {
        let owner = self.create(manifests::config_map("owner", None)).await?;
        self.create(manifests::config_map(&format!("dependent-{round}"), Some(&owner))).await?;
        self.delete_one(CONFIG_MAPS, "owner", random).await;
        let successor = self.create(manifests::config_map("owner", None)).await?;
        self.create(manifests::config_map(&format!("heir-{round}"), Some(&successor))).await?;
        self.create(manifests::config_map(&format!("late-{round}"), Some(&owner))).await.map(drop)
    }
}

/// Joins the simulated cluster `site` to the hub as `name`.
pub(crate) async fn join(hub: &User, name: &str, site: &str) -> anyhow::Result<()> {
    for object in manifests::member_cluster(name, site) {
        hub.create(&collection(&object), &object).await?;
    }
    Ok(())
}

fn path(object: &Value) -> String {
    format!("{}/{}", collection(object), name(object))
}

fn initial_objects(workload: Workload, random: &Random) -> Vec<Value> {
    match workload {
        Workload::Registers => registers::NAMES.iter().map(|name| manifests::config_map(name, None)).collect(),
        Workload::Rollout => vec![manifests::web(), manifests::service("web")],
        Workload::StatefulSet => vec![manifests::stateful_set(), manifests::service("db")],
        Workload::DaemonSet => vec![manifests::daemon_set()],
        Workload::Evictions => vec![manifests::guarded(), manifests::budget()],
        Workload::Quota => vec![manifests::namespace(LIMITED), manifests::quota()],
        Workload::Federation => {
            let mut objects = Vec::from([AT_MOST_ONE, DIVIDED].map(manifests::namespace));
            objects.extend(manifests::placements());
            objects.extend([manifests::singleton(), manifests::divided()]);
            objects
        }
        Workload::Moves => moves::initial_objects(random),
        Workload::Stages => stages::initial_objects(),
        Workload::Tenants => tenants::initial_objects(),
        Workload::Reclaims => reclaims::initial_objects(),
        Workload::Undo => undo::initial_objects(),
        Workload::Devices => devices::initial_objects(),
        Workload::Claims => claims::initial_objects(),
        Workload::Packing
        | Workload::Gang
        | Workload::Job
        | Workload::CronJob
        | Workload::Owners
        | Workload::Adoption
        | Workload::Administrator => Vec::new(),
    }
}

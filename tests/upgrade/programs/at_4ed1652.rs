//! A whole cluster in one process, and a controller of its own, from the crates of 4ed1652.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use k8s_openapi::api::apps::v1::Deployment;
use k8s_openapi::api::core::v1::{ConfigMap, Event, Namespace};
use kube::api::{Api, ListParams, PostParams};
use quorate_api::name::ObjectKey;
use quorate_apiserver::{Identity, Server};
use quorate_controllers::action::{Action, Plan, Target};
use quorate_controllers::cache::{Cache, Change};
use quorate_controllers::execute::Executor;
use quorate_controllers::notes::Notes;
use quorate_controllers::observe::Listener;
use quorate_controllers::resource::Kind;
use quorate_controllers::runner::{Controller, Pass, Pure, Station};
use quorate_env::{Env, Scope};
use quorate_node::config::{ClusterNetwork, ServerConfig};
use quorate_raft_store::Store;
use serde_json::json;

pub(crate) const DEADLINE: Duration = Duration::from_secs(120);
pub(crate) const POLL: Duration = Duration::from_millis(50);

/// An API server on a store in memory.
pub(crate) struct Member {
    pub(crate) client: kube::Client,
    pub(crate) env: Env,
    pub(crate) scope: Scope,
}

impl Member {
    pub(crate) async fn start() -> Result<Self> {
        let (env, scope) = (Env::real(), Scope::root("program"));
        let store = Store::open(quorate_raft_store::Config::in_memory("m1"), env.clone(), scope.child("store")).await?;
        let server = Server::open(quorate_apiserver::Config::default(), store, env.clone(), scope.child("api"))?;
        quorate_apiserver::bootstrap::start(&server, &scope);
        let admin = Identity::new("admin", &["system:masters"]).authenticated();
        let member = Self { client: kube::Client::new(server.in_process(admin, None), "default"), env, scope };
        member.until("readiness", async || Ok(server.ready())).await?;
        Ok(member)
    }

    pub(crate) async fn until(&self, what: &str, holds: impl AsyncFn() -> Result<bool>) -> Result<()> {
        let poll = async {
            while !holds().await? {
                self.env.clock.sleep(POLL).await;
            }
            Ok(())
        };
        self.env.clock.timeout(DEADLINE, poll).await.with_context(|| format!("waiting for {what}"))?
    }

    pub(crate) fn controllers(&self) -> Result<quorate_controllers::Config> {
        let client = self.client.clone();
        Ok(quorate_controllers::Config {
            client: client.clone(),
            client_for: Arc::new(move |_account| client.clone()),
            sign_token: Arc::new(|_wanted| Ok("token".to_owned())),
            metrics: quorate_controllers::Metrics::register(&prometheus::Registry::new())?,
            cluster_ca_pem: "the CA".to_owned(),
            node_grace: quorate_controllers::DEFAULT_NODE_GRACE,
        })
    }

    pub(crate) fn scheduler(&self) -> Result<quorate_scheduler::Config> {
        let metrics = quorate_scheduler::metrics::Metrics::register(&prometheus::Registry::new())?;
        let scheduler_name = "default-scheduler".to_owned();
        Ok(quorate_scheduler::Config { client: self.client.clone(), scheduler_name, metrics })
    }

    /// Controllers, scheduler and node all have a part in this.
    pub(crate) async fn deploy(&self) -> Result<()> {
        let labels = json!({"app": "web"});
        let pod = json!({"automountServiceAccountToken": false, "containers": [{"name": "web", "image": "nginx:1"}]});
        let template = json!({"metadata": {"labels": labels}, "spec": pod});
        let spec = json!({"replicas": 2, "selector": {"matchLabels": labels}, "template": template});
        let deployments: Api<Deployment> = Api::default_namespaced(self.client.clone());
        let web = serde_json::from_value(json!({"metadata": {"name": "web"}, "spec": spec}))?;
        deployments.create(&PostParams::default(), &web).await?;
        let is_ready = async || Ok(deployments.get("web").await?.status.and_then(|s| s.ready_replicas) == Some(2));
        let outcome = self.until("two ready pods", is_ready).await;
        let events = Api::<Event>::all(self.client.clone()).list(&ListParams::default()).await?;
        let messages: Vec<String> = events.into_iter().filter_map(|event| event.message).collect();
        outcome.with_context(|| messages.join("\n"))
    }

    /// Runs one controller on a cache of its own.
    fn run(&self, controller: Box<dyn Controller>) -> Result<Arc<Cache>> {
        let Self { client, env, scope } = self;
        let notes = Notes::start(client.clone(), controller.component(), env, scope);
        let executor = Executor::new(client.clone(), client.clone(), notes, env.clone());
        let station = Arc::new(Station::new(controller, executor, self.controllers()?.metrics, env.clone()));
        let cache = Arc::new(Cache::default());
        let listener: Listener = {
            let (station, cache) = (Arc::clone(&station), Arc::clone(&cache));
            Arc::new(move |change| station.hear(&cache, change))
        };
        quorate_controllers::observe::start(client, &cache, &listener, env, scope);
        scope.spawn("station", station.work(Arc::clone(&cache), scope.clone()));
        Ok(cache)
    }
}

pub(crate) fn node(root: &Path) -> Result<quorate_node::Config> {
    Ok(quorate_node::Config {
        name: "n1".into(),
        addresses: vec!["127.0.0.1".parse()?],
        zone: None,
        labels: [].into(),
        root_dir: root.to_owned(),
        runtime: quorate_node::RuntimeChoice::Simulated,
        image_archives: Vec::new(),
        network: ClusterNetwork {
            pod_cidr: Some("10.244.0.0/24".parse()?),
            service_cidr: "10.96.0.0/16".parse()?,
            dns: "10.96.0.10".parse()?,
            domain: "cluster.local".into(),
        },
        server: ServerConfig { listen: None, or_any_port: false, tls: None },
        cgroup_root: "/quorate-released".into(),
        binary: "/bin/true".into(),
        max_pods: 110,
        run_proxy: false,
        run_dns: false,
        shutdown_grace: Duration::ZERO,
        eviction_hard: "memory.available<10Mi".parse().ok().context("thresholds")?,
    })
}

#[tokio::test(flavor = "multi_thread")]
async fn the_entry_points_run_a_deployment() -> Result<()> {
    let (member, root) = (Member::start().await?, tempfile::tempdir()?);
    let Member { client, env, scope } = &member;
    scope.spawn("controllers", quorate_controllers::run(member.controllers()?, env.clone(), scope.clone()));
    scope.spawn("scheduler", quorate_scheduler::run(member.scheduler()?, env.clone(), scope.clone()));
    tokio::select! {
        ended = quorate_node::run(node(root.path())?, env.clone(), scope.clone(), client.clone()) => {
            anyhow::bail!("the node exited: {ended:?}")
        }
        deployed = member.deploy() => deployed?,
    }
    scope.cancel();
    Ok(())
}

fn label_namespace(pass: &Pass, key: &ObjectKey) -> Plan {
    let labels = pass.cache.namespaces.get(key).and_then(|namespace| namespace.metadata.labels.clone());
    if labels.is_none_or(|labels| labels.contains_key("seen")) {
        return Plan::nothing();
    }
    let target = Target::cluster(Kind::Namespace.resource(), &key.name);
    Plan::of(vec![Action::merge(target, json!({"metadata": {"labels": {"seen": "yes"}}}))])
}

#[tokio::test(flavor = "multi_thread")]
async fn a_controller_of_its_own_reads_the_cache_and_writes() -> Result<()> {
    let member = Member::start().await?;
    let wakes = |_cache: &Cache, change: &Change| match change {
        Change::Namespace(delta) => vec![delta.key.clone()],
        _ => Vec::new(),
    };
    let cache =
        member.run(Box::new(Pure { name: "own", account: "own", component: "own", wakes, plan: label_namespace }))?;
    let namespaces: Api<Namespace> = Api::all(member.client.clone());
    let is_seen = async || Ok(namespaces.get("default").await?.metadata.labels.is_some_and(|l| l.contains_key("seen")));
    member.until("the label", is_seen).await?;
    ensure!(cache.namespaces.get(&ObjectKey::cluster("default")).is_some());
    member.scope.cancel();
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_built_in_controller_runs_by_itself() -> Result<()> {
    let member = Member::start().await?;
    let all = quorate_controllers::controller::all(&member.controllers()?, &member.env);
    member.run(all.into_iter().find(|one| one.name() == "root_ca_cert_publisher").context("no such controller")?)?;
    let maps: Api<ConfigMap> = Api::default_namespaced(member.client.clone());
    member.until("the CA", async || Ok(maps.get_opt("kube-root-ca.crt").await?.is_some())).await?;
    assert_eq!(maps.get("kube-root-ca.crt").await?.data, Some([("ca.crt".to_owned(), "the CA".to_owned())].into()));
    member.scope.cancel();
    Ok(())
}

#[test]
fn the_other_crates_answer() -> Result<()> {
    assert_eq!(quorate_api::quantity::Quantity::parse("1.5")?.milli_value(), 1500);
    let program = quorate_cel::Environment::new().compile("1 < 2").ok().context("the expression")?;
    assert_eq!(program.result(), &quorate_cel::Type::Bool);
    assert_eq!(quorate_validation::printed(&json!("text")), "text");
    assert_eq!(quorate_lab::process::run_words(&["echo", "text"])?, "text\n");
    Ok(())
}

#[test]
fn the_test_harness_finds_a_lost_write() {
    use quorate_tests::history::{History, Outcome, Write};
    let outcome = Outcome::Acknowledged { uid: "u".into(), revision: 1, at: Duration::ZERO };
    let mut history = History { writes: vec![Write { name: "a".into(), outcome }], ..History::default() };
    assert_eq!(history.violations(), ["acknowledged write of a is lost"]);
    history.stored.insert("a".into(), vec!["u".into()]);
    assert_eq!(history.violations(), Vec::<String>::new());
}

//! The clusters of a run, with their members and nodes.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::time::Duration;

use futures::future::try_join_all;
use jiff::Timestamp;
use quorate_apiserver_pki::identity::{Identity, MASTERS};
use quorate_env::{Clock, Scope};
use quorate_federation::hub::Connect;
use tokio::sync::watch;

use crate::balancer::Balancer;
use crate::history::{HUB, History};
use crate::leader::FEDERATION_USER;
use crate::member::Member;
use crate::network::Network;
use crate::node::Node;
use crate::plan::Plan;
use crate::recorder::Recorder;
use crate::tap::{Lag, Tap};
use crate::user::User;

/// The wall clock when a run begins: 20 s before a full minute, so that the first cron slot falls among the faults.
const BEGINNING: i64 = 1_800_000_040;
const READY_POLL: Duration = Duration::from_millis(200);
/// The host of the users, and of a second scheduler.
pub(crate) const USERS: &str = "users";
pub(crate) const MEMBER_CLUSTERS: [&str; 2] = ["east", "west"];

/// What all parts of a run share.
#[derive(Clone)]
pub(crate) struct Context {
    /// Never jumps.
    pub(crate) clock: Clock,
    pub(crate) network: Arc<Network>,
    pub(crate) recorder: Recorder,
    /// Owns the tasks that belong to no process under test.
    pub(crate) scope: Scope,
}

pub(crate) struct Cluster {
    pub(crate) name: &'static str,
    pub(crate) members: Vec<Arc<Member>>,
    pub(crate) nodes: Vec<Arc<Node>>,
    pub(crate) lag: Arc<Lag>,
    /// Moves to whichever member is healthy.
    pub(crate) admin: User,
}

pub(crate) struct World {
    pub(crate) context: Context,
    /// The first is the one that users talk to.
    pub(crate) clusters: Vec<Cluster>,
}

impl Cluster {
    fn new(
        name: &'static str,
        (members, nodes): (u8, u8),
        plan: &Plan,
        context: &Context,
        managed: &[Cluster],
    ) -> anyhow::Result<Self> {
        let random = plan.random(&format!("lag {name}"));
        let lag = Lag { most: plan.watch_delay, random, stalled: watch::Sender::default(), held: AtomicU64::new(0) };
        let lag = Arc::new(lag);
        let hosts: Vec<String> = (0..members).map(|number| format!("{name}-{number}")).collect();
        let member = |host: &String| {
            let connect = (name == HUB).then(|| connect(host, managed, context));
            Arc::new(Member::new((name, &hosts), host, context, plan.random(host), Arc::clone(&lag), connect))
        };
        let members: Vec<_> = hosts.iter().map(member).collect();
        let node = |number| Node::new(name, number, &members, context, plan.random(&format!("{name} node {number}")));
        let nodes = (0..nodes).map(node).collect::<anyhow::Result<_>>()?;
        Ok(Self { name, admin: User::new(&members, context), members, nodes, lag })
    }

    /// The member that reports itself as the leader of the newest term.
    pub(crate) fn leader(&self) -> Option<&Arc<Member>> {
        self.members.iter().filter(|member| member.leads().is_some()).max_by_key(|member| member.leads())
    }

    pub(crate) fn hosts(&self) -> Vec<String> {
        let members = self.members.iter().map(|member| member.host.clone());
        members.chain(self.nodes.iter().map(|node| node.host.clone())).collect()
    }
}

/// A member cluster's name stands in for its kubeconfig.
fn connect(host: &str, clusters: &[Cluster], context: &Context) -> Connect {
    let client = |cluster: &Cluster| {
        let identity = Identity::new(FEDERATION_USER, &[MASTERS]).authenticated();
        let transport = Balancer::start(host, &cluster.members, 0, context).transport(identity);
        (cluster.name, context.tap(cluster.name, host).client(transport))
    };
    let clients: BTreeMap<&str, kube::Client> = clusters.iter().map(client).collect();
    Arc::new(move |name| clients.get(name).cloned().ok_or_else(|| format!("no simulated cluster {name:?}")))
}

impl Context {
    /// For a client that lives as long as the run.
    pub(crate) fn tap(&self, cluster: &'static str, client: &str) -> Tap {
        Tap { context: self.clone(), cluster, client: client.to_owned(), exited: self.scope.token(), lag: None }
    }
}

impl World {
    /// One cluster of three members and four nodes, or a hub of three members and two clusters of one member and two nodes.
    pub(crate) fn new(plan: &Plan) -> anyhow::Result<Self> {
        let clock = Clock::simulated(Timestamp::from_second(BEGINNING)?);
        let network = Arc::new(Network::new(clock.clone(), plan.random("network")));
        let context = Context { recorder: Recorder::new(&clock), clock, network, scope: Scope::root("world") };
        let mut clusters = Vec::new();
        if plan.is_federated() {
            for name in MEMBER_CLUSTERS {
                clusters.push(Cluster::new(name, (1, 2), plan, &context, &[])?);
            }
            clusters.insert(0, Cluster::new(HUB, (3, 0), plan, &context, &clusters)?);
        } else {
            clusters.push(Cluster::new("main", (3, 4), plan, &context, &[])?);
        }
        Ok(Self { context, clusters })
    }

    /// The clusters that the hub manages, if there is one.
    pub(crate) fn managed(&self) -> &[Cluster] {
        &self.clusters[1..]
    }

    fn members(&self) -> impl Iterator<Item = &Arc<Member>> {
        self.clusters.iter().flat_map(|cluster| &cluster.members)
    }

    pub(crate) fn nodes(&self) -> impl Iterator<Item = &Arc<Node>> {
        self.clusters.iter().flat_map(|cluster| &cluster.nodes)
    }

    pub(crate) fn hosts(&self) -> Vec<String> {
        self.clusters.iter().flat_map(Cluster::hosts).chain([USERS.to_owned()]).collect()
    }

    pub(crate) fn unready_members(&self) -> Vec<&str> {
        self.members().filter(|member| !member.is_ready()).map(|member| member.host.as_str()).collect()
    }

    pub(crate) async fn start(&self) -> anyhow::Result<()> {
        try_join_all(self.members().map(|member| member.start())).await?;
        while !self.unready_members().is_empty() {
            self.context.clock.sleep(READY_POLL).await;
        }
        for node in self.nodes() {
            node.start_agent().await;
        }
        Ok(())
    }

    /// Takes the history. The processes end with the runtime.
    pub(crate) fn finish(&self) -> History {
        self.members().for_each(|member| member.report_failure());
        let recorder = &self.context.recorder;
        if let panics @ 1.. = quorate_env::scope::panics() {
            recorder.failure(format!("{panics} tasks have panicked"));
        }
        if let restarts @ 1.. = quorate_env::scope::restarts() {
            recorder.failure(format!("{restarts} components have failed and were restarted"));
        }
        History { ended: recorder.now(), ..std::mem::take(&mut *recorder.history()) }
    }
}

//! Injects the planned faults, undoes each, and records what shows that it took effect.

mod hub;
mod partial;
mod stall;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use quorate_env::Random;
use quorate_raft_store::{PartialFault, Revision, SimulatedDisk};

use crate::history::{DEPLOYMENTS, Fault, JOBS, LEASES, NODES, PODS, REPLICA_SETS};
use crate::member::{Member, USUAL_SYNC};
use crate::network::{Effect, Way};
use crate::node::Node;
use crate::plan::{FaultKind, Plan, Planned, pick};
use crate::workload::AT_MOST_ONE;
use crate::workload::adoption::DATABASE;
use crate::world::{Cluster, World};

const SLOW_SYNC: Duration = Duration::from_millis(600);
const CLOCK_JUMPS_MILLIS: [i64; 4] = [-70_000, -5_000, 5_000, 70_000];
const HOUR_MILLIS: i64 = 3_600_000;
const CLOCK_STEPS_MILLIS: [i64; 4] = [-400 * 24 * HOUR_MILLIS, -HOUR_MILLIS, HOUR_MILLIS, 400 * 24 * HOUR_MILLIS];
const STALLED_RESOURCES: [&str; 7] = [PODS, PODS, PODS, REPLICA_SETS, DEPLOYMENTS, JOBS, NODES];
/// For a compaction or a transfer of leadership.
const REQUEST_LIMIT: Duration = Duration::from_secs(3);

type Evidence = Option<String>;

/// One fault and its targets, which are chosen when it begins.
struct Nemesis<'a> {
    world: &'a World,
    planned: &'a Planned,
    random: Random,
    cluster: &'a Cluster,
    member: &'a Arc<Member>,
    node: &'a Arc<Node>,
}

/// Resolves when all faults are over.
pub(crate) async fn run(plan: &Plan, world: &World) {
    let recorder = &world.context.recorder;
    let faults = plan.faults.iter().map(|planned| async move {
        world.context.clock.sleep(planned.at).await;
        let from = recorder.now();
        let evidence = Nemesis::aim(plan, world, planned).inject().await;
        let fault = Fault { number: planned.number, kind: planned.kind, from, until: recorder.now(), evidence };
        recorder.history().faults.push(fault);
    });
    join_all(faults.map(Box::pin)).await;
    if let Err(error) = hub::undo_drains(world).await {
        recorder.failure(format!("a drain is not undone: {error:#}"));
    }
}

impl<'a> Nemesis<'a> {
    /// Two of three faults of a member hit the leader.
    fn aim(plan: &Plan, world: &'a World, planned: &'a Planned) -> Self {
        let random = plan.random(&format!("fault {}", planned.number));
        let cluster = if planned.kind.is_partial() || random.below(2) == 0 {
            &world.clusters[0]
        } else {
            pick(&random, &world.clusters)
        };
        let any = pick(&random, &cluster.members);
        let member = cluster.leader().filter(|_| random.below(3) > 0).unwrap_or(any);
        let node = *pick(&random, &world.nodes().collect::<Vec<_>>());
        Self { world, planned, random, cluster, member, node }
    }

    async fn inject(&self) -> Evidence {
        let (member, node) = (std::slice::from_ref(self.member), std::slice::from_ref(self.node));
        match self.planned.kind {
            FaultKind::KillMember | FaultKind::StopMember => self.kill().await,
            FaultKind::PowerCutMember => self.cut_power(member, &[]).await,
            FaultKind::PowerCutZone => self.cut_power(member, &self.nodes_of_zone()).await,
            FaultKind::PowerCutMembers => self.cut_power(&self.cluster.members, &[]).await,
            FaultKind::PowerCutNode => self.cut_power(&[], node).await,
            FaultKind::PauseMember => self.pause().await,
            FaultKind::IsolateMember => self.isolate(hosts(member, &[])).await,
            FaultKind::IsolateNode => self.isolate(hosts(&[], node)).await,
            FaultKind::Partition => self.isolate(hosts(member, &self.nodes_of_zone())).await,
            FaultKind::IsolateCluster => self.isolate(self.cluster_running(AT_MOST_ONE).hosts()).await,
            FaultKind::OneWayCut => {
                let (one, all) = (hosts(member, &[]), self.world.hosts());
                let ways = if self.random.below(2) == 0 { ways(&one, &all) } else { ways(&all, &one) };
                Some(format!("{} of {}", self.disturb(Effect::Cut, ways).await?, self.member.host))
            }
            FaultKind::Delay => self.disturb(Effect::Delay, ways(&self.world.hosts(), &self.world.hosts())).await,
            FaultKind::Loss => self.disturb(Effect::Loss, ways(&self.world.hosts(), &self.world.hosts())).await,
            FaultKind::SlowDisk => {
                let random = &self.member.random;
                self.disk(|disk, on| disk.set_slow(if on { SLOW_SYNC } else { USUAL_SYNC }, random.clone())).await
            }
            FaultKind::FullDisk => self.disk(SimulatedDisk::set_full).await,
            FaultKind::ClockJump => self.jump(&CLOCK_JUMPS_MILLIS).await,
            FaultKind::ClockStep => self.jump(&CLOCK_STEPS_MILLIS).await,
            FaultKind::LeaderTransfer => self.transfer_leadership().await,
            FaultKind::Compaction => self.compact().await,
            FaultKind::StalledWatch => {
                let resource = *pick(&self.random, &STALLED_RESOURCES);
                self.stall_watch(self.cluster, resource).await
            }
            FaultKind::StallLeaseWatch => self.stall_watch(self.cluster_of_node(), LEASES).await,
            FaultKind::StallMembers | FaultKind::StallDisks => self.stall_members().await,
            FaultKind::Drain | FaultKind::DrainOntoUnready => self.report(self.drain().await),
            FaultKind::RestoreHub | FaultKind::RestoreHubUnconfirmed => self.report(self.restore_hub().await),
            FaultKind::RenameCluster => self.report(self.rename().await),
            FaultKind::LoseNodes => self.cut_power(&[], &self.cluster_running(DATABASE).nodes).await,
            FaultKind::RestartAgent | FaultKind::PauseAgent => self.stop_agent().await,
            FaultKind::DropInbound => self.impair(PartialFault::Inbound).await,
            FaultKind::DropOutbound => self.impair(PartialFault::Outbound).await,
            FaultKind::DropLarge => self.impair(PartialFault::LargeMessages).await,
            FaultKind::BlockRuntime => self.impair(PartialFault::BlockedRuntime).await,
            FaultKind::HangApply => self.impair(PartialFault::HungApply).await,
            FaultKind::LateAnswers => self.hold_answers().await,
            FaultKind::CrashContainer => self.node.crash_container(&self.random),
        }
    }

    /// An administrator's step that is refused fails the run.
    fn report(&self, injected: anyhow::Result<Evidence>) -> Evidence {
        injected.unwrap_or_else(|error| {
            self.world.context.recorder.failure(format!("{:?}: {error:#}", self.planned.kind));
            None
        })
    }

    async fn wait(&self) {
        self.world.context.clock.sleep(self.planned.lasts).await;
    }

    fn head(&self) -> u64 {
        self.world.context.recorder.cluster(self.cluster.name).head
    }

    fn nodes_of_zone(&self) -> Vec<Arc<Node>> {
        let is_in_zone = |node: &&Arc<Node>| Arc::ptr_eq(&self.cluster.members[node.zone], self.member);
        self.cluster.nodes.iter().filter(is_in_zone).cloned().collect()
    }

    fn cluster_of_node(&self) -> &Cluster {
        let has_node = |cluster: &&Cluster| cluster.nodes.iter().any(|node| Arc::ptr_eq(node, self.node));
        self.world.clusters.iter().find(has_node).unwrap_or(self.cluster)
    }

    /// A member cluster that runs a pod of the namespace, or else any.
    fn cluster_running(&self, namespace: &str) -> &Cluster {
        let history = self.world.context.recorder.history();
        let running = history.containers.values().filter(|container| container.is_running);
        let holder = running.filter(|container| container.pod.starts_with(namespace)).map(|it| it.cluster).next_back();
        let managed = self.world.managed();
        managed.iter().find(|cluster| Some(cluster.name) == holder).unwrap_or_else(|| pick(&self.random, managed))
    }

    async fn restart(&self, member: &Member) {
        if let Err(error) = member.start().await {
            self.world.context.recorder.failure(format!("{} does not start again: {error:#}", member.host));
        }
    }

    async fn kill(&self) -> Evidence {
        let _turn = self.member.turn.try_lock().ok()?;
        let role = self.member.role();
        if self.planned.kind == FaultKind::StopMember {
            self.member.stop().await;
        } else {
            self.member.kill(false).await;
        }
        self.wait().await;
        self.restart(self.member).await;
        role
    }

    /// Spares the machines that another fault holds.
    async fn cut_power(&self, members: &[Arc<Member>], nodes: &[Arc<Node>]) -> Evidence {
        let (members, _turns): (Vec<_>, Vec<_>) =
            members.iter().filter_map(|member| Some((Arc::clone(member), member.turn.try_lock().ok()?))).unzip();
        let (nodes, _turns): (Vec<_>, Vec<_>) =
            nodes.iter().filter_map(|node| Some((Arc::clone(node), node.turn.try_lock().ok()?))).unzip();
        let lost: Vec<String> =
            members.iter().filter_map(|member| member.role()).chain(nodes.iter().map(|node| load(node))).collect();
        tokio::join!(
            self.isolate(hosts(&members, &nodes)),
            join_all(members.iter().map(|member| member.kill(true))),
            join_all(nodes.iter().map(|node| node.cut_power())),
        );
        tokio::join!(
            join_all(members.iter().map(|member| self.restart(member))),
            join_all(nodes.iter().map(|node| node.start_agent())),
        );
        (!lost.is_empty()).then(|| lost.join(", "))
    }

    async fn pause(&self) -> Evidence {
        let _turn = self.member.turn.try_lock().ok()?;
        let role = self.member.role();
        self.member.pause(self.planned.lasts).await;
        role
    }

    async fn stop_agent(&self) -> Evidence {
        let _turn = self.node.turn.try_lock().ok()?;
        let load = load(self.node);
        if self.planned.kind == FaultKind::PauseAgent {
            self.node.pause_agent(self.planned.lasts).await;
        } else {
            self.node.kill_agent().await;
            self.wait().await;
            self.node.start_agent().await;
        }
        Some(load)
    }

    async fn isolate(&self, inside: Vec<String>) -> Evidence {
        let outside: Vec<String> = self.world.hosts().into_iter().filter(|host| !inside.contains(host)).collect();
        let both = &ways(&inside, &outside) | &ways(&outside, &inside);
        Some(format!("{} of {}", self.disturb(Effect::Cut, both).await?, inside.join(", ")))
    }

    async fn disturb(&self, effect: Effect, ways: BTreeSet<Way>) -> Evidence {
        let met = self.world.context.network.disturb(self.planned.number, effect, ways, self.planned.lasts).await;
        (met > 0).then(|| format!("{met} messages"))
    }

    async fn disk(&self, set: impl Fn(&SimulatedDisk, bool)) -> Evidence {
        let _turn = self.member.turn.try_lock().ok()?;
        let (role, before) = (self.member.role()?, self.head());
        set(&self.member.disk.lock(), true);
        self.wait().await;
        set(&self.member.disk.lock(), false);
        let written = self.head() - before;
        (written > 0).then(|| format!("{role}, while {written} revisions were committed"))
    }

    async fn jump(&self, offsets_millis: &[i64]) -> Evidence {
        let (host, clock) = match self.random.below(3) {
            0 => (&self.node.host, &self.node.env.clock),
            _ => (&self.member.host, &self.member.clock),
        };
        clock.set_offset(*pick(&self.random, offsets_millis));
        let off = clock.machine_wall().duration_since(self.world.context.clock.wall());
        self.wait().await;
        clock.set_offset(0);
        (!off.is_zero()).then(|| format!("{host} was {} s ahead", off.as_secs()))
    }

    async fn transfer_leadership(&self) -> Evidence {
        let leader = self.cluster.leader()?;
        let (_turn, store) = (leader.turn.try_lock().ok()?, leader.process()?.store);
        let transferred = self.world.context.clock.timeout(REQUEST_LIMIT, store.transfer_leadership()).await.ok()?;
        transferred.then(|| format!("{} handed over", leader.host))
    }

    /// A watch that resumes from before it must list again.
    async fn compact(&self) -> Evidence {
        let leader = self.cluster.leader()?;
        let (_turn, store, head) = (leader.turn.try_lock().ok()?, leader.process()?.store, Revision(self.head()));
        self.world.context.clock.timeout(REQUEST_LIMIT, store.compact(head)).await.ok()?.ok()?;
        Some(format!("{} through revision {head}", self.cluster.name))
    }
}

fn load(node: &Node) -> String {
    format!("{} with {} containers", node.host, node.running().len())
}

fn hosts(members: &[Arc<Member>], nodes: &[Arc<Node>]) -> Vec<String> {
    members.iter().map(|member| member.host.clone()).chain(nodes.iter().map(|node| node.host.clone())).collect()
}

fn ways(from: &[String], to: &[String]) -> BTreeSet<Way> {
    let all = from.iter().flat_map(|from| to.iter().map(move |to| (from.clone(), to.clone())));
    all.filter(|(from, to)| from != to).collect()
}

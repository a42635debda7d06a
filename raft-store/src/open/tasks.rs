//! What runs while a store is open, beside what is asked of it.

use std::collections::BTreeSet;
use std::sync::Arc;

use futures::future::BoxFuture;

use super::disks::Disks;
use super::{Opening, Parts};
use crate::background::checkpoints::Checkpoints;
use crate::background::clearance::Clearance;
use crate::background::comparison::Comparison;
use crate::background::diagnosis::Diagnosis;
use crate::background::fenced::Fenced;
use crate::background::handshake::Meeting;
use crate::background::reclaim::Reclaim;
use crate::background::reencryption::Resealing;
use crate::background::scrub::Scrub;
use crate::background::succession::Succession;
use crate::background::watchdog::Watchdog;
use crate::background::{compaction, expiry, leadership, member_stats, membership, placement, stall};
use crate::cluster::bootstrap::{Formed, Forming};
use crate::cluster::election::campaign::Campaign;
use crate::cluster::election::heartbeat::Heartbeats;
use crate::cluster::lessor;
use crate::cluster::peer::checkpoint::arrival::Arrivals;
use crate::cluster::peer::link::{Network, Purpose};
use crate::cluster::peer::probe::Prober;
use crate::cluster::peer::server::{self, Listening};
use crate::cluster::peer::service::PeerService;
use crate::cluster::rollback;
use crate::error::OpenError;
use crate::fatal;

impl Parts {
    /// What must run before the group can form.
    pub(super) fn start(&self, listening: Option<Listening>, disks: &Disks) {
        let arrivals = Arrivals::default();
        self.scope.spawn_until_cancelled("arrivals", arrivals.clone().expire(disks.place(), self.clock.clone()));
        let service = Arc::new(PeerService {
            path: self.config.data_dir.clone(),
            raft: self.raft.clone(),
            machine: self.machine.clone(),
            place: disks.place(),
            arrivals,
            proposer: self.proposer.clone(),
            read_indexer: self.read_indexer.clone(),
            changer: self.changer.clone(),
            admission: self.admission.clone(),
            elections: self.elections.clone(),
            lineage: self.lineage.clone(),
            prober: self.prober(),
            lessor: self.lessor.clone(),
            points: self.points.clone(),
            fence: self.fence.clone(),
            peers: self.metrics.peers.clone(),
        });
        if let Some(listening) = listening {
            let stop = self.scope.token().cancelled_owned();
            let serve = server::serve(listening, service, self.clock.clone(), stop);
            self.lane.spawn_lasting(&self.scope, "peer-server", serve);
        } else if let Network::Simulated(network) = &self.config.network {
            network.join(&self.config.own_address(), service);
        }
        let (raft, leader, metrics) = (self.raft.clone(), self.leader.clone(), self.metrics.clone());
        let follow = leadership::follow(raft, leader, metrics, (!disks.simulated).then(|| self.room.clone()));
        self.lane.spawn(&self.scope, "leadership", fatal::or_abort("leadership", follow));
        let indexing = self.read_indexer.clone().run(self.leader.clone(), self.scope.clone());
        self.lane.spawn(&self.scope, "read-index", fatal::or_abort("read index", indexing));
        let proposing = self.proposer.clone().run(self.scope.clone());
        self.scope.spawn("propose", fatal::or_abort("propose", proposing));
        let hub = self.hub.clone();
        let dispatch = async move { hub.dispatch().await };
        self.scope.spawn("watch-dispatch", fatal::or_abort("watch dispatch", dispatch));
        let hub = self.hub.clone();
        self.scope.spawn_until_cancelled("watch-ring", async move { hub.age().await });
        self.start_elections();
    }

    fn start_elections(&self) {
        let Self { elections, raft, routes, admission, .. } = self;
        let shared = || (elections.clone(), raft.clone(), routes.clone(), admission.clone());
        let (elections, raft, routes, admission) = shared();
        let heartbeats = Heartbeats { elections, raft, routes, admission };
        self.lane.spawn(&self.scope, "heartbeats", fatal::or_abort("heartbeats", Box::pin(heartbeats.run())));
        let (elections, raft, routes, admission) = shared();
        let (fence, random) = (self.fence.clone(), self.random.clone());
        let campaign = Campaign { elections, raft, routes, admission, fence, random };
        self.lane.spawn(&self.scope, "campaign", fatal::or_abort("campaign", Box::pin(campaign.run())));
        let (elections, admission) = (self.elections.clone(), self.admission.clone());
        let (writer, members, path) = (self.writer.clone(), self.members.clone(), self.config.data_dir.clone());
        let dismissal = rollback::dismiss_when_behind(elections, admission, writer, members, self.fence.clone(), path);
        self.lane.spawn(&self.scope, "rollback", dismissal);
    }

    pub(super) async fn form(&self, joins: bool) -> Result<Formed, OpenError> {
        let others = self.group.places().into_iter().filter(|place| place.id != self.id);
        let others: Vec<String> = others.map(|place| place.name).collect();
        if matches!(self.config.network, Network::Grpc) && self.config.peer_listen.is_empty() && !others.is_empty() {
            return Err(OpenError::NotListening { path: self.config.data_dir.clone(), others: others.join(", ") });
        }
        let forming = Forming {
            path: self.config.data_dir.clone(),
            list: self.config.members(),
            joins,
            listens_first: !self.config.initial_members.is_empty() && !self.config.api_advertise.is_empty(),
            group: self.group.clone(),
            routes: self.routes.clone(),
            leader: self.leader.clone(),
            admission: self.admission.clone(),
            elections: self.elections.clone(),
            lineage: self.lineage.clone(),
            recorded_by: BTreeSet::new(),
            clock: self.clock.clone(),
            scope: self.scope.clone(),
        };
        self.lane.run(forming.run()).await.unwrap_or(Err(OpenError::Stopped))
    }

    /// What goes on beside requests.
    pub(super) fn keep_up(&self, opening: &Opening) {
        let spawn = |name: &str, task: BoxFuture<'static, ()>| self.lane.spawn(&self.scope, name, task);
        let (leader, proposer, clock) = (self.leader.clone(), self.proposer.clone(), self.clock.clone());
        let scalars = || self.machine.subscribe_scalars();
        let timers = self.config.timers.clone();
        let meeting = Meeting {
            path: self.config.data_dir.clone(),
            purposes: [Purpose::Pulse, Purpose::Log],
            routes: self.routes.clone(),
            admission: self.admission.clone(),
            changer: self.changer.clone(),
            scalars: scalars(),
            random: opening.env.random.clone(),
            peers: self.metrics.peers.clone(),
            readiness: self.readiness.clone(),
            elections: self.elections.clone(),
            lineage: self.lineage.clone(),
            writer: self.writer.clone(),
        };
        spawn("meeting", Box::pin(meeting.run()));
        spawn("lineage", Box::pin(self.lineage.clone().run()));
        let (members, metrics) = (self.members.clone(), self.metrics.clone());
        let stall = stall::watch(
            leader.clone(),
            self.group.clone(),
            self.writer.clone(),
            self.elections.progress.clone(),
            metrics.clone(),
        );
        spawn("disk-stall", Box::pin(stall));
        spawn("figures", Box::pin(member_stats::run(members, metrics, clock.clone())));
        spawn("cluster", Box::pin(self.admission.clone().follow(scalars(), self.members.clone())));
        let checkpoints = Checkpoints {
            raft: self.raft.clone(),
            writer: self.writer.clone(),
            every_bytes: self.config.checkpoint_log_bytes,
            members: self.members.clone(),
            archives: self.config.archives,
            held: self.held.clone(),
            room: self.room.clone(),
            clock: clock.clone(),
        };
        spawn("checkpoints", Box::pin(checkpoints.run()));
        let decide = compaction::decide_as_leader(leader.clone(), proposer.clone(), scalars(), timers.clone());
        spawn("compaction", Box::pin(decide));
        let (state, pool) = (opening.disks.state.clone(), opening.disks.keeper.clone());
        spawn("sweep", Box::pin(compaction::sweep(state, pool, scalars(), clock.clone(), self.swept.clone())));
        let reclaim = Reclaim {
            room: self.room.clone(),
            leader: leader.clone(),
            proposer: proposer.clone(),
            scalars: scalars(),
            disks: (opening.disks.state.clone(), opening.disks.log.clone()),
            pool: opening.disks.keeper.clone(),
        };
        spawn("reclaim", Box::pin(reclaim.run()));
        let expiry =
            expiry::run_as_leader(leader.clone(), proposer, self.reader.clone(), scalars(), timers.expire_every);
        spawn("expiry", Box::pin(expiry));
        let leases = lessor::run_as_leader(self.lessor.clone(), self.committer.clone());
        spawn("leases", Box::pin(leases));
        let readiness = self.readiness.clone();
        spawn("readiness", Box::pin(readiness.run(self.read_indexer.clone(), self.lineage.clone())));
        let tending = membership::run(self.changer.clone());
        spawn("membership", Box::pin(tending));
        self.keep_sound(&opening.disks, spawn);
        self.watch_progress(&opening.disks, spawn);
        spawn("placement", Box::pin(placement::run(leader, self.group.clone())));
    }

    /// A start reads the level from the state, not from the log. After a crash, an older binary would otherwise open the
    /// directory again, and this one would yield to an older peer.
    pub(super) fn flush_after_rise(&self) {
        let machine = self.machine.clone();
        self.scope.spawn_until_cancelled("first-rise", async move {
            machine.reaches_lowest_level().await;
            if let Err(error) = machine.flush().await {
                tracing::warn!(%error, "the state was not flushed after the feature level rose");
            }
        });
    }

    fn prober(&self) -> Prober {
        Prober {
            routes: self.routes.clone(),
            admission: self.admission.clone(),
            elections: self.elections.clone(),
            proposer: self.proposer.clone(),
        }
    }

    fn watch_progress(&self, disks: &Disks, spawn: impl Fn(&str, BoxFuture<'static, ()>)) {
        let watchdog = Watchdog {
            elections: self.elections.clone(),
            group: self.group.clone(),
            proposer: self.proposer.clone(),
            writer: self.writer.clone(),
            metrics: self.metrics.clone(),
            readers: disks.pool.clone(),
            is_simulated: disks.simulated,
            clock: self.clock.clone(),
        };
        spawn("watchdog", Box::pin(watchdog.run()));

        let succession = Succession {
            leader: self.leader.clone(),
            group: self.group.clone(),
            prober: self.prober(),
            metrics: self.metrics.clone(),
        };
        spawn("succession", Box::pin(succession.run()));

        let diagnosis = Diagnosis {
            prober: self.prober(),
            committer: self.committer.clone(),
            readiness: self.readiness.clone(),
            members: self.members.clone(),
            metrics: self.metrics.clone(),
            clock: self.clock.clone(),
        };
        spawn("diagnosis", Box::pin(diagnosis.run()));
    }

    fn keep_sound(&self, disks: &Disks, spawn: impl Fn(&str, BoxFuture<'static, ()>)) {
        let Self { group, leader, points, fence, writer, metrics, .. } = self;
        let (group, leader, fence) = (group.clone(), leader.clone(), fence.clone());
        let (points, metrics) = (points.clone(), metrics.clone());
        let clearance = Clearance {
            routes: self.routes.clone(),
            elections: self.elections.clone(),
            readiness: self.readiness.clone(),
            fence: fence.clone(),
            clock: self.clock.clone(),
        };
        spawn("clearance", Box::pin(clearance.run()));
        let fenced = Fenced {
            path: self.config.data_dir.clone(),
            fence: fence.clone(),
            writer: writer.clone(),
            group: group.clone(),
            leader: leader.clone(),
            metrics: metrics.clone(),
        };
        spawn("fenced", Box::pin(fenced.run()));
        if !disks.simulated {
            let scrub = Scrub {
                path: self.config.data_dir.clone(),
                state: disks.state.clone(),
                log: disks.log.clone(),
                pool: disks.keeper.clone(),
                fence: fence.clone(),
                every: self.config.timers.scrub_every,
                clock: self.clock.clone(),
            };
            spawn("scrub", Box::pin(scrub.run()));
        }
        let rewriter = disks.rewriter.clone();
        if let Some(disks) = self.sealed.clone() {
            let resealing = Resealing {
                path: self.config.data_dir.clone(),
                disks,
                pool: rewriter,
                machine: self.machine.clone(),
                writer: writer.clone(),
                members: self.members.clone(),
                metrics: metrics.clone(),
                clock: self.clock.clone(),
            };
            spawn("resealing", Box::pin(resealing.run()));
        }
        let comparison = Comparison { group, leader, points, fence, metrics };
        spawn("comparison", Box::pin(comparison.run_as_leader()));
    }
}

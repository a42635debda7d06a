//! Does to the machines and their network what the plan says, puts it right again, and notes what shows that it hit.

use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use quorate_raft_store::LinkFaults;
use quorate_raft_store::etcd::proto::etcdserverpb as pb;

use super::host::{Group, Host};
use super::plan::{Disturbance, Links, Plan, Planned, Target};
use crate::client::Member;
use crate::history::{Fault, FaultKind};
use crate::recorder::Recorder;

/// Of a thousand messages so many are lost, or come twice.
const PER_MILLE: u64 = 150;
const LONG_DELAY: Duration = Duration::from_millis(120);
const SLOW_SYNC: Duration = Duration::from_millis(400);

/// A member that does not answer by then is not asked any more.
const PATIENCE: Duration = Duration::from_millis(500);
/// A compaction leaves so many revisions.
const KEPT: i64 = 5;

/// Let all planned faults happen, each at its time; returns what did not come back afterwards.
pub(super) async fn run(plan: &Plan, group: &Arc<Group>, recorder: &Recorder) -> Vec<String> {
    let faults = plan.faults.iter().map(|planned| async {
        recorder.clock().sleep(planned.at).await;
        Nemesis { plan, group, recorder }.disturb(planned).await
    });
    join_all(faults).await.into_iter().filter_map(Result::err).collect()
}

struct Nemesis<'a> {
    plan: &'a Plan,
    group: &'a Group,
    recorder: &'a Recorder,
}

/// What shows that a fault hit, if it did.
type Evidence = Option<String>;

impl Nemesis<'_> {
    async fn disturb(&self, planned: &Planned) -> Result<(), String> {
        let start = self.recorder.now();
        let lasts = planned.lasts;
        let (kind, member, evidence) = match planned.disturbance {
            // Every other time the host stays up: it resets the member's connections and refuses new ones.
            Disturbance::PowerCut(target) if planned.at.as_micros().is_multiple_of(2) => {
                let host = self.host(target);
                if host.machine.try_lock().is_ok_and(|machine| machine.running.is_some()) {
                    self.group.network.kill(&host.address);
                }
                (FaultKind::Kill, Some(host), self.stop(&[host], false, lasts).await?)
            }
            Disturbance::PowerCut(target) => {
                let host = self.host(target);
                (FaultKind::PowerCut, Some(host), self.stop(&[host], false, lasts).await?)
            }
            Disturbance::PowerCutOfAll => {
                let all: Vec<&Host> = self.group.hosts.iter().collect();
                (FaultKind::PowerCut, None, self.stop(&all, false, lasts).await?)
            }
            Disturbance::Restart(target) => {
                let host = self.host(target);
                (FaultKind::Restart, Some(host), self.stop(&[host], true, lasts).await?)
            }
            Disturbance::Pause(target) => {
                let host = self.host(target);
                (FaultKind::Pause, Some(host), self.pause(host, lasts).await)
            }
            Disturbance::ClockOffset(target, offset) => {
                let host = self.host(target);
                (FaultKind::ClockOffset, Some(host), self.offset(host, offset, lasts).await)
            }
            Disturbance::SlowDisk(target) => {
                let host = self.host(target);
                (FaultKind::SlowDisk, Some(host), self.slow_disk(host, lasts).await)
            }
            Disturbance::FullDisk(target) => {
                let host = self.host(target);
                (FaultKind::DiskFull, Some(host), self.full_disk(host, lasts).await)
            }
            Disturbance::Compaction => (FaultKind::Compaction, None, self.compact().await),
            Disturbance::LeaderTransfer => (FaultKind::LeaderTransfer, None, self.transfer().await),
            Disturbance::Links(links) => self.links(links, lasts).await,
        };
        let members = member.map_or_else(|| self.group.names(), |host| vec![host.name.clone()]);
        self.recorder.fault(Fault { kind, members, start, end: self.recorder.now(), evidence });
        Ok(())
    }

    fn number(&self, target: Target) -> usize {
        match target {
            Target::Leader => self.group.leader().unwrap_or_default(),
            Target::Member(number) => number,
        }
    }

    fn host(&self, target: Target) -> &Host {
        &self.group.hosts[self.number(target)]
    }

    /// End processes, all at one moment, and start them again.
    async fn stop(&self, hosts: &[&Host], orderly: bool, lasts: Duration) -> Result<Evidence, String> {
        let mut roles = Vec::new();
        for host in hosts {
            let machine = host.machine.lock().await;
            let Some(running) = &machine.running else { continue };
            roles.push(format!("{} {}", host.name, running.role()));
            if orderly {
                running.store.transfer_leadership().await;
            }
        }
        let left: Vec<String> = join_all(hosts.iter().map(|host| host.stop(orderly))).await.concat();
        if !left.is_empty() {
            return Err(left.join(", "));
        }
        self.recorder.clock().sleep(lasts).await;
        for started in join_all(hosts.iter().map(|host| host.start())).await {
            started?;
        }
        Ok((!roles.is_empty()).then(|| roles.join(", ")))
    }

    async fn pause(&self, host: &Host, lasts: Duration) -> Evidence {
        // Held all the while: a process that stands still does not end either.
        let machine = host.machine.lock().await;
        let running = machine.running.as_ref()?;
        let role = running.role();
        running.pause.stop();
        self.recorder.clock().sleep(lasts).await;
        running.pause.go_on();
        Some(role)
    }

    async fn offset(&self, host: &Host, offset: i64, lasts: Duration) -> Evidence {
        let clock = host.machine.lock().await.running.as_ref()?.clock.clone();
        clock.set_offset(offset);
        self.recorder.clock().sleep(lasts).await;
        clock.set_offset(0);
        Some(format!("{offset} ms"))
    }

    async fn slow_disk(&self, host: &Host, lasts: Duration) -> Evidence {
        host.set_slow(SLOW_SYNC);
        self.recorder.clock().sleep(lasts).await;
        host.set_slow(self.plan.disk_delay);
        Some(format!("syncs took up to {SLOW_SYNC:?}"))
    }

    async fn full_disk(&self, host: &Host, lasts: Duration) -> Evidence {
        host.set_full(true);
        self.recorder.clock().sleep(lasts).await;
        host.set_full(false);
        Some("writes of the log were refused".to_owned())
    }

    /// Let go of all history but the newest revisions.
    async fn compact(&self) -> Evidence {
        for member in self.group.members() {
            let compacted = self.recorder.clock().timeout(PATIENCE, compact_at(member)).await;
            if let Ok(Some(revision)) = compacted {
                return Some(format!("through revision {revision}"));
            }
        }
        None
    }

    async fn transfer(&self) -> Evidence {
        let host = &self.group.hosts[self.group.leader()?];
        let store = host.machine.lock().await.running.as_ref()?.store.clone();
        store.transfer_leadership().await.then(|| format!("{} handed over", host.name))
    }

    /// Disturb ways between members; what happened on them meanwhile is the evidence.
    async fn links(&self, links: Links, lasts: Duration) -> (FaultKind, Option<&Host>, Evidence) {
        let (kind, target, faults) = self.meaning(links);
        let concerned = |from: usize, to: usize| match links {
            Links::Isolate(_) => target == Some(from) || target == Some(to),
            Links::Mute(_) => target == Some(from),
            Links::Deafen(_) => target == Some(to),
            Links::CutPair(_) => target != Some(from) && target != Some(to),
            Links::Delay | Links::Loss | Links::Duplication => true,
        };
        let hosts = &self.group.hosts;
        let pairs = (0..hosts.len()).flat_map(|from| (0..hosts.len()).map(move |to| (from, to)));
        let ways: Vec<[&str; 2]> = pairs
            .filter(|(from, to)| from != to && concerned(*from, *to))
            .map(|(from, to)| [hosts[from].address.as_str(), hosts[to].address.as_str()])
            .collect();
        let network = &self.group.network;
        let counted = || -> u64 {
            let tallies = ways.iter().map(|[from, to]| network.tally(from, to));
            tallies
                .map(|tally| if faults.delay == LONG_DELAY { tally.delivered } else { tally.stopped + tally.doubled })
                .sum()
        };
        let before = counted();
        // A bad link breaks connections too, and the next dial succeeds.
        if links == Links::Loss {
            for host in hosts {
                network.reset(&host.address);
            }
        }
        for [from, to] in &ways {
            network.disturb(from, to, faults);
        }
        self.recorder.clock().sleep(lasts).await;
        for [from, to] in &ways {
            network.restore(from, to);
        }
        let hit = counted() - before;
        (kind, target.map(|target| &hosts[target]), (hit > 0).then(|| format!("{hit} messages")))
    }

    fn meaning(&self, links: Links) -> (FaultKind, Option<usize>, LinkFaults) {
        let usual = LinkFaults { delay: self.plan.network_delay, ..LinkFaults::default() };
        let cut = LinkFaults { cut: true, ..usual };
        match links {
            Links::Isolate(target) => (FaultKind::Isolate, Some(self.number(target)), cut),
            Links::Mute(target) | Links::Deafen(target) => (FaultKind::OneWayCut, Some(self.number(target)), cut),
            Links::CutPair(spared) => (FaultKind::Partition, Some(self.number(spared)), cut),
            Links::Delay => (FaultKind::Delay, None, LinkFaults { delay: LONG_DELAY, ..usual }),
            Links::Loss => (FaultKind::Loss, None, LinkFaults { lost: PER_MILLE, ..usual }),
            Links::Duplication => (FaultKind::Duplication, None, LinkFaults { doubled: PER_MILLE, ..usual }),
        }
    }
}

async fn compact_at(member: Member) -> Option<i64> {
    let mut keys = pb::kv_client::KvClient::new(member.transport);
    let read = pb::RangeRequest { key: "none".into(), ..pb::RangeRequest::default() };
    let revision = keys.range(read).await.ok()?.into_inner().header?.revision - KEPT;
    keys.compact(pb::CompactionRequest { revision, physical: false }).await.ok()?;
    Some(revision)
}

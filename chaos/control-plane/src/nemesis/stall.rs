//! Faults that hold up a control plane while its nodes and their links stay healthy.

use std::sync::atomic::Ordering;

use futures::future::join_all;

use super::{Evidence, Nemesis};
use crate::plan::FaultKind;
use crate::world::Cluster;

impl Nemesis<'_> {
    pub(super) async fn stall_watch(&self, cluster: &Cluster, resource: &'static str) -> Evidence {
        let (lag, number) = (&cluster.lag, self.planned.number);
        let before = lag.held.load(Ordering::Relaxed);
        lag.stalled.send_modify(|stalled| stalled.extend([(number, resource)]));
        self.wait().await;
        lag.stalled.send_modify(|stalled| stalled.retain(|own, _| *own != number));
        let held = lag.held.load(Ordering::Relaxed) - before;
        (held > 0).then(|| format!("{held} watches of {resource} in {}", cluster.name))
    }

    /// Spares the members that another fault holds.
    pub(super) async fn stall_members(&self) -> Evidence {
        let free = self.cluster.members.iter().filter_map(|member| Some((member, member.turn.try_lock().ok()?)));
        let (members, _turns): (Vec<_>, Vec<_>) = free.unzip();
        let roles: Vec<String> = members.iter().filter_map(|member| member.role()).collect();
        if self.planned.kind == FaultKind::StallDisks {
            for member in &members {
                member.disk.lock().set_stalled(true);
            }
            self.wait().await;
            for member in &members {
                member.disk.lock().set_stalled(false);
            }
        } else {
            join_all(members.iter().map(|member| member.pause(self.planned.lasts))).await;
        }
        (!roles.is_empty()).then(|| roles.join(", "))
    }
}

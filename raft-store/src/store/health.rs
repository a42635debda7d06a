//! Which members complete no work, and why; and what the virtual IP needs from the store.

use std::collections::BTreeMap;

use super::Store;
use crate::cluster::bootstrap::member_id;
use crate::cluster::peer::proto;
use crate::cluster::progress::API_UNREACHABLE;
use crate::status::{MemberId, Role, StoreStatus, VirtualIpReport};

impl Store {
    /// Why clients should prefer another member. It may still serve reads: see [`Store::is_ready`].
    pub fn problem(&self) -> Option<String> {
        self.0.readiness.problem()?;
        self.problems().remove(&self.0.id)
    }

    /// The same for each live member that has one.
    pub fn problems(&self) -> BTreeMap<MemberId, String> {
        let members = self.live_members();
        let paths = broken_paths(&members);

        let describe = |member: &proto::Member| {
            let own_paths = paths.iter().filter(|path| [&path.from, &path.to].contains(&&member.name));
            let parts: Vec<String> =
                [member.problem.clone()].into_iter().chain(own_paths.map(ToString::to_string)).collect();
            (member.id, parts.join("; "))
        };
        members.iter().filter(|member| member.unready).map(describe).collect()
    }

    /// One line for each member that is not ready, for each other broken path, and for a virtual IP that no member holds.
    pub fn health_warnings(&self) -> Vec<String> {
        let members = self.live_members();
        let problems = self.problems();
        let unready = members.iter().filter_map(|member| {
            problems.get(&member.id).map(|problem| format!("member {} is not ready: {problem}", member.name))
        });
        let ready: Vec<proto::Member> = members.iter().filter(|member| !member.unready).cloned().collect();

        let paths = broken_paths(&ready).into_iter().map(|path| path.to_string());
        let virtual_ip = virtual_ip_warnings(&members, self.0.leader.now().leader);
        unready.chain(paths).chain(virtual_ip).chain(self.0.lineage.warnings()).collect()
    }

    /// What a client keeps to recognise the clusters that this one has replaced. It is not secret, and `None` until the cluster has
    /// an id.
    pub fn lineage_token(&self) -> Option<String> {
        self.0.lineage.token()
    }

    /// Fails, with its id, if the cluster that gave out `token` has replaced this one. Nothing is fenced on a client's word.
    pub fn expect_not_replaced(&self, token: &str) -> Result<(), String> {
        self.0.lineage.expect_not_replaced(token)
    }

    /// The names of the live members that the member `name` cannot call.
    pub fn unreachable_from(&self, name: &str) -> Vec<String> {
        broken_paths(&self.live_members()).into_iter().filter(|path| path.from == name).map(|path| path.to).collect()
    }

    /// Names the live members whose API port accepts no connection from this one.
    pub fn report_unreachable_apis(&self, members: Vec<MemberId>) {
        self.0.members.update_own(|own| own.unreachable_apis = members);
    }

    /// As [`Store::status`], for an administrator who counts voters. A new one stays `Joining` until its promotion is applied
    /// and no joint configuration is left: before that, the loss of one old voter can still cost the quorum.
    pub fn settled_status(&self) -> StoreStatus {
        let (mut status, applied) = (self.status(), self.0.machine.membership());
        let Some(settled) = applied.membership().get_joint_config().first() else { return status };

        for member in &mut status.members {
            if member.role == Role::Voter && !settled.contains(&member.id) {
                member.role = Role::Joining;
            }
        }
        status
    }

    /// Whether this member was added to a running cluster. Those of a bootstrap or a restore were not.
    pub fn was_added(&self) -> bool {
        self.0.id != member_id(&self.0.config.name)
    }

    /// Whether this member leads, a quorum answers it, and it serves requests.
    pub fn is_serving_leader(&self) -> bool {
        self.0.leader.is_self() && self.0.elections.leads_with_quorum() && self.is_ready()
    }

    /// While there is a reason, a member without one leads instead, if any can.
    pub fn decline_leadership(&self, reason: Option<String>) {
        *self.0.elections.progress.declined.lock() = reason;
    }

    /// While a problem holds, it is this member's [`Store::problem`], and the member declines leadership. It still votes and answers.
    pub fn report_problem(&self, problem: &'static str, holds: bool) {
        let mut reported = self.0.elections.progress.reported.lock();
        if holds {
            reported.insert(problem);
        } else {
            reported.remove(problem);
        }
    }

    /// The other members get the report with the next handshake.
    pub fn set_virtual_ip(&self, report: VirtualIpReport) {
        self.0.metrics.virtual_ip_held.with_label_values(&[&report.address]).set(report.held.into());
        self.0.members.update_own(|own| own.virtual_ip = Some(report.into()));
    }

    /// The reports of this member and the other live ones, by member name.
    pub fn virtual_ips(&self) -> Vec<(String, VirtualIpReport)> {
        self.live_members().into_iter().filter_map(|member| Some((member.name, member.virtual_ip?.into()))).collect()
    }

    pub(super) fn live_members(&self) -> Vec<proto::Member> {
        let problem = self.0.readiness.problem();
        let own = proto::Member {
            unready: problem.is_some(),
            problem: problem.unwrap_or_default().to_owned(),
            applied: self.0.machine.applied_index(),
            ..self.0.members.own()
        };

        let mut members = self.0.members.alive();
        members.push(own);
        members.sort_by(|one, other| one.name.cmp(&other.name));

        let unreachable_apis = self.0.members.unreachable_apis();
        for member in &mut members {
            if !member.unready && unreachable_apis.contains(&member.id) {
                member.unready = true;
                API_UNREACHABLE.clone_into(&mut member.problem);
            }
            let is_outdated = |to: MemberId| [member.id, to].into_iter().any(|id| self.0.members.has_just_returned(id));
            member.unreachable.retain(|to| !is_outdated(*to));
        }
        members
    }

    /// Each member reports on all that it hears of, since the faulty one may not be scraped any more.
    pub(super) fn update_health_metrics(&self) {
        let metrics = &self.0.metrics;
        let members = self.live_members();

        metrics.member_ready.reset();
        for member in &members {
            metrics.member_ready.with_label_values(&[&member.name]).set((!member.unready && !member.fenced).into());
        }
        metrics.broken_paths.reset();
        for path in broken_paths(&members) {
            metrics.broken_paths.with_label_values(&[&path.from, &path.to]).set(1);
        }
    }
}

/// Calls from one live member to another fail.
struct BrokenPath {
    from: String,
    to: String,
    address: String,
    /// Small messages still pass on the open connections.
    is_partial: bool,
}

impl std::fmt::Display for BrokenPath {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let Self { from, to, address, is_partial } = self;
        if *is_partial {
            write!(f, "new connections or large packets between {from} and {to} at {address} fail (check the MTU)")
        } else {
            write!(f, "connections from {from} to {to} at {address} fail (check firewalls and routes)")
        }
    }
}

fn broken_paths(members: &[proto::Member]) -> Vec<BrokenPath> {
    let pairs = members.iter().flat_map(|from| members.iter().map(move |to| (from, to)));
    let broken = pairs.filter(|(from, to)| from.unreachable.contains(&to.id) || from.failed_probes.contains(&to.id));

    let path = |(from, to): (&proto::Member, &proto::Member)| BrokenPath {
        from: from.name.clone(),
        to: to.name.clone(),
        address: to.peer_address.clone(),
        is_partial: !from.unreachable.contains(&to.id),
    };
    broken.map(path).collect()
}

fn virtual_ip_warnings(members: &[proto::Member], leader: Option<MemberId>) -> Vec<String> {
    let reports = || members.iter().filter_map(|member| Some((&member.name, member.virtual_ip.as_ref()?)));
    let Some((_, first)) = reports().next() else { return Vec::new() };
    let address = &first.address;

    let mut warnings = Vec::new();
    if !reports().any(|(_, report)| report.held) {
        let silent_leader = members.iter().find(|member| Some(member.id) == leader && member.virtual_ip.is_none());
        warnings.push(match silent_leader {
            Some(proto::Member { name, .. }) => {
                format!("no member reports holding the virtual IP {address}: the leader {name} has no --virtual-ip")
            }
            None => format!("no member holds the virtual IP {address}"),
        });
    }
    for (name, report) in reports().filter(|(_, report)| !report.problem.is_empty()) {
        warnings.push(format!("member {name} cannot hold the virtual IP {}: {}", report.address, report.problem));
    }
    warnings
}

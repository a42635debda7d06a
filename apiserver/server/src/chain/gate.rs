//! Who is let in: no client before this member has the cluster's settings and has caught up.

use std::time::Duration;

use quorate_api::route::RequestInfo;
use quorate_api::status::Status;
use quorate_apiserver_pki::identity::{CLUSTER_ADMINS, MASTERS, Peer};
use quorate_apiserver_storage::{Home, Stored};
use quorate_env::Clock;
use serde_json::Value;

use crate::call::Call;
use crate::call::routes::Gate;
use crate::server::quorum::REGAINING;

/// How long a request waits for a member that is starting; then its client had better ask another one.
const CATCHING_UP: Duration = Duration::from_secs(5);
const LOOK: Duration = Duration::from_millis(10);
const RETRY_AFTER_SECONDS: u32 = 1;

/// Paths that tell how this member is; they are answered in whatever state it is.
fn is_about_this_member(info: &RequestInfo) -> bool {
    const PROBES: [&str; 4] = ["/healthz", "/livez", "/readyz", "/version"];
    let below = |root: &str| info.path.strip_prefix(root).is_some_and(|rest| rest.is_empty() || rest.starts_with('/'));
    !info.is_resource && (PROBES.into_iter().any(below) || matches!(info.path.as_str(), "/metrics" | "/metrics/slis"))
}

fn gate_of(call: &Call) -> Gate {
    if is_about_this_member(&call.info) {
        return Gate::Open;
    }
    call.routes.path(&call.info).map_or(Gate::CaughtUp, |route| route.gate)
}

/// A new member with other settings might admit what the cluster refuses, so clients may only ask how it is.
pub(crate) fn has_settings(call: &Call) -> Result<(), Status> {
    if !call.server.is_withheld() {
        return Ok(());
    }

    let is_in_process = call.parts.extensions.get::<Peer>().is_none();
    if is_in_process || (call.parts.method.is_safe() && gate_of(call) == Gate::Open) {
        return Ok(());
    }
    Err(unavailable("this member is new, and does not have the cluster's settings; `quorate status` says what differs"))
}

/// Refuses a request that this member would answer from a state that may be behind what was acknowledged before it
/// started, or that it has not been able to confirm for a while. Either is waited for, bounded.
pub(crate) async fn caught_up(call: &Call) -> Result<(), Status> {
    let store = call.server.storage().store();
    if store.is_ready() || gate_of(call) != Gate::CaughtUp {
        return Ok(());
    }
    let clock = &call.server.env().clock;
    let limit = if *store.confirmed().borrow() { REGAINING } else { CATCHING_UP };
    if wait(clock, limit, || store.is_ready()).await {
        return Ok(());
    }
    Err(unavailable("this member has no leader, or has not caught up with it yet"))
}

/// Whether the condition holds within the limit.
async fn wait(clock: &Clock, limit: Duration, holds: impl Fn() -> bool) -> bool {
    let deadline = clock.now() + limit;
    while !holds() {
        if clock.now() >= deadline {
            return false;
        }
        clock.sleep(LOOK).await;
    }
    true
}

/// A member that restarted without a quorum never loads its roles, yet an administrator needs its status and a snapshot.
/// For such routes the administrators' binding is read from the member's own copy, so a revoked one stays revoked.
pub(crate) async fn admit_for_recovery(call: &mut Call) {
    let is_for_recovery = call.routes.path(&call.info).is_some_and(|route| route.is_for_recovery);
    if !is_for_recovery || !call.identity.in_group(CLUSTER_ADMINS) || !call.server.authorizer().awaits_roles() {
        return;
    }
    let key = Home::new("rbac.authorization.k8s.io", "clusterrolebindings").object("", CLUSTER_ADMINS);
    let Ok(Some(found)) = call.server.storage().store().get_unconfirmed(key).await else { return };
    let Ok(binding) = Stored::open(&found).and_then(|stored| stored.body_as::<Value>()) else { return };
    let mut subjects = binding["subjects"].as_array().into_iter().flatten();
    if binding["roleRef"]["name"] == "cluster-admin"
        && subjects.any(|subject| subject["kind"] == "Group" && subject["name"] == CLUSTER_ADMINS)
    {
        call.identity.groups.push(MASTERS.to_owned());
    }
}

/// Refuses a request whose identity cannot be judged yet.
pub(crate) async fn can_judge(call: &Call) -> Result<(), Status> {
    if gate_of(call) == Gate::Open {
        return Ok(());
    }
    // The administrator's kubeconfig is written before its role binding, and before a hub's definitions.
    if call.identity.in_group(CLUSTER_ADMINS) && !call.identity.in_group(MASTERS) {
        wait(&call.server.env().clock, CATCHING_UP, || call.server.has_started()).await;
    }
    if call.server.authorizer().can_judge(&call.identity).await {
        return Ok(());
    }
    Err(roles_unread())
}

pub(super) fn roles_unread() -> Status {
    unavailable("this member has not read the roles and bindings yet")
}

fn unavailable(why: &str) -> Status {
    let mut status = Status::service_unavailable(why);
    status.details.get_or_insert_default().retry_after_seconds = RETRY_AFTER_SECONDS;
    status
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_about_the_member_itself() {
        let info = |path: &str| RequestInfo::parse(&http::Method::GET, path, &quorate_api::query::Query::default());
        for path in ["/readyz", "/readyz/etcd", "/version", "/metrics"] {
            assert!(is_about_this_member(&info(path)), "{path}");
        }
        for path in ["/api/v1/pods", "/api", "/versions", "/openapi/v3", "/quorate/v1/join"] {
            assert!(!is_about_this_member(&info(path)), "{path}");
        }
    }
}

//! Writes `status.typeChecking` for each generation of each ValidatingAdmissionPolicy.

use std::sync::Arc;

use quorate_api::object::Object;
use quorate_api::status::Status;
use quorate_apiserver_admission::policy::type_check;
use quorate_apiserver_server::loopback::{Client, Place};
use quorate_apiserver_server::server::Server;
use quorate_apiserver_storage::{Home, stored_status, unavailable};
use quorate_env::Backoff;
use quorate_raft_store::WatchRange;
use serde_json::json;

use super::{RETRY_FIRST, RETRY_MAX};
use crate::panics::Containment;

const MANAGER: &str = "validatingadmissionpolicy-status";

pub(super) async fn keep(server: &Server, client: &Client) {
    if !server.settings().checks_policy_types {
        return;
    }
    let client = client.as_manager(MANAGER);
    let containment = Containment::new(MANAGER, server);
    let mut backoff = Backoff::new(RETRY_FIRST, RETRY_MAX, server.env().random.clone());
    loop {
        match check_and_wait(server, &client, &containment).await {
            Ok(()) => backoff.reset(),
            Err(status) => {
                tracing::warn!(%status, "the types of admission policies are checked again");
                server.env().clock.sleep(backoff.next_delay()).await;
            }
        }
    }
}

/// Returns when a policy has changed, or is due again after a panic.
async fn check_and_wait(server: &Server, client: &Client, containment: &Containment) -> Result<(), Status> {
    containment.held.release_due();
    let home = Home::new("admissionregistration.k8s.io", "validatingadmissionpolicies");
    let (policies, revision) = server.storage().all(&home, "").await?;
    let mut outcome = Ok(());
    for policy in policies {
        let policy = policy.object().map_err(stored_status)?;
        if policy.get("/status/observedGeneration") != policy.get("/metadata/generation") {
            outcome = outcome.and(containment.run(&policy.to_value(), check(server, client, policy)).await);
        }
    }
    outcome?;
    let (start, end) = home.range("");
    let mut watcher = server.storage().watch(WatchRange { start, end }, revision)?;
    tokio::select! {
        change = watcher.next() => change.map(drop).map_err(|end| unavailable(&end)),
        () = containment.held.due() => Ok(()),
    }
}

async fn check(server: &Server, client: &Client, policy: Object) -> Result<(), Status> {
    server.learn_definitions().await?;
    let registry = Arc::clone(&server.registry());
    let mut checked = json!({
        "apiVersion": policy.api_version(),
        "kind": "ValidatingAdmissionPolicy",
        "metadata": {"name": policy.name(), "uid": policy.uid()},
        "status": {"observedGeneration": policy.get("/metadata/generation"), "typeChecking": {}},
    });
    let warnings = quorate_env::blocking(move || type_check::warnings(&policy, &registry)).await;
    if !warnings.is_empty() {
        checked["status"]["typeChecking"]["expressionWarnings"] = warnings.into();
    }
    client.apply_status(&Place::of(&checked)?, &checked).await
}

//! Keeps simulated nodes from taking the names of real ones, whose pods they would report as running or finished.
//!
//! A real Node alone is no conflict: in a restored copy of a cluster, simulated nodes stand in for the real ones. Only a
//! Lease that is renewed shows that an agent runs.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use jiff::{SignedDuration, Timestamp};
use quorate_env::Backoff;
use quorate_reflector::client::{Client, Error, Resource, text};
use serde_json::Value;

use crate::agent::AgentError;
use crate::host::machine::SIMULATED_OS_IMAGE;

const NODES: Resource = Resource::new("v1", "nodes", "Node");
const LEASES: Resource = Resource::new("coordination.k8s.io/v1", "leases", "Lease");
/// Agents and kubelets renew every 10 s.
const OBSERVATION: Duration = Duration::from_secs(12);
/// An older Lease is not observed. This allows for a node whose clock is behind.
const LEASE_AGE_MAX: SignedDuration = SignedDuration::from_hours(1);
const RETRY_INITIAL: Duration = Duration::from_millis(200);
const RETRY_MAX: Duration = Duration::from_secs(7);

/// Fails if a real agent runs under one of the names. Tries until the API answers.
pub(super) async fn refuse(client: &Client, names: &BTreeSet<&str>) -> Result<(), AgentError> {
    let mut backoff = Backoff::new(RETRY_INITIAL, RETRY_MAX, client.env().random.clone());
    let mut logged = String::new();
    loop {
        match running(client, names).await {
            Ok(None) => return Ok(()),
            Ok(Some(name)) => return Err(AgentError::RealNode { name }),
            Err(error) => {
                let error = error.to_string();
                if error != logged {
                    tracing::warn!(error, "cannot check the names of the simulated nodes; retrying");
                }
                logged = error;
            }
        }
        client.env().clock.sleep(backoff.next_delay()).await;
    }
}

async fn running(client: &Client, names: &BTreeSet<&str>) -> Result<Option<String>, Error> {
    let mut real = BTreeSet::new();
    let mut note = |node: Value| {
        let name = text(&node, "/metadata/name");
        if names.contains(name) && !["", SIMULATED_OS_IMAGE].contains(&text(&node, "/status/nodeInfo/osImage")) {
            real.insert(name.to_owned());
        }
    };
    client.list_each(&NODES, "", "", &mut note).await?;
    if real.is_empty() {
        return Ok(None);
    }

    let clock = &client.env().clock;
    let before = renewals(client, &real).await?;
    if before.values().all(|renewed| clock.wall().duration_since(*renewed) > LEASE_AGE_MAX) {
        return Ok(None);
    }

    tracing::info!(
        "real Nodes have names of the simulated ones; checking for {OBSERVATION:?} that their agents do not run"
    );
    clock.sleep(OBSERVATION).await;
    let after = renewals(client, &real).await?;

    Ok(after.into_iter().find(|(name, renewed)| before.get(name) != Some(renewed)).map(|(name, _)| name))
}

async fn renewals(client: &Client, names: &BTreeSet<String>) -> Result<BTreeMap<String, Timestamp>, Error> {
    let leases = client.list(&LEASES, "kube-node-lease", "").await?.items;
    let renewal = |lease: &Value| {
        Some((names.get(text(lease, "/metadata/name"))?.clone(), text(lease, "/spec/renewTime").parse().ok()?))
    };

    Ok(leases.iter().filter_map(renewal).collect())
}

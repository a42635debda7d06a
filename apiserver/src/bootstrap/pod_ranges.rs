//! The leader's work on pod ranges: it records those of older Nodes, and gives free ones to Nodes that wait.

use std::time::Duration;

use quorate_api::status::Status;
use quorate_apiserver_registry::pod_cidr;
use quorate_apiserver_registry::pod_cidr::waiting::{self, Offer};
use quorate_apiserver_server::loopback::{Client, Place};
use quorate_apiserver_server::server::Server;
use quorate_env::Backoff;
use serde_json::json;

const BACKFILL_RETRY_FIRST: Duration = Duration::from_secs(1);
const BACKFILL_RETRY_MAX: Duration = Duration::from_mins(5);
/// How often a free range is looked for while a Node waits.
const RECHECK: Duration = Duration::from_secs(5);

/// Runs until it is dropped.
pub(super) async fn keep(server: &Server, client: &Client) {
    let assigning = async {
        let mut is_recorded = false;
        loop {
            if let Err(status) = assign(server, client, &mut is_recorded).await {
                tracing::debug!(%status, "Nodes without a pod range are checked again");
            }
            server.env().clock.sleep(RECHECK).await;
        }
    };
    tokio::join!(Box::pin(backfill(server)), Box::pin(assigning));
}

async fn backfill(server: &Server) {
    let mut backoff = Backoff::new(BACKFILL_RETRY_FIRST, BACKFILL_RETRY_MAX, server.env().random.clone());
    while let Err(status) = pod_cidr::backfill(server.storage()).await {
        tracing::warn!(%status, "the pod ranges of existing Nodes are checked again");
        server.env().clock.sleep(backoff.next_delay()).await;
    }
}

async fn assign(server: &Server, client: &Client, is_recorded: &mut bool) -> Result<(), Status> {
    let nodes = waiting::nodes(server.storage()).await?;
    // The backfill cannot be awaited, since it goes on for as long as two Nodes overlap.
    if !*is_recorded {
        pod_cidr::record_existing(server.storage()).await?;
        *is_recorded = true;
    }
    for node in nodes {
        let range = match waiting::offer(server.storage(), &node).await? {
            Offer::Free(range) => range.to_string(),
            Offer::Exhausted => break,
            Offer::NotWaiting => continue,
        };
        let place = Place::of(&json!({"apiVersion": "v1", "kind": "Node", "metadata": {"name": node}}))?;
        match client.merge(&place.path(), &json!({"spec": {"podCIDR": range, "podCIDRs": [range]}})).await {
            Ok(()) => tracing::info!(node, "assigned a pod range to a Node that had none"),
            Err(status) => tracing::warn!(node, %status, "cannot assign a pod range to a Node; retrying"),
        }
    }
    Ok(())
}

//! Reports the generations of this node's directories, and keeps them unused after a restore of the store until the controller
//! has compared them with those of the other nodes.

use std::collections::BTreeMap;

use quorate_api::quorate::routes::MEMBERS_PATH;
use quorate_api::quorate::volumes::Annotations;
use quorate_api::quorate::volumes::holdings::{HOLDING_PREFIX, Holding, ROLL_CALL, RollCall};
use quorate_reflector::client::Request;
use serde_json::{Map, Value};

use super::{Persistent, PersistentError, directories};

/// Each is an annotation of the Node, and those may take 256 KiB together.
const HOLDINGS_MAX: usize = 1024;
/// Of an annotation's name after its prefix.
const NAME_BYTES_MAX: usize = 63;
/// Stands in for a volume's name in work on all marks.
const ALL: &str = ".marks";

impl Persistent {
    /// `None` behind an API server that does not tell it.
    async fn cluster_id(&self) -> Result<Option<String>, PersistentError> {
        // Without a query the uplink may answer from its cache, which outlasts a restore for a moment.
        match self.api.request(&Request::get(MEMBERS_PATH).query("fresh", "true")).await {
            Err(error) if matches!(error.code(), Some(403 | 404)) => Ok(None),
            answer => Ok(answer?["cluster"].as_str().map(str::to_owned)),
        }
    }

    /// Fails while another node may have newer data that the store does not know of.
    pub(crate) async fn check_roll_call(&self) -> Result<(), PersistentError> {
        let Some(cluster) = self.cluster_id().await? else { return Ok(()) };
        if self.confirmed_cluster.lock().as_ref().is_none_or(|confirmed| *confirmed == cluster) {
            return Ok(());
        }

        let done = RollCall { cluster: &cluster, is_waiting: false };
        Err(PersistentError::RollCall { node: self.node.clone(), answer: format!("{ROLL_CALL}={done}") })
    }

    /// `watched` are the Node's annotations.
    pub(super) async fn report_holdings(&self, watched: &Annotations) -> Result<(), PersistentError> {
        let cluster = self.cluster_id().await?;
        let mut changes = Map::new();

        if let Some(cluster) = &cluster {
            let done = RollCall { cluster, is_waiting: false };
            let confirmed = self.confirmed_cluster.lock().clone();
            let is_known = confirmed.as_ref() == Some(cluster);
            let is_waiting = !is_known && confirmed.is_some() && RollCall::of(watched) != Some(done);
            if !is_known && !is_waiting {
                self.confirm_cluster(cluster).await;
            }

            let wanted = RollCall { cluster, is_waiting };
            if RollCall::of(watched) != Some(wanted) {
                changes.insert(ROLL_CALL.to_owned(), wanted.to_string().into());
            }
        }

        // The watch may still show the store from before a restore, and the roll call must come with all holdings.
        let current = if changes.is_empty() { None } else { Some(self.current_annotations().await?) };
        let holdings = self.on_disk(ALL, directories::holdings).await?;
        let moved = holdings.len();
        changes.extend(listing_changes(holdings, current.as_ref().unwrap_or(watched)));
        if changes.is_empty() {
            return Ok(());
        }

        if moved > HOLDINGS_MAX {
            tracing::warn!(
                "this node knows of {moved} volumes that have moved, and its Node lists only {HOLDINGS_MAX}; after a \
                 restore of the store, newer data of the others is found only through their backups"
            );
        }
        self.annotate(changes.into()).await
    }

    async fn confirm_cluster(&self, cluster: &str) {
        *self.confirmed_cluster.lock() = Some(cluster.to_owned());

        let cluster = cluster.to_owned();
        if let Err(error) = self.on_disk(ALL, move |root| directories::confirm_cluster(root, &cluster)).await {
            tracing::warn!(%error, "cannot record the id of the cluster that the volumes belong to");
        }
    }
}

/// The merge patch that lists these holdings; the most recent ones if there are too many.
fn listing_changes(holdings: BTreeMap<String, Holding>, annotations: &Annotations) -> Map<String, Value> {
    let listed = annotations.keys().filter(|key| key.starts_with(HOLDING_PREFIX));
    let mut changes: Map<String, Value> = listed.map(|key| (key.clone(), Value::Null)).collect();

    let mut holdings: Vec<_> = holdings.into_iter().filter(|(name, _)| name.len() <= NAME_BYTES_MAX).collect();
    holdings.sort_by_key(|(_, holding)| std::cmp::Reverse(*holding));
    for (name, holding) in holdings.into_iter().take(HOLDINGS_MAX) {
        changes.insert(format!("{HOLDING_PREFIX}{name}"), holding.to_string().into());
    }

    changes.retain(|key, value| annotations.get(key).map(String::as_str) != value.as_str());
    changes
}

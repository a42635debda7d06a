//! Decides which hub manages the services of a member cluster that has joined several.
//!
//! A cluster has one set of imports, global names and tunnels, so two hubs would delete each other's. The owner is named
//! by an annotation in the member cluster, on a definition that every hub installs anyway.
//!
//! Another hub asks once whether the owner still exists, and takes over only if no answer comes. So a hub that replaces a
//! lost one needs no further step, and a later outage of the owner costs the cluster none of its imports.

use std::collections::BTreeMap;
use std::time::Duration;

use quorate_env::Backoff;
use serde_json::{Value, json};

use super::definitions::{self, DEFINITIONS};
use crate::client::{Client, Error, Severity, record_event, text};

const DEFINITION: &str = "clustersetservices.federation.quorate.io";
/// Its value is the owner's ID.
const OWNER: &str = "federation.quorate.io/hub";
/// Followed by another hub's ID. That hub writes `ASKING`, and the owner replaces it with `WAITING`.
const CANDIDATE: &str = "candidate.federation.quorate.io/";
const ASKING: &str = "asking";
const WAITING: &str = "waiting";
const REASON: &str = "ServicesOwnedElsewhere";
/// Polling saves the connection of one more watch for each member cluster.
const INTERVAL: Duration = Duration::from_secs(5);
/// Until a new owner writes. By then the old one has stopped, and clusters that were taken over together are all known.
const HANDOVER: Duration = Duration::from_secs(10);
const RETRY_MIN: Duration = Duration::from_millis(100);
/// Checks in a row that find no answer before a takeover. A failed one starts the count again.
const UNANSWERED_MAX: u32 = 6;
/// The Cluster's event is repeated after so many checks, before it expires.
const EVENT_CHECKS: u32 = 360;

/// Annotations to set, or to remove.
type Edits = BTreeMap<String, Option<String>>;

/// One hub's view of who owns one member cluster.
pub(super) struct Ownership {
    member: Client,
    hub_id: String,
    unanswered: u32,
    is_answered: bool,
}

impl Ownership {
    pub(super) fn new(member: Client, hub_id: &str) -> Self {
        Self { member, hub_id: hub_id.to_owned(), unanswered: 0, is_answered: false }
    }

    /// Returns once this hub is the owner. Until then, `cluster` gets events on the hub, and `exclude` is called with
    /// whether the other owner is known to exist.
    pub(super) async fn acquired(&mut self, hub: &Client, cluster: &Value, exclude: impl Fn(bool)) {
        let mut checks = 0_u32;
        while let Some(owner) = self.other_owner().await {
            exclude(self.is_answered);
            if checks.is_multiple_of(EVENT_CHECKS) {
                let message = format!(
                    "The cluster neither exports nor imports in this federation while it belongs to the hub {owner}. \
                     Let it leave that hub, or take it over by running this in the cluster: \
                     kubectl annotate --overwrite crd {DEFINITION} {OWNER}={}",
                    self.hub_id
                );
                tracing::warn!(cluster = text(cluster, "/metadata/name"), reason = REASON, "{message}");
                record_event(hub, cluster, Severity::Warning, REASON, &message).await;
            }
            checks = checks.wrapping_add(1);
            self.member.env().clock.sleep(INTERVAL).await;
        }
        if checks > 0 {
            exclude(false);
            self.member.env().clock.sleep(HANDOVER).await;
            let message = "The cluster now exports and imports in this federation.";
            record_event(hub, cluster, Severity::Normal, "ServicesTakenOver", message).await;
        }
    }

    /// Answers other hubs, and returns once one of them is the owner.
    pub(super) async fn lost(&mut self) {
        loop {
            self.member.env().clock.sleep(INTERVAL).await;
            if self.other_owner().await.is_some() {
                return;
            }
        }
    }

    async fn other_owner(&mut self) -> Option<String> {
        let mut backoff = Backoff::new(RETRY_MIN, INTERVAL, self.member.env().random.clone());
        loop {
            match Box::pin(self.check()).await {
                Ok(owner) => return Some(owner).filter(|owner| *owner != self.hub_id),
                Err(error) if error.is_not_found() => definitions::install(&self.member, definitions::MEMBER).await,
                Err(error) => tracing::debug!(%error, "retrying to read the owner of a member cluster's services"),
            }
            self.unanswered = 0;
            self.member.env().clock.sleep(backoff.next_delay()).await;
        }
    }

    async fn check(&mut self) -> Result<String, Error> {
        let stored = read(&self.member).await?.ok_or_else(|| Error::status(404, "the definition was deleted"))?;
        let annotations = &stored["metadata"]["annotations"];
        let own = &annotations[candidate(&self.hub_id)];
        (self.unanswered, self.is_answered) = (if own == ASKING { self.unanswered + 1 } else { 0 }, own == WAITING);
        let (owner, edits) = plan(annotations, &self.hub_id, self.unanswered >= UNANSWERED_MAX);
        match write(&self.member, &stored, &edits).await {
            // A cluster whose admission protects the definition must still get its services.
            Err(error) if matches!(error.code(), Some(400 | 403 | 422 | 500)) => {
                tracing::debug!(%error, "a member cluster refuses the annotations of its services' owner");
                Ok(other(annotations, &self.hub_id).unwrap_or(&self.hub_id).to_owned())
            }
            written => written.map(|()| owner.to_owned()),
        }
    }
}

/// The owner once the edits are written.
fn plan<'a>(annotations: &'a Value, hub_id: &'a str, is_unanswered: bool) -> (&'a str, Edits) {
    let (own, mut edits) = (candidate(hub_id), Edits::new());
    if let Some(owner) = other(annotations, hub_id).filter(|_| !is_unanswered) {
        if annotations[&own].is_null() {
            edits.insert(own, Some(ASKING.to_owned()));
        }
        return (owner, edits);
    }
    if annotations[OWNER] != hub_id {
        edits.insert(OWNER.to_owned(), Some(hub_id.to_owned()));
    }
    for (key, value) in annotations.as_object().into_iter().flatten() {
        if *key == own {
            edits.insert(key.clone(), None);
        } else if key.starts_with(CANDIDATE) && value == ASKING {
            edits.insert(key.clone(), Some(WAITING.to_owned()));
        }
    }
    (hub_id, edits)
}

pub(super) async fn is_elsewhere(member: &Client, hub_id: &str) -> Result<bool, Error> {
    Ok(read(member).await?.is_some_and(|stored| other(&stored["metadata"]["annotations"], hub_id).is_some()))
}

/// Removes this hub's annotations from a cluster that has left it.
pub(super) async fn release(member: &Client, hub_id: &str) -> Result<(), Error> {
    let Some(stored) = read(member).await? else { return Ok(()) };
    let annotations = &stored["metadata"]["annotations"];
    let owned = (annotations[OWNER] == hub_id).then(|| OWNER.to_owned());
    let asked = Some(candidate(hub_id)).filter(|key| !annotations[key].is_null());
    let edits = owned.into_iter().chain(asked).map(|key| (key, None)).collect();
    write(member, &stored, &edits).await
}

fn other<'a>(annotations: &'a Value, hub_id: &str) -> Option<&'a str> {
    annotations[OWNER].as_str().filter(|owner| !owner.is_empty() && *owner != hub_id)
}

fn candidate(hub_id: &str) -> String {
    format!("{CANDIDATE}{hub_id}")
}

async fn read(member: &Client) -> Result<Option<Value>, Error> {
    member.get(&DEFINITIONS.path("", DEFINITION)).await
}

/// Fails if `stored` has changed, so that of two hubs only one becomes the owner.
async fn write(member: &Client, stored: &Value, edits: &Edits) -> Result<(), Error> {
    if edits.is_empty() {
        return Ok(());
    }
    let patch = json!({"metadata": {"resourceVersion": stored["metadata"]["resourceVersion"], "annotations": edits}});
    member.patch(&DEFINITIONS.path("", DEFINITION), &patch).await.map(drop)
}

#[cfg(test)]
mod tests;

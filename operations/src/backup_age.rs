//! The age of the claims' backups, for `quorate status`.

use std::collections::BTreeSet;

use jiff::Timestamp;
use quorate_api::quorate::volumes::annotations;
use quorate_api::quorate::volumes::volume::owner;
use quorate_reflector::client::{Client, Resource, text};
use quorate_restic::record::{Condition, Record};
use serde::{Deserialize, Serialize};
use serde_json::Value;

/// Of the claims that have a backup.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Overview {
    claims: usize,
    oldest_claim: String,
    oldest_age_seconds: u64,
}

/// The backup conditions of all claims, by `NAMESPACE/NAME`.
#[derive(Clone, Debug, Default)]
pub(crate) struct Survey(Vec<(String, Condition)>);

impl Survey {
    /// Also returns the number of all claims.
    pub(crate) async fn take(client: &Client) -> Option<(Self, u32)> {
        let mut conditions = Vec::new();
        let mut count = 0;
        let mut note = |claim: Value| {
            conditions.extend(Condition::of(&claim).map(|condition| (full_name(&claim["metadata"]), condition)));
            count += 1;
        };

        let claims = Resource::new("v1", "persistentvolumeclaims", "PersistentVolumeClaim");
        client.list_each(&claims, "", "", &mut note).await.ok()?;
        Some((Self(conditions), count))
    }

    pub(crate) fn overview(&self, now: Timestamp) -> Option<Overview> {
        let backups = self.0.iter().filter_map(|(claim, condition)| Some((condition.last_backup?, claim)));
        let (time, claim) = backups.clone().min()?;

        Some(Overview { claims: backups.count(), oldest_claim: claim.clone(), oldest_age_seconds: seconds(time, now) })
    }

    /// The cause stays on the claim, since it may name a tenant's files.
    pub(crate) fn warning(&self) -> Option<String> {
        let mut failing = self.0.iter().filter(|(_, condition)| condition.status == "False");
        let (claim, Condition { reason, .. }) = failing.next()?;
        let others = match failing.count() {
            0 => String::new(),
            count => format!(" and {count} more"),
        };

        Some(format!("backups are failing for claim {claim} ({reason}){others}; `kubectl describe pvc` says why"))
    }
}

impl std::fmt::Display for Overview {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let age = age(self.oldest_age_seconds);
        write!(f, "claims with a backup: {}; the least recent is {}, {age} ago", self.claims, self.oldest_claim)
    }
}

/// What would remain of each claim on `nodes`. Those with the most to lose come first.
pub async fn loss_notes(client: &Client, nodes: &BTreeSet<String>) -> Vec<String> {
    let mut claims = Vec::new();
    let mut note = |volume: Value| {
        let annotations = annotations(&volume);
        if owner(&annotations).is_some_and(|node| nodes.contains(node)) && volume["status"]["phase"] == "Bound" {
            claims.push((Record::of(&volume).last.map(|last| last.time), full_name(&volume["spec"]["claimRef"])));
        }
    };

    let volumes = Resource::new("v1", "persistentvolumes", "PersistentVolume");
    if let Err(error) = client.list_each(&volumes, "", "", &mut note).await {
        return vec![format!("the backups of volumes are not known: {error}")];
    }

    claims.sort();
    let now = client.env().clock.wall();
    let describe = |(time, claim): (Option<Timestamp>, String)| match time {
        Some(time) => format!("claim {claim} was last backed up {} ago", age(seconds(time, now))),
        None => format!("claim {claim} has no backup"),
    };
    claims.into_iter().map(describe).collect()
}

fn full_name(reference: &Value) -> String {
    format!("{}/{}", text(reference, "/namespace"), text(reference, "/name"))
}

fn seconds(since: Timestamp, now: Timestamp) -> u64 {
    now.duration_since(since).as_secs().try_into().unwrap_or(0)
}

fn age(seconds: u64) -> String {
    let units = [(86_400, "days"), (3600, "h"), (60, "min")];
    let (length, unit) = units.into_iter().find(|(length, _)| seconds >= 2 * length).unwrap_or((1, "s"));
    format!("{} {unit}", seconds / length)
}

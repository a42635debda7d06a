//! Detects that the hub was restored from a backup, and holds each member until an administrator has confirmed.
//!
//! A restore raises every object's resourceVersion. So the hub keeps one ConfigMap that it never writes again, the
//! anchor, and records its version in another. That second one also carries the list of changes and the confirmation.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use quorate_env::clock::Instant;
use serde::Deserialize;
use serde_json::{Value, json};

use super::deletion::CONFIG_MAPS;
use crate::client::{Client, Error, text};
use crate::object;
use crate::propagate::FIELD_MANAGER;
use crate::watcher::{Cache, Source};

const NAMESPACE: &str = "kube-system";
const ANCHOR: &str = "quorate-federation-anchor";
const NAME: &str = "quorate-federation-restore";
const LABEL: &str = "federation.quorate.io/restore";
const ANCHOR_LABEL: &str = "federation.quorate.io/anchor";
/// By default a restore raises every revision at least to this. It is the only sign in a backup from before the anchor.
const DEFAULT_BUMP: u64 = 1_000_000_000;
/// For how long a write of the lost hub may still reach a member cluster, far beyond the timeout of a request.
pub(crate) const LATE_WRITES: Duration = Duration::from_mins(5);

/// The data of the second ConfigMap.
#[derive(Default, Deserialize)]
#[serde(default)]
struct Data {
    anchor: String,
    restored: String,
    released: String,
    accepted: String,
    noticed: String,
    reviewed: String,
    held: String,
    unlisted: String,
    changes: String,
    token: String,
}

#[derive(Debug, Default)]
pub(crate) struct Restore {
    pub anchor: String,
    /// The hub has been restored at some time, so a member is held unless it is in `released`.
    pub happened: bool,
    /// The UIDs of Clusters, and the ids of their members, which outlast a `leave` and `join`.
    pub released: BTreeSet<String>,
    /// The highest revision from before the restore on a copy in a released member.
    pub accepted: u64,
    /// The revision that last gave away a restore without raised revisions. It keeps that restore's tokens apart.
    pub noticed: u64,
    /// Some member is held.
    pub is_holding: bool,
    /// The UIDs of the templates that were created meanwhile. Their copies undo nothing.
    pub fresh: BTreeSet<String>,
    /// The Clusters that this leader has released because it had nothing to undo there: by UID, the member's id.
    pub unconfirmed: BTreeMap<String, String>,
    /// Until when the release of each of those is not stored. Only this leader would recognise a late write, so the next
    /// one must look at the member cluster again.
    pub provisional: BTreeMap<String, Instant>,
}

impl Restore {
    /// `revision` is the hub's present one.
    pub(crate) async fn load(hub: &Client, revision: u64) -> Result<Self, Error> {
        let anchor = match hub.get(&CONFIG_MAPS.path(NAMESPACE, ANCHOR)).await? {
            Some(anchor) => anchor,
            None => write_anchor(hub).await?,
        };
        let stored: Data = object::data(&hub.get(&path()).await?.unwrap_or_default())?;
        let restore = Self::new(text(&anchor, "/metadata/resourceVersion"), &stored, revision);
        if stored.anchor != restore.anchor {
            let mut object = restore.object(&Review::default());
            object["data"]["reviewed"] = json!((!restore.happened).to_string());
            store(hub, &object).await?;
        }
        Ok(restore)
    }

    fn new(anchor: &str, stored: &Data, revision: u64) -> Self {
        let mut restore = Self { anchor: anchor.to_owned(), ..Self::default() };
        match stored.anchor.as_str() {
            recorded if recorded == anchor => {
                restore.happened = stored.restored == "true";
                restore.released = words(&stored.released).collect();
                restore.accepted = stored.accepted.parse().unwrap_or_default();
                restore.noticed = stored.noticed.parse().unwrap_or_default();
            }
            "" => restore.happened = revision >= DEFAULT_BUMP,
            _ => restore.happened = true,
        }
        restore.is_holding = restore.happened;
        restore
    }

    /// A copy was written at a revision that this hub has not reached.
    pub(crate) fn notice(&mut self, revision: u64) {
        if revision > self.accepted && !self.is_holding {
            (self.happened, self.is_holding, self.noticed) = (true, true, revision);
            self.released.clear();
        }
    }

    /// A write of an earlier leader has reached the member late. Returns whether that takes back its release.
    pub(crate) fn hold_again(&mut self, cluster_uid: &str) -> bool {
        let Some(member_id) = self.unconfirmed.remove(cluster_uid) else { return false };
        self.released.retain(|id| id != cluster_uid && *id != member_id);
        self.is_holding = true;
        true
    }

    pub(crate) fn holds(&self, cluster_uid: &str) -> bool {
        self.happened
            && !self.released.contains(cluster_uid)
            && !quorate_env::bugs::happens("restore-needs-no-confirmation")
    }

    /// Whether a copy in this member, written at `revision` of the hub, is from before the restore.
    pub(crate) fn is_later_than(&self, cluster_uid: &str, revision: u64) -> bool {
        self.happened && (self.holds(cluster_uid) || revision <= self.accepted)
    }

    /// A write to the anchor that a running leader sees is a user's. A restore ends the leader first.
    pub(crate) fn follow(&mut self, anchor: &Value) {
        let number = |version: &str| version.parse::<u64>().unwrap_or_default();
        let version = text(anchor, "/metadata/resourceVersion");
        if number(version) > number(&self.anchor) {
            version.clone_into(&mut self.anchor);
        }
    }

    pub(crate) fn object(&self, review: &Review) -> Value {
        let provisional = self.unconfirmed.iter().filter(|(uid, _)| self.provisional.contains_key(*uid));
        let provisional: BTreeSet<&String> = provisional.flat_map(<[&String; 2]>::from).collect();
        let released: Vec<_> =
            self.released.iter().filter(|id| !provisional.contains(id)).map(String::as_str).collect();
        let data = json!({
            "anchor": self.anchor, "restored": self.happened.to_string(), "accepted": self.accepted.to_string(),
            "noticed": self.noticed.to_string(),
            "released": released.join(","),
            "held": review.held.join(","), "unlisted": review.unlisted.join(","),
            "changes": review.changes.join("\n"), "token": review.token, "reviewed": "true",
        });
        let metadata = json!({"name": NAME, "labels": {LABEL: "true"}});
        json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": metadata, "data": data})
    }
}

/// What a restored hub shows to its administrator.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Review {
    /// The clusters in which nothing is changed until the confirmation.
    pub held: Vec<String>,
    /// Those of them whose changes are not in the list, because the hub has not read them or the list is full.
    pub unlisted: Vec<String>,
    /// Each `CLUSTER ACTION NAMESPACE OBJECT`, with "-" for no namespace.
    pub changes: Vec<String>,
    /// Stands for this list. Empty if no cluster is listed.
    pub token: String,
}

impl Review {
    /// `None` until a leader of the hub has looked at the members since the last restore.
    pub async fn read(hub: &Client) -> Result<Option<Self>, Error> {
        let anchor = hub.get(&CONFIG_MAPS.path(NAMESPACE, ANCHOR)).await?;
        let stored: Data = object::data(&hub.get(&path()).await?.unwrap_or_default())?;
        let is_current = anchor.is_some_and(|it| it["metadata"]["resourceVersion"] == stored.anchor);
        Ok((is_current && stored.reviewed == "true").then(|| Self::new(stored)))
    }

    /// The hub ignores a token that is not that of its present list.
    pub async fn confirm(hub: &Client, token: &str) -> Result<(), Error> {
        hub.patch(&path(), &json!({"data": {"confirm": token}})).await.map(drop)
    }

    pub(crate) fn of(stored: &Value) -> Self {
        Self::new(object::data(stored).unwrap_or_default())
    }

    fn new(stored: Data) -> Self {
        Self {
            held: words(&stored.held).collect(),
            unlisted: words(&stored.unlisted).collect(),
            changes: stored.changes.lines().map(str::to_owned).collect(),
            token: stored.token,
        }
    }
}

fn words(list: &str) -> impl Iterator<Item = String> {
    list.split(',').filter(|word| !word.is_empty()).map(str::to_owned)
}

fn path() -> String {
    CONFIG_MAPS.path(NAMESPACE, NAME)
}

/// Selects the one ConfigMap that carries the [`Review`].
pub(crate) fn source(hub: &Client) -> Source {
    Source::new(hub, CONFIG_MAPS).namespace(NAMESPACE).labels(LABEL)
}

pub(crate) fn anchor_source(hub: &Client) -> Source {
    Source::new(hub, CONFIG_MAPS).namespace(NAMESPACE).labels(ANCHOR_LABEL)
}

pub(crate) async fn write_anchor(hub: &Client) -> Result<Value, Error> {
    let metadata = json!({"name": ANCHOR, "labels": {ANCHOR_LABEL: "true"}});
    let anchor = json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": metadata});
    hub.apply(&CONFIG_MAPS.path(NAMESPACE, ANCHOR), FIELD_MANAGER, &anchor).await
}

pub(crate) fn find_anchor(anchors: &Cache) -> Option<Arc<Value>> {
    anchors.get(NAMESPACE, ANCHOR)
}

pub(crate) async fn store(hub: &Client, object: &Value) -> Result<(), Error> {
    hub.apply(&path(), FIELD_MANAGER, object).await.map(drop)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_restore_holds_every_member_and_an_upgrade_or_a_new_leader_holds_no_more() {
        let holds = |anchor, stored: &Value, revision| {
            ["eu", "us"].map(|uid| Restore::new(anchor, &object::data(stored).unwrap(), revision).holds(uid))
        };
        assert_eq!(holds("900", &Value::Null, 901), [false, false], "an upgrade");
        assert_eq!(holds("1000000900", &Value::Null, 1_000_000_901), [true, true], "a backup of an earlier release");
        let stored = Restore::new("5", &Data::default(), 6).object(&Review::default());
        assert_eq!(holds("5", &stored, 2_000_000_000), [false, false]);
        let mut restored = Restore::new("15", &object::data(&stored).unwrap(), 30);
        restored.released.insert("eu".to_owned());
        let stored = restored.object(&Review::default());
        assert_eq!(holds("15", &stored, 40), [false, true], "the next leader");
        assert_eq!(holds("25", &stored, 50), [true, true], "a second restore");
    }
}

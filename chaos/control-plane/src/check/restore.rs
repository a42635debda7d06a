//! A restored hub waits for the administrator before it undoes anything in a member.

use quorate_federation::propagate::MANAGED_LABEL;
use serde_json::Value;

use crate::history::{CONFIG_MAPS, Change, HUB, History, RESTORE_REPORT, Restore, Time};
use crate::object::{is_deleting, owners, text, uid};

/// Copies that are older than they were, or gone because the backup lacks their templates.
pub(super) fn unconfirmed_changes(history: &History) -> Vec<String> {
    let Some(restore) = &history.restore else { return Vec::new() };
    let held = restore.at..restore.confirmed.unwrap_or(Time::MAX);
    let round = |copy: &Value| text(&copy["data"]["round"]).parse::<u32>().ok();
    let mut found = Vec::new();
    for (name, cluster) in history.member_clusters() {
        for change in cluster.log.iter().filter(|change| held.contains(&change.at)) {
            let Some(copy) = change.old.as_deref().filter(|old| is_copy(old)) else { continue };
            let is_asked = history.deletions.iter().any(|deletion| deletion.uid == uid(copy));
            let undone = match change.new.as_deref() {
                _ if change.deleted().is_some() && !is_asked && is_forgotten(history, restore, change) => "deleted",
                Some(new) if round(new) < round(copy) => "rolled back",
                _ => continue,
            };
            let Change { resource, key, revision, .. } = change;
            found.push(format!("in {name}, {resource} {key} is {undone} at {revision}, before the confirmation"));
        }
    }
    found
}

/// Controllers pass the label on to what they create.
fn is_copy(object: &Value) -> bool {
    object["metadata"]["labels"][MANAGED_LABEL].is_string() && owners(object).next().is_none()
}

/// Whether only the lost hub had the template of this copy.
fn is_forgotten(history: &History, restore: &Restore, copy: &Change) -> bool {
    let is_known =
        |change: &Change| change.at >= restore.at && change.resource == copy.resource && change.key == copy.key;
    restore.lost.state.get(&copy.resource, &copy.key).is_some_and(|template| !is_deleting(template))
        && !history.hub_changes().any(is_known)
}

/// Whether the hub has listed what it would change, and no administrator has confirmed it.
pub(super) fn is_waiting(history: &History) -> bool {
    let report = history.clusters.get(HUB).and_then(|hub| hub.state.get(CONFIG_MAPS, RESTORE_REPORT));
    history.restore.as_ref().is_some_and(|restore| restore.confirmed.is_none())
        && report.is_some_and(|it| ["held", "token"].iter().all(|field| !text(&it["data"][field]).is_empty()))
}

pub(super) fn confirmed(history: &History) -> usize {
    history.restore.iter().filter(|restore| restore.confirmed.is_some()).count()
}

/// Copies that were created or changed between the backup and the restore, which the restored hub would undo.
pub(super) fn newer_than_backup(history: &History) -> usize {
    let Some(restore) = &history.restore else { return 0 };
    let changes = history.member_clusters().flat_map(|(_, cluster)| &cluster.log);
    let is_newer = |change: &&Change| {
        let is_edit = |new: &Value| is_copy(new) && change.old.as_deref().is_none_or(|old| old["data"] != new["data"]);
        (restore.backed_up..restore.at).contains(&change.at) && change.new.as_deref().is_some_and(is_edit)
    };
    changes.filter(is_newer).count()
}

//! What was created, changed and deleted in a namespace, for `quorate history --namespace`.

use futures::future::BoxFuture;
use jiff::Timestamp;
use quorate_reflector::client::items;
use serde::Serialize;
use serde_json::Value;

use super::body::remove;
use super::diff;
use super::object::{Wanted, is_deleting, uid};
use super::past::{History, Item, Past, Subject, When};
use super::stash::Stash;
use super::timeline::Timelines;
use crate::table::table;

/// A row shows so many of the fields that have changed.
const FIELDS_SHOWN: usize = 2;

#[derive(Debug, Serialize)]
pub struct Changes {
    from: String,
    complete: bool,
    items: Vec<Change>,
}

#[derive(Debug, Serialize)]
struct Change {
    /// None in a gap of the backups.
    time: Option<String>,
    revision: u64,
    action: &'static str,
    object: String,
    fields: Vec<String>,
}

impl Changes {
    pub fn read<'a>(
        history: &'a dyn History,
        subject: &'a Subject,
        since: Timestamp,
        stash: &'a Stash,
    ) -> BoxFuture<'a, anyhow::Result<Self>> {
        Box::pin(async move {
            let keep =
                |item: Item| (!Wanted::outline_of(&item).is_transient()).then(|| stash.stow_item(item)).transpose();
            Self::of(history.ask(subject, When::Since(since), &keep).await?, stash)
        })
    }

    fn of(past: Past, stash: &Stash) -> anyhow::Result<Self> {
        let from = past.from.parse::<Timestamp>()?.as_second();
        let mut timelines = Timelines::default();
        timelines.add(past.items);

        let mut items = Vec::new();
        for versions in timelines.all() {
            items.extend(changes(versions, from, stash)?);
        }
        items.sort_by(|one, other| (&one.time, one.revision).cmp(&(&other.time, other.revision)));
        Ok(Self { from: past.from, complete: past.complete, items })
    }

    pub fn render(&self, namespace: &str) -> String {
        let mut text = format!("namespace {namespace} since {}\n", self.from);
        if !self.complete {
            text.push_str("kinds that you may not list are left out\n");
        }
        if self.items.is_empty() {
            return text + "nothing has changed; check --namespace, or look further back with --since\n";
        }

        let row = |change: &Change| {
            let more = change.fields.len().checked_sub(FIELDS_SHOWN).filter(|more| *more > 0);
            let shown = change.fields.iter().take(FIELDS_SHOWN).cloned().chain(more.map(|more| format!("{more} more")));
            let time = change.time.as_deref().unwrap_or("unknown");
            [time.to_owned(), change.action.to_owned(), change.object.clone(), shown.collect::<Vec<_>>().join("; ")]
        };
        text.push('\n');
        table(&mut text, ["TIME", "ACTION", "OBJECT", "FIELDS"], self.items.iter().map(row).collect());
        text
    }
}

/// Without what controllers report, and what kubectl repeats.
fn contents(object: &Value) -> Value {
    let mut contents = object.clone();
    remove(&mut contents, "", &["status"]);
    remove(&mut contents, "/metadata", &["finalizers"]);
    let noise = ["kubectl.kubernetes.io/last-applied-configuration", "deployment.kubernetes.io/revision"];
    remove(&mut contents, "/metadata/annotations", &noise);
    contents
}

/// Of one name. `from` is in seconds.
fn changes(versions: &[Item], from: i64, stash: &Stash) -> anyhow::Result<Vec<Change>> {
    let Some(first) = versions.iter().find(|item| !item.object.is_null()) else { return Ok(Vec::new()) };
    let wanted = Wanted::new(first.clone());

    let is_recent =
        |time: Option<&str>| time.and_then(|it| it.parse::<Timestamp>().ok()).is_some_and(|it| it.as_second() >= from);
    let mut found = Vec::new();
    let mut old = &Value::Null;
    for item in versions {
        let new = &item.object;
        let created = new["metadata"]["creationTimestamp"].as_str();
        let mut add = |action, time: Option<&str>, fields| {
            let time = time.map(str::to_owned);
            found.push(Change { time, revision: item.revision, action, object: wanted.to_string(), fields });
        };

        if !old.is_null() && !is_deleting(old) && (uid(old) != uid(new) || is_deleting(new)) {
            add("deleted", item.time.as_deref(), Vec::new());
        }
        if uid(old) != uid(new) && is_recent(created) {
            add("created", created, Vec::new());
        } else if uid(old) == uid(new) && !is_deleting(new) && !wanted.records_leader(new) {
            let new = stash.whole(new)?;
            let fields = diff::lines(&contents(&stash.whole(old)?), &contents(&new));
            if !fields.is_empty() {
                // The version's own time may be that of a later update of the status.
                let edits = items(&new, "/metadata/managedFields").iter().filter(|it| it["subresource"] != "status");
                let edited = edits.filter_map(|entry| entry["time"].as_str()).max();
                add("changed", edited.filter(|_| is_recent(edited)).or(item.time.as_deref()), fields);
            }
        }
        old = new;
    }
    Ok(found)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn each_edit_and_deletion_is_one_row_without_the_values_of_secrets() {
        let time = |second: u64| format!("2026-01-02T00:00:0{second}Z");
        let item = |second: u64, name: &str, mut object: Value| {
            if !object.is_null() {
                object["apiVersion"] = "v1".into();
                object["kind"] = "Secret".into();
                object["metadata"]["name"] = name.into();
                object["metadata"]["uid"] = name.into();
            }
            json!({"resource": "secrets", "name": name, "revision": second, "time": time(second), "object": object})
        };
        let items = [
            item(0, "edited", json!({"data": {"k": "YQ=="}})),
            item(0, "removed", json!({})),
            item(0, "reported", json!({})),
            item(2, "removed", json!({"metadata": {"deletionTimestamp": time(2)}})),
            item(3, "edited", json!({"data": {"k": "Yg=="}})),
            item(5, "new", json!({"metadata": {"creationTimestamp": time(4)}})),
            item(6, "removed", Value::Null),
            item(7, "reported", json!({"status": {"ready": true}})),
        ];
        let stash = Stash::default();
        let items = items.map(|item| stash.stow_item(serde_json::from_value(item).unwrap()).unwrap());
        let past = Past { from: time(1), complete: true, items: items.into() };

        let wanted = "namespace shop since 2026-01-02T00:00:01Z\n\n\
            TIME                   ACTION    OBJECT           FIELDS\n\
            2026-01-02T00:00:02Z   deleted   secret/removed\n\
            2026-01-02T00:00:03Z   changed   secret/edited    ~ data.k: (hidden) -> (hidden)\n\
            2026-01-02T00:00:04Z   created   secret/new\n";
        assert_eq!(Changes::of(past, &stash).unwrap().render("shop"), wanted);
    }
}

//! The status of a ServiceExport on the hub: the conditions of the exports of that name in all members, merged.

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::Mutex;
use quorate_env::Scope;
use serde_json::json;

use super::EXPORTS;
use super::changes::{Changes, Condition};
use super::directory::{Directory, Site};
use super::mirror::{Index, Mirror};
use super::worker::Worker;
use crate::client::Client;
use crate::watcher::{Key, Source};

/// Clusters that one message names.
const MAX_NAMED: usize = 10;

pub(super) async fn run(hub: Client, directory: Arc<Mutex<Directory>>, scope: Scope) {
    let queue = Arc::clone(&directory.lock().hub_queue);
    let exports = Mirror::start(&scope, Source::new(&hub, EXPORTS), Index::Name, &queue);
    let mut worker = Worker::new(hub, queue);
    loop {
        let mut dirty = worker.next().await;
        if dirty.all {
            dirty.keys.extend(exports.keys());
        }
        let mut plans = Vec::new();
        for key in &dirty.keys {
            let mut changes = Changes::new(key);
            if let Some(export) = exports.get(key) {
                let conditions = merged(&directory.lock().sites, key);
                changes.status(&EXPORTS, &export, json!({}), &conditions, &worker.rest.now());
            }
            plans.push(changes);
        }
        worker.write(plans).await;
    }
}

/// Each condition is good if it is good in every cluster; otherwise it is that of the clusters where it is not.
fn merged(sites: &BTreeMap<String, Site>, key: &Key) -> Vec<Condition> {
    let reports: Vec<_> = sites.iter().filter_map(|(cluster, site)| Some((cluster, site.reports.get(key)?))).collect();
    // Only exports that name a host have every condition.
    let Some((_, kinds)) = reports.iter().rev().max_by_key(|(_, conditions)| conditions.len()) else {
        let message = "No cluster reports this export. Check that the Service exists and that a Placement selects it.";
        return vec![Condition::new("Ready", false, "Pending", message)];
    };
    let is_bad = |condition: &Condition| condition.status == (condition.kind == "Conflict");
    let merge = |first: &Condition| {
        let all =
            reports.iter().filter_map(|(cluster, own)| Some((cluster, own.iter().find(|it| it.kind == first.kind)?)));
        let worst = all.clone().map(|(_, it)| it).find(|it| is_bad(it)).unwrap_or(first);
        let alike = all.filter(|(_, it)| it.status == worst.status).take(MAX_NAMED);
        let messages: Vec<String> = alike.map(|(cluster, it)| format!("{cluster}: {}", it.message)).collect();
        Condition { message: messages.join(" "), ..worst.clone() }
    };
    kinds.iter().map(merge).collect()
}

//! The hub's task that keeps the GlobalNames of one member. It watches nothing until there is a GlobalZone.

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::Mutex;
use quorate_env::Scope;
use serde_json::{Value, json};

use super::name::GlobalName;
use super::{NAMES, claims};
use crate::client::{Client, Error};
use crate::object;
use crate::services::changes::Changes;
use crate::services::directory::Directory;
use crate::services::mirror::{Index, Mirror};
use crate::services::worker::{Worker, until_done};
use crate::services::{definitions, name};
use crate::watcher::{Key, Source};

const DEFINITION: &str = include_str!("../../../crds/globalnames.yaml");

pub(in crate::services) async fn run(cluster: String, mut worker: Worker, shared: Arc<Mutex<Directory>>, scope: Scope) {
    // The last zone may have been deleted while an earlier leader could not reach the member.
    if !until_done(&worker.rest, || has_names(&worker.rest)).await {
        while shared.lock().zones.as_ref().is_none_or(BTreeMap::is_empty) {
            worker.next().await;
        }
    }
    definitions::install(&worker.rest, &[DEFINITION]).await;
    let names = Mirror::start(&scope, Source::new(&worker.rest, NAMES), Index::Name, &worker.queue);
    loop {
        worker.next().await;
        if names.take_not_served() {
            definitions::install(&worker.rest, &[DEFINITION]).await;
        }
        if names.is_synced() {
            let changes = plan(&cluster, &shared.lock(), &names.all());
            worker.write(changes.into_iter().collect()).await;
        }
    }
}

async fn has_names(member: &Client) -> Result<bool, Error> {
    match member.list(&NAMES, "", "").await {
        Err(error) if error.is_not_found() => Ok(false),
        list => Ok(!list?.items.is_empty()),
    }
}

/// `None` until the zones are listed, and while a name does not decode: a newer hub may have written it.
fn plan(cluster: &str, directory: &Directory, existing: &[Arc<Value>]) -> Option<Changes> {
    let previous: Vec<GlobalName> = existing.iter().map(|it| object::spec(it).ok()).collect::<Option<_>>()?;
    let region = &directory.sites.get(cluster)?.settings.region;
    let wanted = claims::names(&directory.sites, directory.zones.as_ref()?, region, previous);
    let mut existing: BTreeMap<&str, &Value> = existing.iter().map(|object| (name(object), &**object)).collect();
    let mut changes = Changes::new(&Key::default());
    for (name, spec) in &wanted {
        changes.ensure(&NAMES, existing.remove(name.as_str()), json!({ "metadata": { "name": name }, "spec": spec }));
    }
    for object in existing.into_values() {
        changes.remove(&NAMES, Some(object));
    }
    Some(changes)
}

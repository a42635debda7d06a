//! The kinds that a cluster serves, by the names that users and owner references give them.

use anyhow::Context;
use futures::future::{BoxFuture, join_all};
use quorate_reflector::client::{Client, Resource, items, text};
use serde_json::Value;

#[derive(Clone, Debug)]
pub(crate) struct Kind {
    pub(crate) resource: Resource,
    pub(crate) is_namespaced: bool,
    /// In lower case.
    names: Vec<String>,
}

#[derive(Debug)]
pub struct Kinds(Vec<Kind>);

impl Kinds {
    /// The core group first, and in each group the preferred version. A group that does not answer is left out.
    pub fn discover(client: &Client) -> BoxFuture<'_, anyhow::Result<Self>> {
        Box::pin(async move {
            let groups = client.get("/apis").await?.unwrap_or_default();
            let versions = items(&groups, "/groups").iter().flat_map(|group| items(group, "/versions"));
            let paths = versions.map(|version| format!("/apis/{}", text(version, "/groupVersion")));
            let paths: Vec<String> = std::iter::once("/api/v1".to_owned()).chain(paths).collect();
            let lists = join_all(paths.iter().map(|path| client.get(path))).await;
            Ok(Self(lists.into_iter().flatten().flatten().flat_map(|list| kinds_of(&list)).collect()))
        })
    }

    /// By what kubectl takes: `deploy`, `Deployment` or `deployments.apps`.
    pub(crate) fn named(&self, name: &str) -> anyhow::Result<&Kind> {
        let lower = name.to_ascii_lowercase();
        let (short, group) =
            lower.split_once('.').map_or((lower.as_str(), None), |(short, group)| (short, Some(group)));
        let fits = |kind: &&Kind| {
            kind.names.iter().any(|own| own == short) && group.is_none_or(|group| kind.resource.group() == group)
        };
        self.0.iter().find(fits).with_context(|| {
            format!("the cluster has no kind {name:?}; if its CustomResourceDefinition was deleted, restore that first")
        })
    }

    pub(crate) fn of_owner(&self, reference: &Value) -> Option<&Kind> {
        let (group, kind) = (group_of(text(reference, "/apiVersion")), text(reference, "/kind"));
        self.0.iter().find(|known| known.resource.group() == group && known.resource.kind == kind)
    }
}

pub(crate) fn group_of(api_version: &str) -> &str {
    api_version.split_once('/').map_or("", |(group, _version)| group)
}

fn kinds_of(list: &Value) -> Vec<Kind> {
    // Legacy group-versions have no list, and no storage of their own.
    let is_stored =
        |entry: &&Value| !text(entry, "/name").contains('/') && items(entry, "/verbs").contains(&"list".into());
    let kind = |entry: &Value| {
        let [plural, singular, kind] = ["/name", "/singularName", "/kind"].map(|field| text(entry, field).to_owned());
        let short = items(entry, "/shortNames").iter().filter_map(Value::as_str).map(str::to_owned);
        let names = [plural.clone(), singular, kind.to_ascii_lowercase()].into_iter().chain(short).collect();
        let resource = Resource::owned(text(list, "/groupVersion").to_owned(), plural, kind);
        Kind { resource, is_namespaced: entry["namespaced"] == true, names }
    };
    items(list, "/resources").iter().filter(is_stored).map(kind).collect()
}

//! `apidiscovery.k8s.io/v2`: everything in one document. Fields stand in upstream's order, so that equal documents have
//! equal ETags.

use std::collections::BTreeMap;

use quorate_apiserver_registry::{Registry, Row};
use serde::Serialize;

use super::legacy::{aliases, group_names, group_versions, own_verbs, verbs};

/// Without `apiVersion` and `kind`.
#[derive(Serialize)]
pub(super) struct List<'a> {
    metadata: BTreeMap<&'a str, String>,
    items: Vec<Group<'a>>,
}

#[derive(Serialize)]
struct Group<'a> {
    metadata: BTreeMap<&'a str, String>,
    versions: Vec<Version<'a>>,
}

#[derive(Serialize)]
struct Version<'a> {
    #[serde(rename = "version")]
    name: String,
    resources: Vec<Entry<'a>>,
    freshness: &'a str,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Entry<'a> {
    resource: &'a str,
    response_kind: ResponseKind<'a>,
    scope: &'a str,
    singular_resource: &'a str,
    verbs: Vec<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    short_names: Option<&'a Vec<String>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    categories: Option<&'a Vec<String>>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    subresources: Vec<Part<'a>>,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Part<'a> {
    subresource: &'a str,
    response_kind: ResponseKind<'a>,
    verbs: Vec<&'a str>,
}

/// Group and version are empty where they are those of the list; readers fill them in.
#[derive(Serialize)]
struct ResponseKind<'a> {
    group: &'a str,
    version: &'a str,
    kind: &'a str,
}

pub(super) fn core(registry: &Registry) -> List<'_> {
    List { metadata: BTreeMap::new(), items: vec![group(registry, "")] }
}

pub(super) fn groups(registry: &Registry) -> List<'_> {
    List { metadata: BTreeMap::new(), items: group_names(registry).iter().map(|name| group(registry, name)).collect() }
}

fn group<'a>(registry: &'a Registry, name: &str) -> Group<'a> {
    let versions = group_versions(registry, name).into_iter().map(|version| {
        let rows = registry.rows_of(name, &version).into_iter();
        let mut resources: Vec<Entry<'_>> = rows.map(|row| entry(row)).collect();
        resources.sort_by_key(|entry| entry.resource);
        Version { name: version, resources, freshness: "Current" }
    });
    let metadata = (!name.is_empty()).then(|| ("name", name.to_owned())).into_iter().collect();
    Group { metadata, versions: versions.collect() }
}

fn entry(row: &Row) -> Entry<'_> {
    let resource = &row.resource;
    let alias = |wanted| aliases(row).find(|(field, _)| *field == wanted).map(|(_, names)| names);
    let own = if row.custom.is_some() { (resource.group.as_str(), row.version.as_str()) } else { ("", "") };
    let parts = resource.subresources.iter().map(|part| {
        let (group, version) = (part.kind.group.as_str(), part.kind.version.as_str());
        let is_own = group == resource.group && (version.is_empty() || version == row.version);
        let (group, version) = if is_own { own } else { (group, version) };
        let response_kind = ResponseKind { group, version, kind: &part.kind.kind };
        Part { subresource: &part.name, response_kind, verbs: verbs(&part.verbs) }
    });
    Entry {
        resource: &resource.plural,
        response_kind: ResponseKind { group: own.0, version: own.1, kind: &resource.kind },
        scope: if resource.namespaced() { "Namespaced" } else { "Cluster" },
        singular_resource: &resource.singular,
        verbs: own_verbs(row),
        short_names: alias("shortNames"),
        categories: alias("categories"),
        subresources: parts.collect(),
    }
}

//! The lists that came before aggregated discovery: APIVersions, APIGroupList, APIGroup, APIResourceList.

use std::collections::BTreeSet;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use quorate_api::name::Gvk;
use quorate_api::resource::{Subresource, Verb};
use quorate_apiserver_registry::custom::preference;
use quorate_apiserver_registry::{Registry, Row};
use serde_json::{Value, json};
use sha2::{Digest, Sha256};

pub(super) fn versions(api_url: &str) -> Value {
    let address = api_url.trim_start_matches("https://");
    json!({
        "kind": "APIVersions",
        "versions": ["v1"],
        "serverAddressByClientCIDRs": [{"clientCIDR": "0.0.0.0/0", "serverAddress": address}],
    })
}

/// Leaves out the versions of old APIs, which only aggregated discovery lists. Clients that walk this list, such as Python's,
/// refuse a kind that they find twice.
pub(super) fn groups(registry: &Registry) -> Value {
    let current = |name: &String| {
        let mut versions = group_versions(registry, name);
        versions.retain(|version| registry.rows_of(name, version).iter().any(|row| !row.resource.legacy));
        group_body(name, &versions)
    };

    let groups: Vec<Value> = group_names(registry).iter().filter_map(current).collect();
    json!({"kind": "APIGroupList", "apiVersion": "v1", "groups": groups})
}

pub(super) fn group(registry: &Registry, name: &str) -> Option<Value> {
    let mut body = group_body(name, &group_versions(registry, name))?;
    body["kind"] = "APIGroup".into();
    body["apiVersion"] = "v1".into();
    Some(body)
}

/// All groups but the core one, in the table's order, then custom ones by name.
pub(super) fn group_names(registry: &Registry) -> Vec<String> {
    let mut names: Vec<String> = Vec::new();
    for row in registry.rows().iter().filter(|row| !row.resource.group.is_empty()) {
        if !names.contains(&row.resource.group) {
            names.push(row.resource.group.clone());
        }
    }
    let custom: BTreeSet<&String> = registry.custom_rows().map(|row| &row.resource.group).collect();
    let custom: Vec<String> = custom.into_iter().filter(|name| !names.contains(name)).cloned().collect();
    [names, custom].concat()
}

/// A group's versions in order of preference: today's rows come before those of old APIs.
pub(super) fn group_versions(registry: &Registry, group: &str) -> Vec<String> {
    let mut versions: Vec<String> = Vec::new();
    for row in registry.rows().iter().filter(|row| row.resource.group == group) {
        if !versions.contains(&row.version) {
            versions.push(row.version.clone());
        }
    }
    let custom: BTreeSet<_> = registry.catalog().rows_of_group(group).map(|row| preference(&row.version)).collect();
    let custom = custom.into_iter().map(|(_, name)| name.to_owned()).filter(|name| !versions.contains(name)).collect();
    [versions, custom].concat()
}

fn group_body(name: &str, versions: &[String]) -> Option<Value> {
    let versions: Vec<Value> = versions
        .iter()
        .map(|version| json!({"groupVersion": format!("{name}/{version}"), "version": version}))
        .collect();
    let preferred = versions.first()?.clone();
    Some(json!({"name": name, "versions": versions, "preferredVersion": preferred}))
}

pub(super) fn resources(registry: &Registry, group: &str, version: &str) -> Option<Value> {
    let rows = registry.rows_of(group, version);
    let mut resources: Vec<Value> = rows.iter().flat_map(|row| resource_and_parts(row)).collect();
    if rows.first()?.custom.is_none() {
        resources.sort_by(|a, b| a["name"].as_str().cmp(&b["name"].as_str()));
    }
    let group_version = if group.is_empty() { version.to_owned() } else { format!("{group}/{version}") };
    let mut list = json!({"kind": "APIResourceList", "groupVersion": group_version, "resources": resources});
    if !group.is_empty() {
        list["apiVersion"] = json!("v1");
    }
    Some(list)
}

fn resource_and_parts(row: &Row) -> Vec<Value> {
    let resource = &row.resource;
    let mut own = json!({
        "name": resource.plural,
        "singularName": resource.singular,
        "namespaced": resource.namespaced(),
        "kind": resource.kind,
        "verbs": own_verbs(row),
    });
    for (field, names) in aliases(row) {
        own[field] = json!(names);
    }
    if let Some(stored) = row.custom.as_ref().map(|custom| &custom.definition.stored) {
        if stored.served {
            own["storageVersionHash"] = storage_version_hash(&resource.gvk(&stored.name)).into();
        }
    } else if resource.allows(Verb::Watch) {
        // Only what is stored can be watched.
        own["storageVersionHash"] = storage_version_hash(&resource.storage).into();
    }
    let parts = resource.subresources.iter().map(|part| part_of(row, part));
    std::iter::once(own).chain(parts).collect()
}

/// Changes with the version in which objects are stored; migrators look at it.
fn storage_version_hash(Gvk { group, version, kind }: &Gvk) -> String {
    STANDARD.encode(&Sha256::digest(format!("{group}/{version}/{kind}"))[..8])
}

/// Short names and categories; old APIs have none, or clients would find each of them twice.
pub(super) fn aliases(row: &Row) -> impl Iterator<Item = (&'static str, &Vec<String>)> {
    let both = [("shortNames", &row.resource.short_names), ("categories", &row.resource.categories)];
    both.into_iter().filter(|(_, names)| !row.resource.legacy && !names.is_empty())
}

fn part_of(row: &Row, part: &Subresource) -> Value {
    let mut value = json!({
        "name": format!("{}/{}", row.resource.plural, part.name),
        "singularName": "",
        "namespaced": row.namespaced(),
        "kind": part.kind.kind,
        "verbs": verbs(&part.verbs),
    });
    let version = if part.kind.version.is_empty() { &row.version } else { &part.kind.version };
    if (&part.kind.group, version) != (&row.resource.group, &row.version) {
        value["group"] = part.kind.group.clone().into();
        value["version"] = version.clone().into();
    }
    value
}

/// A resource whose definition is being deleted invites no more writes.
pub(super) fn own_verbs(row: &Row) -> Vec<&'static str> {
    let mut all = verbs(&row.resource.verbs);
    if row.custom.as_ref().is_some_and(|custom| custom.definition.is_terminating()) {
        all.retain(|verb| !matches!(*verb, "create" | "update" | "patch"));
    }
    all
}

pub(super) fn verbs(verbs: &[Verb]) -> Vec<&'static str> {
    verbs.iter().map(|verb| verb.as_str()).collect()
}

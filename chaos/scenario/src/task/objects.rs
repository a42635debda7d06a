//! The objects that a `patch`, `delete` or `expect` step selects.

use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use quorate_reflector::client::{Request, Resource, items, text};
use serde_json::{Value, json};

use super::poll;
use crate::api::{Api, Failure, tolerate};
use crate::operator::Operator;
use crate::pattern::{mismatch, name_matches};
use crate::spec::task::{Expected, Selection};
use crate::trace::{ObjectName, resource_name};
use crate::world::World;

pub(super) struct Objects<'a> {
    world: &'a World<'a>,
    selection: &'a Selection,
    resource: Resource,
    /// Empty for a cluster-scoped resource.
    namespace: &'a str,
    timeout: Duration,
}

impl<'a> Objects<'a> {
    pub(super) fn resolve(
        world: &'a World<'a>,
        selection: &'a Selection,
        namespace: &'a str,
        timeout: Duration,
    ) -> Result<Self> {
        let api = &world.apis[0];
        let known = world.discovered.lock().get(&selection.kind).cloned();
        // An upgrade may have removed the version.
        let served = known.filter(|(resource, _)| api.get(&format!("{}?limit=1", resource.collection(""))).is_ok());

        let found = served.map_or_else(|| poll(world, "discovery", timeout, || discover(api, &selection.kind)), Ok)?;
        world.discovered.lock().insert(selection.kind.clone(), found.clone());

        let (resource, is_namespaced) = found;
        Ok(Self { world, selection, resource, namespace: if is_namespaced { namespace } else { "" }, timeout })
    }

    pub(super) fn patch(&self, patch: &Value) -> Result<String> {
        let objects = self.targets()?;
        for object in &objects {
            self.write(&Request::merge_patch(&self.path(object), patch).query("fieldValidation", "Strict"))??;
        }

        Ok(format!("objects patched: {}", objects.len()))
    }

    pub(super) fn delete(&self) -> Result<String> {
        let objects = self.targets()?;
        for object in &objects {
            tolerate(
                404,
                self.write(&Request::delete(&self.path(object), &json!({"propagationPolicy": "Background"})))?,
            )?;
        }

        let uids: Vec<&str> = objects.iter().map(|object| text(object, "/metadata/uid")).collect();
        poll(self.world, "the deletion", self.timeout, || {
            if let Some(left) = self.list()?.iter().find(|object| uids.contains(&text(object, "/metadata/uid"))) {
                bail!("{} remains, with the finalizers {}", name(left), json!(items(left, "/metadata/finalizers")));
            }
            Ok(format!("objects deleted: {}", objects.len()))
        })
    }

    pub(super) fn expect(&self, expected: &Expected) -> Result<String> {
        // The count only grows: waiting cannot help, but it may see further deletions.
        self.check_deletions(expected)?;
        let count = poll(self.world, "the expected state", self.timeout, || {
            let objects = if expected.count.is_some() { self.list()? } else { self.at_least_one()? };
            let count = expected.count.unwrap_or(objects.len());
            ensure!(objects.len() == count, "found {}, expected {count}", objects.len());

            for object in &objects {
                if let Some(found) = expected.has.as_ref().and_then(|pattern| mismatch(pattern, object)) {
                    bail!("{}: {} {}", name(object), found.path, found.detail);
                }
            }
            Ok(count)
        })?;
        self.check_deletions(expected)?;

        // A deleted namespace is rightly empty, but so is a misspelt one.
        if count == 0 && !self.namespace.is_empty() {
            let namespace = self.world.apis[0].get(&format!("/api/v1/namespaces/{}", self.namespace));
            if namespace.is_err_and(|failure| failure.code() == Some(404)) {
                return Ok(format!("objects found: 0, because there is no namespace {:?}", self.namespace));
            }
        }

        Ok(format!("objects found: {count}"))
    }

    fn check_deletions(&self, expected: &Expected) -> Result<()> {
        let Some(limit) = expected.deleted_at_most else { return Ok(()) };
        let resource = resource_name(&self.resource.plural, self.resource.group());
        let is_selected = |it: &ObjectName| {
            it.resource == resource && it.namespace == self.namespace && name_matches(&self.selection.name, &it.name)
        };

        let deletions = self.world.operator.context("there is no operator")?.deletions(is_selected);
        ensure!(deletions <= limit, "deletions by the operator: {deletions}, expected at most {limit}");
        Ok(())
    }

    fn list(&self) -> Result<Vec<Value>> {
        let mut objects = self.world.apis[0].list(&self.resource.collection(self.namespace), &self.selection.labels)?;
        objects.retain(|object| name_matches(&self.selection.name, name(object)));
        Ok(objects)
    }

    /// A fault can delay the operator that makes them, so during one they are awaited.
    fn targets(&self) -> Result<Vec<Value>> {
        if self.world.operator.is_some_and(Operator::has_fault) {
            return poll(self.world, "the selected objects", self.timeout, || self.at_least_one());
        }

        self.at_least_one()
    }

    fn at_least_one(&self) -> Result<Vec<Value>> {
        let objects = self.list()?;
        ensure!(!objects.is_empty(), "no {} matches; check the name, `labels` and `namespace`", self.resource.kind);
        Ok(objects)
    }

    fn path(&self, object: &Value) -> String {
        self.resource.path(self.namespace, name(object))
    }

    fn write(&self, request: &Request) -> Result<Result<Value, Failure>> {
        poll(self.world, "the write", self.timeout, || match self.world.apis[0].json(request) {
            Err(failure) if failure.may_clear() => Err(failure.into()),
            answer => Ok(answer),
        })
    }
}

fn name(object: &Value) -> &str {
    text(object, "/metadata/name")
}

/// The first resource in discovery's order that `kind` names, and whether it is namespaced.
fn discover(api: &Api, kind: &str) -> Result<(Resource, bool)> {
    let (wanted, group) = kind.split_once('.').unwrap_or((kind, ""));
    let is_wanted = |resource: &&Value| {
        let names = ["/name", "/singularName", "/kind"].map(|field| text(resource, field));
        let is_named = names.iter().any(|name| name.eq_ignore_ascii_case(wanted));
        !names[0].contains('/') && (is_named || items(resource, "/shortNames").iter().any(|short| short == wanted))
    };

    let groups = api.get("/apis")?;
    let groups = items(&groups, "/groups").iter().filter(|it| group.is_empty() || text(it, "/name") == group);
    let versions = groups.flat_map(|group| items(group, "/versions")).map(|version| text(version, "/groupVersion"));
    let paths = versions.map(|version| format!("/apis/{version}"));

    for path in group.is_empty().then(|| "/api/v1".to_owned()).into_iter().chain(paths) {
        let list = match api.get(&path) {
            // An aggregated API that is down must not hide the others.
            Err(failure) if matches!(failure.code(), Some(404 | 503)) => continue,
            answer => answer?,
        };
        if let Some(found) = items(&list, "/resources").iter().find(is_wanted) {
            let version = text(&list, "/groupVersion").to_owned();
            let resource = Resource::owned(version, text(found, "/name").to_owned(), text(found, "/kind").to_owned());
            return Ok((resource, found["namespaced"] == true));
        }
    }

    bail!("the cluster serves no kind {kind:?}; check its name, or add its definition to `manifests`")
}

//! The rows of a definition, and the strategy that all custom resources share.

use std::collections::BTreeSet;
use std::sync::Arc;

use quorate_api::name::Gvk;
use quorate_api::object::Object;
use quorate_api::quote::quote;
use quorate_api::resource::{Resource, Scope, Subresource, Verb, Version, table};
use quorate_apiserver_storage::Home;

use super::naming::Names;
use super::{Custom, Definition, VersionSpec};
use crate::keep::{keep, keep_in_metadata};
use crate::strategy::Generation;
use crate::{Row, Strategy};

/// In the order of upstream's discovery.
const VERBS: [Verb; 8] =
    [Verb::Delete, Verb::DeleteCollection, Verb::Get, Verb::List, Verb::Patch, Verb::Create, Verb::Update, Verb::Watch];

static STRATEGY: Strategy = Strategy {
    warnings: finalizer_warnings,
    prepare_status: |new, old| {
        let sent = std::mem::replace(new, old.clone());
        keep(new, &sent, "status");
        keep_in_metadata(new, &sent, "managedFields");
    },
    allow_unconditional_update: false,
    generation: Generation::OnContentChange,
    ..Strategy::DEFAULT
};

pub(super) fn of(definition: &Arc<Definition>, names: &Names) -> Vec<Arc<Row>> {
    // A built-in group-version is not shared.
    let is_taken = |name: &str| {
        table().rows().iter().any(|row| !row.legacy && row.group == definition.group && row.version(name).is_some())
    };
    let served = definition.versions.iter().filter(|version| version.served && !is_taken(&version.name));
    let served: Vec<&Arc<VersionSpec>> = served.collect();
    let package = definition.group.rsplit('.').collect::<Vec<_>>().join(".");
    let message = |version: &VersionSpec| format!("{package}.{}.{}", version.name, names.kind);
    let row = |spec: &Arc<VersionSpec>| {
        let gvk = Gvk::new(&definition.group, &spec.name, &names.kind);
        let resource = Resource {
            group: definition.group.clone(),
            versions: served.iter().map(|of| Version { name: of.name.clone(), message: message(of) }).collect(),
            kind: names.kind.clone(),
            list_kind: names.list_kind.clone(),
            plural: names.plural.clone(),
            singular: names.singular.clone(),
            short_names: names.short_names.clone(),
            categories: names.categories.clone(),
            scope: if definition.is_namespaced { Scope::Namespaced } else { Scope::Cluster },
            verbs: VERBS.to_vec(),
            subresources: subresources(spec, &gvk, &message(spec)),
            // To the verbs it is: they get lifted records only.
            storage: gvk,
            legacy: false,
        };
        Arc::new(Row {
            schemas: [None, None],
            version: spec.name.clone(),
            api_version: spec.api_version.clone(),
            message: message(spec),
            group_resource: resource.group_resource(),
            strategy: &STRATEGY,
            conversion: None,
            storage_message: message(spec),
            home: Home::new(&definition.group, &names.plural),
            custom: Some(Arc::new(Custom::new(definition, spec))),
            resource: Arc::new(resource),
        })
    };
    served.iter().copied().map(row).collect()
}

fn subresources(spec: &VersionSpec, own: &Gvk, message: &str) -> Vec<Subresource> {
    let part = |name: &str, kind, message: &str| Subresource {
        name: name.to_owned(),
        kind,
        verbs: vec![Verb::Get, Verb::Patch, Verb::Update],
        message: message.to_owned(),
        takes_path: false,
    };
    let status = spec.has_status.then(|| part("status", own.clone(), message));
    let scale = spec
        .scale
        .as_ref()
        .map(|_| part("scale", Gvk::new("autoscaling", "v1", "Scale"), "io.k8s.api.autoscaling.v1.Scale"));
    status.into_iter().chain(scale).collect()
}

fn finalizer_warnings(new: &Object, old: Option<&Object>) -> Vec<String> {
    let known: BTreeSet<&str> =
        old.into_iter().flat_map(Object::finalizers).chain(["kubernetes", "orphan", "foregroundDeletion"]).collect();
    let bare: BTreeSet<&str> = new.finalizers().into_iter().filter(|name| !name.contains('/')).collect();
    let warning = |name: &&str| {
        let how = if name.contains('.') { " including a path (/)" } else { "" };
        format!(
            "metadata.finalizers: {}: prefer a domain-qualified finalizer name{how} to avoid accidental conflicts with \
             other finalizer writers",
            quote(name)
        )
    };
    bare.difference(&known).map(warning).collect()
}

impl Custom {
    /// What the users of a deprecated version are told.
    pub fn deprecation(&self, kind: &str) -> Option<String> {
        if !self.spec.deprecated || self.spec.warning.is_some() {
            return self.spec.warning.clone();
        }
        let mut better = self.definition.versions.iter().take_while(|version| version.name != self.spec.name);
        let advice = better
            .find(|version| version.served && !version.deprecated)
            .map(|version| format!("; use {} {kind}", version.api_version));
        Some(format!("{} {kind} is deprecated{}", self.spec.api_version, advice.unwrap_or_default()))
    }
}

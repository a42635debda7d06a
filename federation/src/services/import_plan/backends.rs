//! The backends of an import: a Service for each cluster that its exports name, for an HTTP gateway to weigh. Pure.
//!
//! A gateway connects to endpoints itself and keeps its connections, so the service proxy's weights never apply to it.
//! It also fails the share of a backend that is missing or empty. So a backend exists whether or not its cluster exports
//! the service, and leads where the import does while that cluster cannot serve.

use std::collections::BTreeSet;

use serde_json::{Value, json};

use super::{Observed, Reach, Source, reach, shared_spec, slices_for};
use crate::client::items;
use crate::object;
use crate::services::changes::{Changes, named, owned_metadata};
use crate::services::model::{Family, Port, Properties};
use crate::services::projections::ServiceSpec;
use crate::services::{SERVICES, backend_name, import_name, label, name};

/// On a backend's Service and EndpointSlices: the cluster that it prefers.
const BACKEND_LABEL: &str = "federation.quorate.io/backend";

pub(super) fn ensure(
    observed: &Observed<'_>,
    sources: &[Source<'_>],
    merged: &Properties,
    owner: &Value,
    changes: &mut Changes,
) {
    for cluster in &merged.backends {
        let backend = backend_name(name(owner), cluster);
        changes.slices(&backend, observed.slices, slices(cluster, sources, merged, owner));

        // A Service cannot change its family; it is created again once it is gone.
        let existing = named(observed.services, &backend);
        let stored = existing.and_then(|service| object::spec::<ServiceSpec>(service).ok());
        if stored.is_some_and(|stored| Family::of_service(&stored) != merged.family) {
            changes.remove(&SERVICES, existing);
            continue;
        }

        let mut metadata = owned_metadata(&backend, owner);
        metadata["labels"] = json!({ BACKEND_LABEL: cluster });
        changes.ensure(&SERVICES, existing, json!({ "metadata": metadata, "spec": shared_spec(merged) }));
    }
    remove_except(observed, &merged.backends, changes);
}

pub(super) fn remove_except(observed: &Observed<'_>, wanted: &BTreeSet<String>, changes: &mut Changes) {
    let objects = observed.services.iter().chain(observed.slices);
    let existing: BTreeSet<&str> = objects.filter_map(|object| label(object, BACKEND_LABEL)).collect();

    for cluster in existing.into_iter().filter(|cluster| !wanted.contains(*cluster)) {
        let backend = backend_name(&observed.key.1, cluster);
        changes.remove(&SERVICES, named(observed.services, &backend));
        changes.slices(&backend, observed.slices, Vec::new());
    }
}

fn slices(cluster: &str, sources: &[Source<'_>], merged: &Properties, owner: &Value) -> Vec<Value> {
    let preferred = sources.iter().find(|source| source.export.cluster == cluster && !source.is_drained);
    let reach_of = |port: &Port| match preferred {
        Some(source) if source.capacity(port).ready > 0 => Reach::Only(cluster),
        _ => reach(sources, port, merged),
    };
    let reaches: Vec<_> = merged.ports.iter().map(reach_of).collect();

    // Otherwise each backend would repeat the endpoints of every cluster.
    let mut slices = slices_for(sources, merged, &reaches, owner);
    slices.retain(|slice| items(slice, "/endpoints").iter().any(|endpoint| endpoint["conditions"]["ready"] == true));

    for slice in &mut slices {
        let renamed = name(slice).replacen(&import_name(name(owner)), &backend_name(name(owner), cluster), 1);
        slice["metadata"]["name"] = json!(renamed);
        slice["metadata"]["labels"] = json!({ BACKEND_LABEL: cluster });
    }
    slices
}

//! The pod's volumes: unique names, exactly one source each.

use std::collections::{BTreeMap, BTreeSet};

use quorate_api::quote::quote;
use quorate_api::validate as names;
use serde_json::Value;

use super::super::super::rules::{At, Errors};
use super::{Owner, volume_sources};

/// Judges all volumes and answers the good ones by name.
pub(super) fn validate<'a>(all: &At<'a>, owner: Owner<'_>, errors: &mut Errors) -> BTreeMap<&'a str, &'a Value> {
    let mut good = BTreeMap::new();
    let made_here = claims_made_for(all, owner);
    for volume in all.items() {
        let before = errors.len();
        source(&volume, owner, errors);
        let name = volume.field("name");
        if errors.need(&name) {
            errors.invalid_each(&name, names::dns1123_label(name.text()));
        }
        if good.contains_key(name.text()) {
            errors.duplicate(&name);
        }
        if let Some(value) = volume.value().filter(|_| errors.len() == before) {
            good.insert(name.text(), value);
        }
        let claim = volume.field("persistentVolumeClaim").field("claimName");
        if made_here.contains(claim.text()) {
            errors.invalid(&claim, "must not reference a PVC that gets created for an ephemeral volume");
        }
    }
    good
}

fn claims_made_for(all: &At<'_>, owner: Owner<'_>) -> BTreeSet<String> {
    let Owner::Pod { name: pod, .. } = owner else { return BTreeSet::new() };
    if pod.is_empty() {
        return BTreeSet::new();
    }
    let ephemeral = all.items().filter(|volume| volume.field("ephemeral").is_set());
    ephemeral.map(|volume| format!("{pod}-{}", volume.field("name").text())).collect()
}

fn source(volume: &At<'_>, owner: Owner<'_>, errors: &mut Errors) {
    let name = volume.field("name");
    for (index, (kind, rule, at)) in
        volume_sources::present(volume, volume_sources::POD, errors).into_iter().enumerate()
    {
        if index == 0 {
            rule(&at, errors);
        } else {
            errors.forbidden(&at, volume_sources::TWO_SOURCES);
        }
        match (kind, owner) {
            ("iscsi", _) => volume_sources::iscsi_interface(&at, name.text(), &name, errors),
            ("ephemeral", Owner::Pod { name: pod, .. }) if index == 0 && !pod.is_empty() && !name.is_empty() => {
                let claim = format!("{pod}-{}", name.text());
                for message in names::dns1123_subdomain(&claim) {
                    errors.invalid(&name, format!("PVC name {}: {message}", quote(&claim)));
                }
            }
            _ => {}
        }
    }
}

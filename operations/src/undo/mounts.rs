//! Which claims an object uses: itself, or through the objects that it owns.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use quorate_reflector::client::{items, text};
use serde_json::Value;

use super::object::{name, owners, uid};

pub(crate) const POD_VOLUMES: [&str; 3] =
    ["/spec/volumes", "/spec/template/spec/volumes", "/spec/jobTemplate/spec/template/spec/volumes"];

pub(crate) fn ordinals(set: &Value) -> Range<u64> {
    let start = set["spec"]["ordinals"]["start"].as_u64().unwrap_or(0);
    start..start.saturating_add(set["spec"]["replicas"].as_u64().unwrap_or(1))
}

/// The ordinal for which a StatefulSet would create a claim of this name.
pub(crate) fn ordinal_of(set: &Value, claim: &str) -> Option<u64> {
    let (stem, ordinal) = claim.rsplit_once('-')?;
    let template = stem.strip_suffix(name(set))?.strip_suffix('-')?;
    let is_its = items(set, "/spec/volumeClaimTemplates").iter().any(|own| name(own) == template);
    ordinal.parse().ok().filter(|_| is_its)
}

/// Those of `claims` that the pods of `object` mount.
pub(crate) fn mounted<'a>(object: &Value, claims: &BTreeSet<&'a str>) -> BTreeSet<&'a str> {
    if object["spec"]["replicas"] == 0 {
        return BTreeSet::new();
    }

    let volumes = POD_VOLUMES.iter().flat_map(|pointer| items(object, pointer));
    let mut found: BTreeSet<&str> =
        volumes.filter_map(|volume| claims.get(text(volume, "/persistentVolumeClaim/claimName")).copied()).collect();
    if !items(object, "/spec/volumeClaimTemplates").is_empty() {
        let range = ordinals(object);
        found.extend(claims.iter().filter(|claim| ordinal_of(object, claim).is_some_and(|at| range.contains(&at))));
    }
    found
}

/// Names of claims, by the uid of each object that uses them.
#[derive(Debug)]
pub(crate) struct ClaimUsers<'a>(BTreeMap<&'a str, BTreeSet<&'a str>>);

impl<'a> ClaimUsers<'a> {
    pub(crate) fn new(claims: &[&'a Value], objects: &[&'a Value]) -> Self {
        let names: BTreeSet<&str> = claims.iter().map(|claim| name(claim)).collect();
        let by_uid: BTreeMap<&str, &Value> = objects.iter().map(|object| (uid(object), *object)).collect();

        let mut pending = Vec::new();
        for object in objects {
            pending.extend(mounted(object, &names).into_iter().map(|claim| (uid(object), claim)));
        }
        for claim in claims {
            // A StatefulSet also owns the claims of ordinals that it no longer runs.
            let users = owners(claim).iter().filter(|owner| owner["kind"] != "StatefulSet");
            pending.extend(users.map(|owner| (text(owner, "/uid"), name(claim))));
        }

        let mut users = BTreeMap::<&str, BTreeSet<&str>>::new();
        while let Some((user, claim)) = pending.pop() {
            if users.entry(user).or_default().insert(claim)
                && let Some(object) = by_uid.get(user)
            {
                pending.extend(owners(object).iter().map(|owner| (text(owner, "/uid"), claim)));
            }
        }
        Self(users)
    }

    pub(crate) fn claims_of(&self, uid: &str) -> BTreeSet<&'a str> {
        self.0.get(uid).cloned().unwrap_or_default()
    }

    pub(crate) fn is_used(&self, claim: &str) -> bool {
        self.0.values().any(|claims| claims.contains(claim))
    }
}

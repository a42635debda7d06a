//! The status that the definitions of one group should have: a name stays with whoever had it first. Pure.

use std::collections::BTreeSet;

use quorate_api::condition;
use quorate_api::quote::quote;
use quorate_api::time::Time;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::catalog::{Entry, Group};

pub(super) const APPROVAL: &str = "api-approved.kubernetes.io";
const ESTABLISHED: &str = "Established";
const NAMES_ACCEPTED: &str = "NamesAccepted";

#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
#[serde(default, rename_all = "camelCase")]
#[expect(clippy::struct_field_names, reason = "they are the API's")]
pub(super) struct Names {
    pub(super) plural: String,
    pub(super) singular: String,
    pub(super) short_names: Vec<String>,
    pub(super) kind: String,
    pub(super) list_kind: String,
    pub(super) categories: Vec<String>,
}

/// The part of a definition's status that the server keeps.
#[derive(Clone, Debug, Default, PartialEq, Deserialize, Serialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Standing {
    pub(super) accepted_names: Names,
    pub conditions: Option<Vec<Value>>,
}

impl Standing {
    pub fn is_established(&self) -> bool {
        self.holds(ESTABLISHED)
    }

    fn holds(&self, kind: &str) -> bool {
        self.conditions.iter().flatten().any(|own| own["type"] == kind && own["status"] == "True")
    }

    pub fn set(&mut self, kind: &str, holds: bool, reason: &str, message: &str, now: Time) {
        let new = condition::new(kind, condition::status(holds), reason, message, now);
        condition::set(self.conditions.get_or_insert_default(), new);
    }
}

/// The names that are given away in a group.
#[derive(Default)]
struct Taken<'a> {
    resources: BTreeSet<&'a str>,
    kinds: BTreeSet<&'a str>,
}

/// The definitions whose status should change, and to what. The changes can be made in any order.
pub fn plan(group: &Group, now: Time) -> Vec<(&Entry, Standing)> {
    let mut entries: Vec<&Entry> = group.values().map(AsRef::as_ref).collect();
    let has_names =
        |entry: &Entry| entry.wanted == entry.standing.accepted_names && entry.standing.holds(NAMES_ACCEPTED);
    entries.retain(|entry| !has_names(entry) || !entry.standing.is_established() || entry.approval.is_some());
    entries.sort_by_key(|entry| entry.revision);
    let (mut taken, mut changes) = (None, Vec::new());
    for entry in entries {
        let mut standing = entry.standing.clone();
        if let Some(approval) = &entry.approval {
            // Validation lets no third kind of annotation in.
            let (holds, reason, message) = if approval.starts_with("unapproved") {
                (false, "UnapprovedAnnotation", format!("not approved: {}", quote(approval)))
            } else {
                (true, "ApprovedAnnotation", format!("approved in {approval}"))
            };
            standing.set("KubernetesAPIApprovalPolicyConformant", holds, reason, &message, now);
        }
        if !has_names(entry) {
            match taken.get_or_insert_with(|| Taken::of(group)).grant(&entry.wanted, &mut standing.accepted_names) {
                Some((reason, message)) => standing.set(NAMES_ACCEPTED, false, reason, &message, now),
                None => standing.set(NAMES_ACCEPTED, true, "NoConflicts", "no conflicts found", now),
            }
        }
        if !standing.is_established() {
            let (holds, reason, message) = match (standing.holds(NAMES_ACCEPTED), entry.has_bad_roots) {
                (false, _) => (false, "NotAccepted", "not all names are accepted"),
                (true, true) => (false, "InvalidCABundle", "The conversion webhook CABundle is invalid"),
                (true, false) => (true, "InitialNamesAccepted", "the initial names have been accepted"),
            };
            standing.set(ESTABLISHED, holds, reason, message, now);
        }
        if standing != entry.standing {
            changes.push((entry, standing));
        }
    }
    changes
}

impl<'a> Taken<'a> {
    fn of(group: &'a Group) -> Self {
        let mut taken = Self::default();
        for names in group.values().map(|entry| &entry.standing.accepted_names) {
            taken
                .resources
                .extend([&names.plural, &names.singular].into_iter().chain(&names.short_names).map(String::as_str));
            taken.kinds.extend([names.kind.as_str(), names.list_kind.as_str()]);
        }
        taken
    }

    /// Gives what is free of `wanted`; returns reason and message of the last refusal.
    fn grant(&mut self, wanted: &'a Names, own: &mut Names) -> Option<(&'static str, String)> {
        use std::slice::from_ref as one;
        let (mut refusal, mut granted) = (None, Self::default());
        let mut ask = |reason: &'static str, is_kind: bool, wanted: &'a [String], own: &[String]| {
            let (taken, granted) =
                if is_kind { (&self.kinds, &mut granted.kinds) } else { (&self.resources, &mut granted.resources) };
            let own: BTreeSet<&String> = own.iter().collect();
            let used = wanted.iter().filter(|name| taken.contains(name.as_str()) && !own.contains(name));
            let used: Vec<String> = used.map(|name| format!("{} is already in use", quote(name))).collect();
            match used.as_slice() {
                [] => granted.extend(wanted.iter().map(String::as_str)),
                [only] => refusal = Some((reason, only.clone())),
                many => refusal = Some((reason, format!("[{}]", many.join(", ")))),
            }
            used.is_empty()
        };
        if ask("PluralConflict", false, one(&wanted.plural), one(&own.plural)) {
            own.plural.clone_from(&wanted.plural);
        }
        if ask("SingularConflict", false, one(&wanted.singular), one(&own.singular)) {
            own.singular.clone_from(&wanted.singular);
        }
        if ask("ShortNamesConflict", false, &wanted.short_names, &own.short_names) {
            own.short_names.clone_from(&wanted.short_names);
        }
        if ask("KindConflict", true, one(&wanted.kind), one(&own.kind)) {
            own.kind.clone_from(&wanted.kind);
        }
        if ask("ListKindConflict", true, one(&wanted.list_kind), one(&own.list_kind)) {
            own.list_kind.clone_from(&wanted.list_kind);
        }
        own.categories.clone_from(&wanted.categories);
        self.resources.extend(granted.resources);
        self.kinds.extend(granted.kinds);
        refusal
    }
}

//! The parts of metadata that are the server's.

use std::collections::BTreeSet;
use std::num::{IntErrorKind, ParseIntError};

use jiff::Timestamp;
use quorate_api::field::{FieldError, FieldPath};
use quorate_api::name::{GroupKind, GroupResource};
use quorate_api::object::Object;
use quorate_api::quote::quote;
use quorate_api::status::Status;
use quorate_api::time::Time;
use quorate_apiserver_registry::Row;
use quorate_apiserver_registry::display::text_at;
use quorate_apiserver_registry::keep::keep;
use quorate_apiserver_registry::printed::same_field;
use quorate_apiserver_registry::strategy::{Generation, Strategy};
use quorate_env::Random;

use crate::verb::apply::failed;

/// A generated name is a prefix of at most so many bytes …
const GENERATED_PREFIX_BYTES: usize = 58;
/// … and so many random letters.
const GENERATED_SUFFIX: usize = 5;

/// Takes from a new object what is the server's to give.
pub(super) fn begin_create(object: &mut Object, namespace: &str, row: &Row) -> Result<(), Status> {
    let metadata = object.metadata_mut();
    for field in
        ["resourceVersion", "uid", "creationTimestamp", "deletionTimestamp", "deletionGracePeriodSeconds", "selfLink"]
    {
        metadata.remove(field);
    }
    place(object, namespace, row)
}

/// Sets what a new object gets from the server. Tells whether its name was generated.
pub(super) fn identify(object: &mut Object, row: &Row, random: &Random, now: Timestamp) -> bool {
    object.set_uid(Some(&random.uuid().to_string()));
    object.set_creation_timestamp(Some(Time::from_timestamp(now)));
    let generated = object.name().is_empty() && object.generate_name().is_some();
    if generated {
        generate_name(object, row, random);
    }
    generated
}

/// The object lives where the path says.
pub(crate) fn place(object: &mut Object, namespace: &str, row: &Row) -> Result<(), Status> {
    const MISMATCH: &str = "the namespace of the provided object does not match the namespace sent on the request";
    match object.namespace() {
        Some(own) if row.namespaced() && own != namespace => Err(Status::bad_request(MISMATCH)),
        _ => {
            object.set_namespace(row.namespaced().then_some(namespace));
            Ok(())
        }
    }
}

fn generate_name(object: &mut Object, row: &Row, random: &Random) {
    let prefix = object.generate_name().unwrap_or_default();
    let end = (0..=prefix.len().min(GENERATED_PREFIX_BYTES)).rev().find(|at| prefix.is_char_boundary(*at)).unwrap_or(0);
    let name =
        format!("{}{}", &prefix[..end], random.suffix(if row.strategy.random_suffix { GENERATED_SUFFIX } else { 0 }));
    object.set_name(&name);
}

pub(super) fn set_first_generation(object: &mut Object, rule: Generation) {
    object.set_generation(match rule {
        Generation::None | Generation::OnLaterSpecChange => object.generation(),
        Generation::Fixed
        | Generation::OnContentChange
        | Generation::OnSpecChange
        | Generation::OnSpecOrAnnotations
        | Generation::OnSpecOrLabels => 1,
    });
}

/// The resourceVersion that an object names; 0 if none.
pub(super) fn named_revision(object: &Object) -> Result<u64, Status> {
    let text = object.resource_version().unwrap_or("0");
    text.parse().map_err(|error: ParseIntError| {
        let why = if *error.kind() == IntErrorKind::PosOverflow { "value out of range" } else { "invalid syntax" };
        failed(format!("strconv.ParseUint: parsing {}: {why}", quote(text)))
    })
}

/// Drops owner references that repeat an earlier one exactly, and returns the warning about them.
pub(super) fn merge_repeated_owners(object: &mut Object, after_mutation: bool) -> Option<String> {
    let owners = object.get_mut("/metadata/ownerReferences")?.as_array_mut().filter(|owners| owners.len() > 1)?;
    let (mut seen, mut repeated) = (BTreeSet::new(), Vec::new());
    owners.retain(|owner| {
        let is_first = seen.insert(owner.to_string());
        if !is_first {
            repeated.push(owner["uid"].as_str().unwrap_or_default().to_owned());
        }
        is_first
    });
    let when = if after_mutation { " after mutating admission happens" } else { "" };
    (!repeated.is_empty()).then(|| {
        format!(
            ".metadata.ownerReferences contains duplicate entries{when}; API server dedups owner references in 1.20+, \
             and may reject such requests as early as 1.24; please fix your requests; duplicate UID(s) observed: {}",
            repeated.join(", ")
        )
    })
}

/// The uid in an object that is sent whole is a precondition.
pub(super) fn check_uid(new: &Object, old: &Object, resource: &GroupResource) -> Result<(), Status> {
    match (new.uid(), old.uid()) {
        (Some(wanted), Some(uid)) if wanted != uid => {
            let why = format!("Precondition failed: UID in precondition: {wanted}, UID in object meta: {uid}");
            Err(Status::conflict(resource, old.name(), why))
        }
        _ => Ok(()),
    }
}

/// Fills in the server's fields from the old object, and refuses an update based on another version. A uid or a deletion
/// that the client has made up is left for validation to refuse.
pub(super) fn begin_update(new: &mut Object, old: &Object, row: &Row) -> Result<(), Status> {
    match named_revision(new)? {
        named if named == named_revision(old)? => {}
        1.. => return Err(Status::modified(&row.group_resource, old.name())),
        _ if row.strategy.allow_unconditional_update => new.set_resource_version(old.resource_version()),
        _ => {
            let path = FieldPath::new("metadata").child("resourceVersion");
            let error = FieldError::invalid(&path, 0, "must be specified for an update");
            let kind = GroupKind::new(&row.group_resource.group, &row.group_resource.resource);
            return Err(Status::invalid(&kind, old.name(), &[error]));
        }
    }
    if new.namespace().is_none() {
        new.set_namespace(old.namespace());
    }
    if new.uid().is_none() {
        new.set_uid(old.uid());
    }
    new.set_creation_timestamp(old.creation_timestamp());
    new.set_deletion_timestamp(old.deletion_timestamp().or(new.deletion_timestamp()));
    new.set_deletion_grace_period_seconds(new.deletion_grace_period_seconds().or(old.deletion_grace_period_seconds()));
    new.set_generation(old.generation());
    new.metadata_mut().remove("selfLink");
    Ok(())
}

/// An update of the status changes nothing else but what clients set in metadata; some kinds keep that too.
pub(super) fn keep_all_but_status(new: &mut Object, old: &Object) {
    let fields: Vec<String> = new.as_map().keys().chain(old.as_map().keys()).cloned().collect();
    for field in fields.iter().filter(|field| !matches!(field.as_str(), "metadata" | "status")) {
        keep(new, old, field);
    }
}

/// Generation grows by one when what counts for the kind has changed. Both objects are in canonical form, in which
/// equal things are spelled alike.
pub(super) fn bump_generation(new: &mut Object, old: &Object, rule: Generation) {
    let beside = |field: &str| {
        let of = |object: &Object| object.metadata().and_then(|metadata| metadata.get(field)).cloned();
        of(new) != of(old)
    };
    let changed = match rule {
        Generation::None | Generation::Fixed => false,
        Generation::OnSpecChange | Generation::OnLaterSpecChange => content_changed(new, old),
        Generation::OnContentChange => content_changed(new, old) || new.get("/status") != old.get("/status"),
        Generation::OnSpecOrAnnotations => content_changed(new, old) || beside("annotations"),
        Generation::OnSpecOrLabels => content_changed(new, old) || beside("labels"),
    };
    if changed {
        new.set_generation(old.generation() + 1);
    }
}

/// Whether anything but metadata and status differs.
fn content_changed(new: &Object, old: &Object) -> bool {
    let counts = |(field, _): &(&String, &serde_json::Value)| !matches!(field.as_str(), "metadata" | "status");
    let schema = quorate_api::schema::for_version_kind(text_at(old, "/apiVersion"), text_at(old, "/kind"));
    let (new, old) = (new.as_map(), old.as_map());
    new.iter().filter(counts).count() != old.iter().filter(counts).count()
        || new.iter().filter(counts).any(|(name, value)| {
            let field = schema.and_then(|schema| schema.field(name));
            old.get(name)
                .is_none_or(|before| before != value && field.is_none_or(|field| !same_field(field, before, value)))
        })
}

/// Whether nothing keeps a deleted object alive any more.
pub(super) fn is_done_deleting(object: &Object, strategy: &Strategy) -> bool {
    object.is_deleting()
        && object.finalizers().is_empty()
        && object.deletion_grace_period_seconds().unwrap_or(0) == 0
        && !(strategy.holds_deletion)(object)
}

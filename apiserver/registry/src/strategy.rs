//! What differs between kinds: a struct of functions with defaults. Verbs are generic; a kind overrides fields here.

use std::fmt;
use std::future::Future;
use std::pin::Pin;

use jiff::Timestamp;
use quorate_api::field::FieldError;
use quorate_api::object::Object;
use quorate_api::status::Status;
use quorate_api::time::Time;
use serde_json::Value;

use super::guard::{GuardRequest, Guards};

/// When `metadata.generation` grows. Creation always sets it to 1 for kinds that have one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Generation {
    /// The kind has none.
    None,
    /// It stays 1.
    Fixed,
    /// By one when anything outside metadata changes, unless through `/status`.
    OnContentChange,
    /// By one when anything outside metadata and status changes.
    OnSpecChange,
    /// Likewise, but a new object has none.
    OnLaterSpecChange,
    /// By one when anything outside metadata and status changes, and when an annotation changes: a deployment's are copied to its replica sets.
    OnSpecOrAnnotations,
    /// Likewise, and when a label changes: an endpoint slice's tell whose it is.
    OnSpecOrLabels,
}

/// What becomes of the dependents of a deleted object when nobody says.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Dependents {
    /// They are deleted; but through the versions listed they are orphaned, because the first clients of those
    /// versions deleted them themselves.
    DeletedBut(&'static [&'static str]),
    /// An object of the kind has none, and no policy leaves a finalizer in it.
    Never,
}

/// A column of `kubectl get`; `priority` 0 is always shown, others with `-o wide`.
#[derive(Clone, Copy, Debug)]
pub struct Column {
    pub name: &'static str,
    /// `string`, `integer`, `number` or `boolean`; custom resources also have `date`.
    pub kind: &'static str,
    /// `name` for the name column, else empty.
    pub format: &'static str,
    pub description: &'static str,
    pub priority: i32,
}

impl Column {
    pub const fn new(name: &'static str, kind: &'static str, priority: i32) -> Self {
        Self { name, kind, format: "", description: "", priority }
    }
}

/// Maps one version of a kind to and from its stored form. Must not fail: what has no counterpart is dropped.
#[derive(Clone, Copy, Debug)]
pub struct Conversion {
    pub to_storage: fn(&mut Object),
    pub from_storage: fn(&mut Object),
}

/// Extra compares and operations for a write's transaction (allocations, ledgers); may read the store.
pub type GuardFn = for<'a> fn(GuardRequest<'a>) -> Pin<Box<dyn Future<Output = Result<Guards, Status>> + Send + 'a>>;

/// Fills in what a write needs of a shared pool; reads the store and changes nothing in it.
pub type AllocateFn = for<'a> fn(GuardRequest<'a>) -> Pin<Box<dyn Future<Output = Result<(), Status>> + Send + 'a>>;

/// The behaviour of one kind. All functions see the storage version and are pure, except `allocate` and `guards`.
#[derive(Clone, Copy)]
pub struct Strategy {
    /// Fills in the defaults that are the time of the write.
    pub default_times: fn(&mut Object, now: Time),
    /// Fills in upstream's defaults.
    pub default: fn(&mut Object),
    /// Normalises a new object after admission: clears status, folds write-only fields.
    pub prepare_create: fn(&mut Object),
    /// Likewise for an update of the main resource; by default the old status is kept where the kind has `/status`.
    pub prepare_update: fn(new: &mut Object, old: &Object),
    /// Everything wrong with a new object beyond its metadata.
    pub validate_create: fn(&Object) -> Vec<FieldError>,
    pub validate_update: fn(new: &Object, old: &Object) -> Vec<FieldError>,
    /// What is wrong with a name, in upstream's words; the flag says that it is a generateName prefix.
    pub validate_name: fn(name: &str, prefix: bool) -> Vec<String>,
    /// Whether an update is held to that rule for its generateName, too, as upstream does for half of the kinds.
    pub rechecks_prefix: bool,
    /// Whether validation compiles what a user wrote, and so is kept off the threads that answer requests.
    pub compiles: bool,
    pub warnings: fn(new: &Object, old: Option<&Object>) -> Vec<String>,
    /// What every user of a kind on its way out is told, whatever the verb.
    pub deprecated: Option<&'static str>,
    /// Normalises an update of `/status`; the generic part has already kept old spec and metadata.
    pub prepare_status: fn(new: &mut Object, old: &Object),
    pub validate_status: fn(new: &Object, old: &Object) -> Vec<FieldError>,
    /// Whether the object can be had as a Table through `/status` and its other subresources, too.
    pub subresources_have_tables: bool,
    /// All columns, `Name` and `Age` included.
    pub columns: &'static [Column],
    pub cells: fn(&Object, now: Timestamp) -> Vec<Value>,
    /// The `TableRowCondition` of a row that has one.
    pub row_condition: fn(&Object) -> Option<Value>,
    /// Labels that this version refuses in field selectors, by prefix, although objects have values for them.
    pub unselectable: &'static [&'static str],
    /// Values of field selectors beyond `metadata.name` and `metadata.namespace`; the same labels for every object.
    pub field_labels: fn(&Object) -> Vec<(&'static str, String)>,
    /// Whether a PUT without resourceVersion overwrites whatever is there.
    pub allow_unconditional_update: bool,
    /// Whether a PUT of an absent object creates it.
    pub allow_create_on_update: bool,
    pub generation: Generation,
    pub dependents: Dependents,
    /// For kinds deleted in two steps: the seconds to wait, from the caller's wish; 0 deletes at once.
    pub graceful_delete: Option<fn(&Object, wish: Option<i64>) -> i64>,
    /// Whether something beside finalizers keeps a deleted object alive (a namespace's content).
    pub holds_deletion: fn(&Object) -> bool,
    /// Marks an object whose deletion has begun, beyond its deletionTimestamp.
    pub mark_deleting: fn(&mut Object),
    /// All that the first delete does, whatever its options.
    pub begin_deletion: Option<fn(&mut Object, now: Time)>,
    /// Upstream deletes namespaces by code of their own: `orphanDependents: false` means the foreground, and failed
    /// preconditions are worded as those of an update.
    pub deletes_as_namespace: bool,
    /// Whether a delete answers the object instead of a `Status`.
    pub return_deleted_object: bool,
    /// Whether a create keeps the status that the caller sent (nodes register with theirs).
    pub keep_status_on_create: bool,
    /// Why upstream cannot convert the object to its internal version, in which some annotations are fields.
    pub unconvertible: fn(&Object) -> Option<String>,
    /// Whether a generated name is more than its `generateName`.
    pub random_suffix: bool,
    /// A pointer to the labels that a new object without any gets, once it is prepared.
    pub labels_from: Option<&'static str>,
    /// In place of `warnings`, for an update of `/status`.
    pub status_warnings: fn(&Object) -> Vec<String>,
    /// What a delete that names no propagation policy is told.
    pub orphaning_warning: Option<&'static str>,
    /// Runs between mutating admission and `prepare_create` or `prepare_update`. `guards` claims what it chose; if that
    /// loses a race, the write begins again.
    pub allocate: Option<AllocateFn>,
    pub guards: Option<GuardFn>,
    /// `guards` never changes the object, so a create keeps no copy for its next attempt.
    pub guards_only_read: bool,
    /// Seconds after which an object of this kind disappears by itself.
    pub ttl_seconds: Option<u32>,
}

impl fmt::Debug for Strategy {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Strategy").field("generation", &self.generation).finish_non_exhaustive()
    }
}

/// The columns of a kind that names none.
pub(crate) const DEFAULT_COLUMNS: &[Column] = &[
    Column { name: "Name", kind: "string", format: "name", description: NAME_DESCRIPTION, priority: 0 },
    Column { name: "Age", kind: "string", format: "", description: AGE_DESCRIPTION, priority: 0 },
];
pub(crate) const NAME_DESCRIPTION: &str = "The object's name, unique among objects of its kind in its namespace.";
pub(crate) const AGE_DESCRIPTION: &str = "When the object was created.";

impl Strategy {
    /// A kind without rules of its own. Kinds write `Strategy { validate_create: …, ..Strategy::DEFAULT }`.
    pub const DEFAULT: Self = Self {
        default_times: |_, _| {},
        default: |_| {},
        prepare_create: |_| {},
        prepare_update: |_, _| {},
        validate_create: |_| Vec::new(),
        validate_update: |_, _| Vec::new(),
        validate_name: quorate_api::validate::name_is_dns_subdomain,
        rechecks_prefix: false,
        compiles: false,
        warnings: |_, _| Vec::new(),
        deprecated: None,
        prepare_status: |_, _| {},
        validate_status: |_, _| Vec::new(),
        subresources_have_tables: true,
        columns: DEFAULT_COLUMNS,
        cells: default_cells,
        row_condition: |_| None,
        unselectable: &[],
        field_labels: |_| Vec::new(),
        allow_unconditional_update: true,
        allow_create_on_update: false,
        generation: Generation::None,
        dependents: Dependents::DeletedBut(&[]),
        graceful_delete: None,
        holds_deletion: |_| false,
        mark_deleting: |_| {},
        begin_deletion: None,
        deletes_as_namespace: false,
        return_deleted_object: false,
        keep_status_on_create: false,
        unconvertible: |_| None,
        random_suffix: true,
        labels_from: None,
        status_warnings: |_| Vec::new(),
        orphaning_warning: None,
        allocate: None,
        guards: None,
        guards_only_read: false,
        ttl_seconds: None,
    };
}

fn default_cells(object: &Object, now: Timestamp) -> Vec<Value> {
    vec![Value::from(object.name()), crate::table::age(object, now)]
}

impl Strategy {
    /// Of a create, or of an update of the main resource.
    pub async fn validate(&'static self, new: &Object, old: Option<&Object>) -> Vec<FieldError> {
        let judge = move |new: &Object, old: Option<&Object>| match old {
            Some(old) => (self.validate_update)(new, old),
            None => (self.validate_create)(new),
        };
        if !self.compiles {
            return judge(new, old);
        }
        if let Some(excess) = super::expression_budget::excess(new, old) {
            return vec![excess];
        }
        let share = match new.get("/metadata/namespace").and_then(Value::as_str) {
            Some(namespace) => Some(super::expression_budget::NAMESPACE_SHARES.acquire(namespace).await),
            None => None,
        };
        let (new, old) = (new.clone(), old.cloned());
        Box::pin(crate::expression_budget::aside(&super::expression_budget::COMPILATIONS, move || {
            let _until_done = share;
            judge(&new, old.as_ref())
        }))
        .await
    }
}

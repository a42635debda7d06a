//! Who manages an object: `metadata.managedFields` read and written.

use std::collections::BTreeMap;
use std::fmt;

use serde_json::{Map, Value};
use thiserror::Error;

use super::remove::reconciled;
use super::{BadFields, FieldSet, Versions};
use crate::object::Operation;
use crate::quote::quote;
use crate::time::Time;

/// The only form of field sets there is.
pub(super) const FIELDS_TYPE: &str = "FieldsV1";
/// More managers by update than this, and the oldest become one.
pub const MAX_UPDATE_MANAGERS: usize = 10;
/// The name of the manager that the oldest become.
const ANCIENT: &str = "ancient-changes";
/// The name of those who have none.
const UNKNOWN: &str = "unknown";

/// Who owns fields. One name can stand for many managers: by operation, version and door.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Manager {
    pub name: String,
    pub operation: Operation,
    /// Empty for appliers: they stay who they are when they change to another version.
    pub api_version: String,
    pub subresource: String,
}

/// What a manager owns.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Owned {
    pub fields: FieldSet,
    /// The version that the paths are of.
    pub api_version: String,
    pub time: Option<Time>,
}

/// All managers of an object.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Managed(pub(super) BTreeMap<Manager, Owned>);

/// Why an entry of `metadata.managedFields` cannot be read.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum BadEntry {
    #[error("operation must be `Apply` or `Update`")]
    Operation,
    #[error("apiVersion must not be empty")]
    ApiVersion,
    #[error("missing fieldsType in managed fields entry {0}")]
    NoFieldsType(usize),
    #[error("invalid fieldsType {found:?} in managed fields entry {at}")]
    FieldsType { found: String, at: usize },
    #[error(transparent)]
    Fields(#[from] BadFields),
}

/// What a writer says about the managers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Given {
    /// Nothing that can be read: the live object's managers stay.
    Nothing,
    /// That there are none.
    Reset,
    Managers(Managed),
}

impl Given {
    /// Reads `metadata.managedFields` of a write.
    pub fn read(field: Option<&Value>) -> Self {
        let Some(Value::Array(entries)) = field else { return Self::Nothing };
        let is_zero = |value: &Value| value.is_null() || value.as_str() == Some("");
        let is_empty = match entries.as_slice() {
            [] => true,
            [Value::Object(only)] => only.values().all(is_zero),
            [only] => only.is_null(),
            _ => false,
        };
        if is_empty {
            return Self::Reset;
        }
        match Managed::read(field) {
            Ok(managed) if !managed.is_empty() => Self::Managers(managed),
            _ => Self::Nothing,
        }
    }
}

impl Managed {
    /// Reads `metadata.managedFields`.
    pub fn read(field: Option<&Value>) -> Result<Self, BadEntry> {
        let entries = field.and_then(Value::as_array).into_iter().flatten();
        entries.enumerate().map(|(at, entry)| read_entry(entry, at)).collect::<Result<_, _>>().map(Self)
    }

    /// As the value of `metadata.managedFields`; `None` if there are none.
    pub fn write(&self) -> Option<Value> {
        if self.0.is_empty() {
            return None;
        }
        let mut sorted: Vec<(&Manager, &Owned)> = self.0.iter().collect();
        sorted.sort_by_key(|(manager, owned)| (manager.operation, seconds(owned), &manager.name, &owned.api_version));
        Some(Value::Array(sorted.into_iter().map(|(manager, owned)| write_entry(manager, owned)).collect()))
    }

    /// With the fields as the schemas of today tell them apart.
    #[must_use]
    pub fn reconciled(mut self, versions: &dyn Versions) -> Self {
        self.0.retain(|_, owned| {
            // A manager of a version that is not served owns nothing that could be told.
            let Some(shape) = versions.shape(&owned.api_version) else { return false };
            owned.fields = reconciled(&owned.fields, shape);
            true
        });
        self
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub fn iter(&self) -> impl Iterator<Item = (&Manager, &Owned)> {
        self.0.iter()
    }

    pub fn get(&self, manager: &Manager) -> Option<&Owned> {
        self.0.get(manager)
    }

    pub fn insert(&mut self, manager: Manager, owned: Owned) {
        self.0.insert(manager, owned);
    }

    pub fn remove(&mut self, manager: &Manager) -> Option<Owned> {
        self.0.remove(manager)
    }

    /// Makes the oldest managers by update one, until there are not too many; one for each version.
    pub(super) fn cap(&mut self) {
        let mut updaters: Vec<Manager> =
            self.0.keys().filter(|manager| manager.operation == Operation::Update).cloned().collect();
        let mut left = updaters.len();
        if left <= MAX_UPDATE_MANAGERS {
            return;
        }
        updaters.sort_by(|one, other| {
            let time = |manager: &Manager| self.0.get(manager).map_or(0, seconds);
            time(one).cmp(&time(other)).then_with(|| one.cmp(other))
        });
        let mut first_of_version: BTreeMap<String, Manager> = BTreeMap::new();
        let mut gathered: BTreeMap<Manager, Vec<FieldSet>> = BTreeMap::new();
        for manager in updaters {
            if left <= MAX_UPDATE_MANAGERS {
                break;
            }
            let version = manager.api_version.clone();
            let Some(first) = first_of_version.get(&version) else {
                first_of_version.insert(version, manager);
                continue;
            };
            let bucket = Manager::new(ANCIENT, Operation::Update, &version, "");
            if !self.0.contains_key(&bucket)
                && let Some(owned) = self.0.remove(first)
            {
                self.0.insert(bucket.clone(), owned);
            }
            let Some(owned) = self.0.remove(&manager) else { continue };
            if let Some(ancient) = self.0.get_mut(&bucket) {
                ancient.time = owned.time;
                gathered.entry(bucket).or_default().push(owned.fields);
            } else {
                // The bucket itself is among the oldest.
                self.0.insert(bucket, owned);
            }
            left -= 1;
        }
        for (bucket, sets) in gathered {
            self.0.entry(bucket).and_modify(|ancient| ancient.fields.absorb(sets.into_iter().collect()));
        }
    }
}

impl Manager {
    pub fn new(name: &str, operation: Operation, api_version: &str, subresource: &str) -> Self {
        let api_version = match operation {
            Operation::Apply => String::new(),
            Operation::Update => api_version.to_owned(),
        };
        let name = if name.is_empty() { UNKNOWN } else { name };
        Self { name: name.to_owned(), operation, api_version, subresource: subresource.to_owned() }
    }
}

fn seconds(owned: &Owned) -> i64 {
    owned.time.map_or(0, |time| time.timestamp().as_second())
}

fn read_entry(entry: &Value, at: usize) -> Result<(Manager, Owned), BadEntry> {
    let text = |name| entry.get(name).and_then(Value::as_str).unwrap_or_default();
    let operation = match text("operation") {
        "Apply" => Operation::Apply,
        "Update" => Operation::Update,
        _ => return Err(BadEntry::Operation),
    };
    let api_version = text("apiVersion");
    if api_version.is_empty() {
        return Err(BadEntry::ApiVersion);
    }
    match text("fieldsType") {
        FIELDS_TYPE => {}
        "" => return Err(BadEntry::NoFieldsType(at)),
        other => return Err(BadEntry::FieldsType { found: other.to_owned(), at }),
    }
    let fields = match entry.get("fieldsV1") {
        None | Some(Value::Null) => FieldSet::default(),
        Some(fields) => FieldSet::from_json(fields)?,
    };
    let time = Time::parse(text("time")).ok();
    // A name that is missing is kept so.
    let mut manager = Manager::new(text("manager"), operation, api_version, text("subresource"));
    text("manager").clone_into(&mut manager.name);
    Ok((manager, Owned { fields, api_version: api_version.to_owned(), time }))
}

fn write_entry(manager: &Manager, owned: &Owned) -> Value {
    let mut entry = Map::new();
    let mut put = |name: &str, text: &str| {
        if !text.is_empty() {
            entry.insert(name.to_owned(), Value::from(text));
        }
    };
    put("manager", &manager.name);
    put("operation", operation_name(manager.operation));
    put("apiVersion", &owned.api_version);
    put("fieldsType", FIELDS_TYPE);
    put("subresource", &manager.subresource);
    if let Some(time) = owned.time {
        put("time", &time.to_string());
    }
    entry.insert("fieldsV1".to_owned(), owned.fields.to_json());
    Value::Object(entry)
}

pub(super) fn operation_name(operation: Operation) -> &'static str {
    match operation {
        Operation::Apply => "Apply",
        Operation::Update => "Update",
    }
}

/// As messages about conflicts name it.
impl fmt::Display for Manager {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&quote(&self.name))?;
        if !self.subresource.is_empty() {
            write!(f, " with subresource {}", quote(&self.subresource))?;
        }
        if self.operation == Operation::Update {
            write!(f, " using {}", self.api_version)?;
        }
        Ok(())
    }
}

//! Which objects a list, watch or deletecollection is about.

use std::collections::BTreeMap;
use std::ops::Deref;
use std::sync::Arc;

use bytes::Bytes;
use quorate_api::selector::{FieldSelector, LabelSelector, ShardKey, ShardSelector};
use quorate_api::status::Status;
use quorate_apiserver_registry::Row;
use quorate_apiserver_storage::Version;
use quorate_apiserver_storage::continuation::Continuation;
use quorate_apiserver_storage::pods_by_node::NODE_NAME;
use quorate_apiserver_storage::stored::{LabelsOf, field_of};
use quorate_raft_store::{Facet, key_after};

use super::read::unexpected;
use crate::call::Call;
use crate::convert_on_read::Lifter;
use crate::memory::Account;

/// Fields that watches are found by where they pin one, the most telling first. A namespace, and a name within one, are
/// ranges of keys.
const FACETS: [Facet; 2] = [
    Facet { name: "metadata.name", read: |key, _value| key.rsplit(|byte| *byte == b'/').next() },
    Facet { name: NODE_NAME, read: |_key, value| field_of(value, NODE_NAME) },
];

/// Each term passes over an object's labels. Beyond so many they are looked up in a map, or the work would be the product
/// of two numbers that a client chooses.
const FEW_TERMS: usize = 16;

/// The selectors of a request and the keys they leave.
#[derive(Clone, Debug)]
pub(crate) struct Selection {
    labels: LabelSelector,
    fields: FieldSelector,
    pub(crate) shard: Option<ShardSelector>,
    /// The keys to look at; a single one where a selector or the path names the object.
    pub(crate) start: Bytes,
    pub(crate) end: Bytes,
    /// The length of the selectors, which the work on each object grows with.
    pub(crate) text_bytes: usize,
    /// Where these are all pods of one node.
    pub(crate) node: Option<String>,
    /// Selectors judge lifted records.
    pub(crate) lifter: Lifter,
    /// Pays for what is read.
    pub(crate) memory: Account,
    prefix_len: usize,
    namespaced: bool,
}

impl Selection {
    pub(crate) fn parse(call: &Call, row: &Arc<Row>) -> Result<Self, Status> {
        let labels = LabelSelector::parse(call.query.get("labelSelector"))
            .map_err(|error| Status::bad_request(error.to_string()))?;
        let fields = FieldSelector::parse(call.query.get("fieldSelector"))
            .map_err(|error| Status::bad_request(error.to_string()))?;
        if let Some(term) = fields.terms().iter().find(|term| !is_supported(row, &term.field)) {
            return Err(Status::bad_request(unsupported(row, &term.field)));
        }
        let name = call.info.name.as_str();
        if !name.is_empty() && !fields.is_everything() && fields.exact_value("metadata.name") != Some(name) {
            return Err(Status::bad_request("fieldSelector metadata.name doesn't match requested name"));
        }
        let shard = Some(call.query.get("shardSelector")).filter(|text| !text.is_empty());
        let shard = shard.map(ShardSelector::parse).transpose().map_err(unexpected)?;
        let namespace = call.info.namespace.as_str();
        let named =
            if call.info.name.is_empty() { exact(&fields, "metadata.name") } else { Some(call.info.name.as_str()) };
        let namespace = match exact(&fields, "metadata.namespace") {
            Some(selected) if namespace.is_empty() && row.namespaced() => selected,
            _ => namespace,
        };
        let (start, end) = match named {
            Some(name) if !row.namespaced() || !namespace.is_empty() => {
                let key = row.home.object(namespace, name);
                (key.clone(), key_after(&key))
            }
            _ => row.home.range(namespace),
        };
        let prefix_len = row.home.object("", "").len();
        let text_bytes = ["labelSelector", "fieldSelector"].iter().map(|name| call.query.get(name).len()).sum();
        let node = exact(&fields, NODE_NAME).filter(|_| row.is("", "pods") && namespace.is_empty()).map(str::to_owned);
        let lifter = Lifter { server: call.server.clone(), row: Arc::clone(row) };
        Ok(Self {
            labels,
            fields,
            shard,
            start,
            end,
            text_bytes,
            node,
            lifter,
            memory: call.memory.clone(),
            prefix_len,
            namespaced: row.namespaced(),
        })
    }

    /// Goes on where an earlier page of the same list ended.
    pub(crate) fn continue_at(&mut self, row: &Row, continuation: &Continuation) -> Result<(), Status> {
        let from = row.home.absolute(&continuation.start);
        if from < self.start || from > self.end {
            return Err(Status::bad_request(
                "invalid continue token: continue key is not valid: it is of another list",
            ));
        }
        self.start = from;
        Ok(())
    }

    /// Whether every object of the range is wanted.
    pub(crate) fn is_everything(&self) -> bool {
        self.labels.is_everything() && self.fields.is_everything() && self.shard.is_none()
    }

    /// What all selected objects have in common beside their range of keys.
    pub(crate) fn facet(&self) -> Option<(Facet, Bytes)> {
        let pinned = |facet: Facet| Some((facet, exact(&self.fields, facet.name)?.to_owned().into()));
        // The store reads header rows as they were written, which for custom objects may be before a field was selectable.
        let is_reliable = |facet: &Facet| facet.name != NODE_NAME || self.lifter.row.custom.is_none();
        FACETS.into_iter().filter(is_reliable).find_map(pinned).filter(|_| self.end != key_after(&self.start))
    }

    pub(crate) fn matches(&self, stored: &Version<impl Deref<Target = [u8]>>) -> bool {
        self.matches_labels(stored)
            && self.matches_fields(stored)
            && self.shard.as_ref().is_none_or(|shard| {
                shard.matches(match shard.key {
                    ShardKey::Uid => stored.uid().unwrap_or_default(),
                    ShardKey::Namespace => self.field(stored, "metadata.namespace").unwrap_or_default().as_bytes(),
                })
            })
    }

    fn matches_labels(&self, stored: &Version<impl Deref<Target = [u8]>>) -> bool {
        if self.labels.requirements().len() <= FEW_TERMS {
            return self.labels.matches(&LabelsOf(stored));
        }
        let labels: BTreeMap<String, String> = stored.labels().map(|(key, value)| (key.into(), value.into())).collect();
        self.labels.matches(&labels)
    }

    fn matches_fields(&self, stored: &Version<impl Deref<Target = [u8]>>) -> bool {
        if self.fields.terms().len() <= FEW_TERMS {
            return self.fields.matches(|field| self.field(stored, field).unwrap_or_default());
        }
        let mut values = BTreeMap::new();
        for term in self.fields.terms() {
            values.entry(term.field.as_str()).or_insert_with(|| self.field(stored, &term.field));
        }
        self.fields.matches(|field| values.get(field).copied().flatten().unwrap_or_default())
    }

    fn field<'a>(&self, stored: &'a Version<impl Deref<Target = [u8]>>, field: &str) -> Option<&'a str> {
        let relative = std::str::from_utf8(stored.key.get(self.prefix_len..)?).ok()?;
        let (namespace, name) = if self.namespaced { relative.split_once('/')? } else { ("", relative) };
        match field {
            "metadata.name" => Some(name),
            "metadata.namespace" => Some(namespace),
            // An object stored before the field became selectable reads as empty.
            other => Some(stored.field(other).unwrap_or_default()),
        }
    }
}

/// The value that a selector pins `field` to.
fn exact<'a>(fields: &'a FieldSelector, field: &str) -> Option<&'a str> {
    fields.exact_value(field).filter(|value| !value.is_empty())
}

fn is_supported(row: &Row, field: &str) -> bool {
    if let Some(custom) = &row.custom {
        let is_metadata = field == "metadata.name" || (field == "metadata.namespace" && row.namespaced());
        return is_metadata || custom.spec.labels().any(|label| label == field);
    }
    let known = matches!(field, "metadata.name" | "metadata.namespace") || own_labels(row).contains(&field);
    known && !row.strategy.unselectable.iter().any(|prefix| field.starts_with(prefix))
}

fn own_labels(row: &Row) -> Vec<&'static str> {
    let labels = (row.strategy.field_labels)(&quorate_api::object::Object::default());
    labels.into_iter().map(|(label, _)| label).collect()
}

/// Upstream words it in four ways: for jobs, for slices, for other kinds with labels of their own and for those without.
fn unsupported(row: &Row, field: &str) -> String {
    if own_labels(row).is_empty() && row.custom.is_none() {
        return format!("{field:?} is not a known field selector: only \"metadata.name\", \"metadata.namespace\"");
    }
    if row.is("batch", "jobs") {
        return format!("field label {field:?} not supported for Job");
    }
    if row.is("resource.k8s.io", "resourceslices") {
        return format!("field label not supported for {}, Kind=ResourceSlice: {field}", row.api_version);
    }
    format!("field label not supported: {field}")
}

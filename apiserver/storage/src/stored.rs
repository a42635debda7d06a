//! The stored form of an object: a header row that answers filters, then the canonical JSON without resourceVersion.
//!
//! ```text
//! version u8 · schema level u16 · flags u8 · header length u32 · splice u32 · metadata start u32, end u32
//! · labels: count u32, (key, value)… · fields: count u32, (key, value)…      texts: length u32, bytes
//! · body
//! ```
//! Numbers are little-endian; splice and metadata offsets count from the body's start.

use std::fmt::Display;
use std::ops::{Deref, Range};

use bytes::Bytes;
use quorate_api::codec::json::escaped_as_go;
use quorate_api::codec::scan;
use quorate_api::object::{EncodedManagers, MANAGED_FIELDS, Object};
use quorate_api::selector::Labels;
use quorate_raft_store::{KeyValue, Revision};
use serde::de::DeserializeOwned;
use serde_json::{Map, Value};

/// The level of the schemas that objects are stored under. Since 2 the canonical form has the `null`s that Go writes.
pub const SCHEMA_LEVEL: u16 = 2;
/// The format written; the first byte of every stored object.
const FORMAT: u8 = 1;
/// Bytes before the labels.
const FIXED_BYTES: usize = 20;
/// Room for most objects.
const USUAL_BYTES: usize = 4 << 10;
const MANAGERS_KEY: &str = "\"managedFields\":";
/// `metadata.deletionTimestamp` is set.
const FLAG_DELETING: u8 = 1;

/// What cannot be read back is damage or a newer format, never a caller's mistake.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum StoredError {
    #[error("what is stored as {key} has format {format}, this version reads {FORMAT}")]
    Format { key: String, format: u8 },
    #[error("what is stored as {key} is damaged: {detail}")]
    Damaged { key: String, detail: String },
}

/// What is written beside the body.
#[derive(Debug, Default)]
pub struct HeaderFields<'a> {
    pub schema_level: u16,
    /// Field selector labels and their values, `metadata.*` excluded (the key has those).
    pub fields: &'a [(&'a str, String)],
}

/// Encodes an object for the store. Its resourceVersion is left out, so equal objects give equal bytes.
pub fn encode(object: &Object, header: &HeaderFields<'_>) -> Vec<u8> {
    let root = object.as_map();
    let empty = Map::new();
    let metadata = root.get("metadata").and_then(Value::as_object).unwrap_or(&empty);
    let mut out = Vec::with_capacity(USUAL_BYTES);
    out.push(FORMAT);
    out.extend(header.schema_level.to_le_bytes());
    out.push(if metadata.contains_key("deletionTimestamp") { FLAG_DELETING } else { 0 });
    out.extend([0; FIXED_BYTES - 4]);
    let labels = metadata.get("labels").and_then(Value::as_object).unwrap_or(&empty);
    put_count(&mut out, labels.len());
    for (key, value) in labels {
        put_text(&mut out, key);
        put_text(&mut out, value.as_str().unwrap_or_default());
    }
    put_count(&mut out, header.fields.len());
    for (key, value) in header.fields {
        put_text(&mut out, key);
        put_text(&mut out, value);
    }
    let body_start = out.len();
    let spans = write_body(&mut out, object, metadata);
    let numbers = [body_start, spans.splice - body_start, spans.metadata.0 - body_start, spans.metadata.1 - body_start];
    for (at, number) in numbers.into_iter().enumerate() {
        out[4 + at * 4..8 + at * 4].copy_from_slice(&length(number).to_le_bytes());
    }
    out
}

struct Spans {
    /// Where `"resourceVersion":"N",` goes.
    splice: usize,
    metadata: (usize, usize),
}

fn write_body(out: &mut Vec<u8>, object: &Object, metadata: &Map<String, Value>) -> Spans {
    let root = object.as_map();
    let mut spans = Spans { splice: 0, metadata: (0, 0) };
    let mut separator = b'{';
    for (key, value) in root {
        out.push(separator);
        separator = b',';
        write_text(out, key);
        out.push(b':');
        if key == "metadata" {
            let start = out.len();
            spans.splice = write_metadata(out, metadata, object.encoded_managers());
            spans.metadata = (start, out.len());
        } else if key == "data" && root.get("kind").is_some_and(|kind| kind == "ControllerRevision") {
            // Upstream's controllers and kubectl know a revision by these very bytes.
            out.extend(escaped_as_go(&value.to_string()).as_bytes());
        } else {
            write_value(out, value);
        }
    }
    out.push(b'}');
    spans
}

/// Every stored object has a uid, which sorts after resourceVersion: the splice point is always before some key.
/// A ComponentStatus has none, but is never stored, and so has no revision to splice in.
fn write_metadata(out: &mut Vec<u8>, metadata: &Map<String, Value>, mut managers: Option<&EncodedManagers>) -> usize {
    let mut splice = None;
    let mut separator = b'{';
    for (key, value) in metadata.iter().filter(|(key, _)| *key != "resourceVersion") {
        out.push(separator);
        separator = b',';
        if let Some(managers) = managers.take_if(|_| key.as_str() > MANAGED_FIELDS) {
            write_managers(out, managers);
            out.push(b',');
        }
        if splice.is_none() && key.as_str() > "resourceVersion" {
            splice = Some(out.len());
        }
        write_text(out, key);
        out.push(b':');
        write_value(out, value);
    }
    if let Some(managers) = managers {
        out.push(separator);
        write_managers(out, managers);
    }
    out.push(b'}');
    splice.unwrap_or(out.len())
}

fn write_managers(out: &mut Vec<u8>, managers: &EncodedManagers) {
    out.extend_from_slice(MANAGERS_KEY.as_bytes());
    out.extend_from_slice(managers.json().as_bytes());
}

fn write_text(out: &mut Vec<u8>, text: &str) {
    write_value(out, text);
}

/// serde_json's maps are sorted, so its compact form is the canonical one.
fn write_value(out: &mut Vec<u8>, value: &(impl serde::Serialize + ?Sized)) {
    if let Err(error) = serde_json::to_writer(&mut *out, value) {
        tracing::error!(%error, "writing JSON to memory");
    }
}

fn length(number: usize) -> u32 {
    u32::try_from(number).unwrap_or(u32::MAX)
}

fn put_count(out: &mut Vec<u8>, count: usize) {
    out.extend(length(count).to_le_bytes());
}

fn put_text(out: &mut Vec<u8>, text: &str) {
    put_count(out, text.len());
    out.extend(text.as_bytes());
}

/// One version of an object, as read from the store; the body is parsed only on demand.
#[derive(Clone, Debug)]
pub struct Version<B> {
    pub key: B,
    pub revision: Revision,
    value: B,
    body_start: usize,
    splice: usize,
    metadata: (usize, usize),
}

/// A version that can be kept.
pub type Stored = Version<Bytes>;
/// A version where the store has it.
pub type Borrowed<'a> = Version<&'a [u8]>;

/// What is left out of an object's JSON.
#[derive(Clone, Copy, Debug, Default)]
pub struct Without {
    /// `apiVersion` and `kind`, which the items of a list do not have.
    pub type_fields: bool,
    pub managed_fields: bool,
}

impl Stored {
    pub fn open(kv: &KeyValue) -> Result<Self, StoredError> {
        Self::from_parts(kv.key.clone(), kv.value.clone(), kv.mod_revision)
    }

    pub fn borrowed(&self) -> Borrowed<'_> {
        let Self { revision, body_start, splice, metadata, .. } = *self;
        Version { key: &self.key, revision, value: &self.value, body_start, splice, metadata }
    }
}

impl<B: Deref<Target = [u8]>> Version<B> {
    pub fn from_parts(key: B, value: B, revision: Revision) -> Result<Self, StoredError> {
        let damaged = |detail: &str| StoredError::Damaged { key: printable(&key), detail: detail.to_owned() };
        match value.first() {
            Some(&FORMAT) => {}
            Some(&format) => return Err(StoredError::Format { key: printable(&key), format }),
            None => return Err(damaged("empty value")),
        }
        let number = |at: usize| read_u32(&value, at).ok_or_else(|| damaged("short header"));
        let (body_start, splice) = (number(4)?, number(8)?);
        let metadata = (number(12)?, number(16)?);
        if body_start > value.len()
            || splice > value.len()
            || metadata.0 > metadata.1
            || metadata.1 > value.len() - body_start
        {
            return Err(damaged("offsets beyond the value"));
        }
        // The revision is spliced in among the metadata.
        if !(metadata.0..=metadata.1).contains(&splice) {
            return Err(damaged("the place of the resourceVersion"));
        }
        Ok(Self { key, revision, value, body_start, splice, metadata })
    }

    /// The bytes as stored, to compare a new state with.
    pub fn value(&self) -> &B {
        &self.value
    }

    /// The object's JSON without its resourceVersion, for readers of a few fields.
    pub fn body(&self) -> &[u8] {
        &self.value[self.body_start..]
    }

    /// The JSON of `metadata` alone, without its resourceVersion.
    pub fn metadata(&self) -> &[u8] {
        &self.body()[self.metadata.0..self.metadata.1]
    }

    /// The JSON behind `metadata`, from the comma or brace that follows it.
    pub fn behind_metadata(&self) -> &[u8] {
        &self.body()[self.metadata.1..]
    }

    pub fn is_deleting(&self) -> bool {
        self.value.get(3).is_some_and(|flags| flags & FLAG_DELETING != 0)
    }

    pub fn schema_level(&self) -> u16 {
        level_of(&self.value)
    }

    /// Appends the object's JSON, as of its own revision.
    pub fn write_json(&self, without: Without, out: &mut Vec<u8>) {
        let before = &self.body()[..self.metadata.0];
        let mut from = 0;
        if without.type_fields {
            let members = before.strip_suffix(b"\"metadata\":").unwrap_or_default();
            let kind = scan::last_text(members, "kind").or_else(|| scan::find(members, "kind"));
            for cut in scan::find(members, "apiVersion").into_iter().chain(kind) {
                out.extend_from_slice(before.get(from..cut.start).unwrap_or_default());
                from = cut.end;
            }
        }
        out.extend_from_slice(&before[from..]);
        self.write_metadata_json(without, out);
        out.extend_from_slice(&self.body()[self.metadata.1..]);
    }

    /// Appends the JSON of `metadata` alone.
    pub fn write_metadata_json(&self, without: Without, out: &mut Vec<u8>) {
        let (before, behind) = self.metadata().split_at(self.splice - self.metadata.0);
        let cut = without.managed_fields.then(|| scan::find(before, "managedFields")).flatten().unwrap_or_default();
        out.extend_from_slice(&before[..cut.start]);
        out.extend_from_slice(&before[cut.end..]);
        debug_assert!(self.revision == Revision(0) || !behind.is_empty(), "a stored object has a uid");
        push_version(out, self.revision);
        out.extend_from_slice(behind);
    }

    /// `metadata.uid`, which is the last of the metadata.
    pub fn uid(&self) -> Option<&[u8]> {
        let Range { start, end } = scan::last_text(self.metadata(), "uid")?;
        self.metadata()[start..end].strip_prefix(b"\"uid\":\"")?.strip_suffix(b"\"}")
    }

    pub fn json_len(&self) -> usize {
        self.body().len() + 48
    }

    /// The same state seen at a later revision: how a watch reports deletions and selector exits.
    #[must_use]
    pub fn at(mut self, revision: Revision) -> Self {
        self.revision = revision;
        self
    }

    pub fn label(&self, key: &str) -> Option<&str> {
        std::str::from_utf8(Pairs::at(&self.value, FIXED_BYTES)?.value_of(key)?).ok()
    }

    pub fn field(&self, key: &str) -> Option<&str> {
        std::str::from_utf8(field_of(&self.value, key)?).ok()
    }

    pub fn labels(&self) -> impl Iterator<Item = (&str, &str)> {
        let pairs = Pairs::at(&self.value, FIXED_BYTES).into_iter().flatten();
        pairs.filter_map(|(key, value)| std::str::from_utf8(key).ok().zip(std::str::from_utf8(value).ok()))
    }

    /// Parses the body and sets resourceVersion.
    pub fn object(&self) -> Result<Object, StoredError> {
        self.object_of(self.body_as()?)
    }

    /// The same, with its managers left as JSON.
    pub fn object_with_encoded_managers(&self) -> Result<Object, StoredError> {
        let Some((before, managers, behind)) = self.split_at_managers() else { return self.object() };
        let value = serde_json::from_str(&[before, behind].concat()).map_err(|error| self.damaged(&error))?;

        let mut object = self.object_of(value)?;
        object.replace_managers(Some(EncodedManagers::new(managers.to_owned())));
        Ok(object)
    }

    /// The body before `metadata.managedFields`, their list, and the body behind them. The uid always follows them.
    fn split_at_managers(&self) -> Option<(&str, &str, &str)> {
        let member = scan::find(self.metadata(), MANAGED_FIELDS)?;
        let (before, rest) = std::str::from_utf8(self.body()).ok()?.split_at_checked(self.metadata.0 + member.start)?;
        let (member, behind) = rest.split_at_checked(member.len())?;
        let managers = member.strip_prefix(MANAGERS_KEY)?.strip_suffix(',')?;

        managers.starts_with("[{").then_some((before, managers, behind))
    }

    fn object_of(&self, value: Value) -> Result<Object, StoredError> {
        let mut object = Object::from_value(value).map_err(|error| self.damaged(&error))?;
        if self.revision != Revision(0) {
            object.set_resource_version(Some(&self.revision.to_string()));
        }
        Ok(object)
    }

    /// The fields of the body that `T` has; cheaper than the object.
    pub fn body_as<T: DeserializeOwned>(&self) -> Result<T, StoredError> {
        serde_json::from_slice(self.body()).map_err(|error| self.damaged(&error))
    }

    /// The fields of `metadata` that `T` has.
    pub fn metadata_as<T: DeserializeOwned>(&self) -> Result<T, StoredError> {
        serde_json::from_slice(self.metadata()).map_err(|error| self.damaged(&error))
    }

    /// What a reader of the object says who cannot make sense of it.
    pub fn damaged(&self, detail: &dyn Display) -> StoredError {
        StoredError::Damaged { key: printable(&self.key), detail: detail.to_string() }
    }
}

/// The schema level in the header row; `value` may be any bytes.
#[inline]
pub fn level_of(value: &[u8]) -> u16 {
    u16::from_le_bytes([1, 2].map(|at| value.get(at).copied().unwrap_or(0)))
}

/// The value of a field selector's label in the header row; `value` may be any bytes.
#[inline]
pub fn field_of<'a>(value: &'a [u8], key: &str) -> Option<&'a [u8]> {
    let mut labels = Pairs::at(value, FIXED_BYTES).filter(|_| value.first() == Some(&FORMAT))?;
    while labels.next().is_some() {}
    Pairs::at(value, labels.at)?.value_of(key)
}

struct Pairs<'a> {
    value: &'a [u8],
    at: usize,
    left: usize,
}

impl<'a> Iterator for Pairs<'a> {
    type Item = (&'a [u8], &'a [u8]);

    fn next(&mut self) -> Option<Self::Item> {
        self.left = self.left.checked_sub(1)?;
        let key = self.text()?;
        Some((key, self.text()?))
    }
}

impl<'a> Pairs<'a> {
    fn at(value: &'a [u8], at: usize) -> Option<Self> {
        Some(Self { value, at: at + 4, left: read_u32(value, at)? })
    }

    fn value_of(mut self, key: &str) -> Option<&'a [u8]> {
        self.find(|(own, _)| *own == key.as_bytes()).map(|(_, value)| value)
    }

    fn text(&mut self) -> Option<&'a [u8]> {
        let length = read_u32(self.value, self.at)?;
        let start = self.at + 4;
        self.at = start + length;
        self.value.get(start..self.at)
    }
}

/// What was never stored (the result of a dry run) has no version.
fn push_version(out: &mut Vec<u8>, revision: Revision) {
    if revision == Revision(0) {
        return;
    }
    out.extend(b"\"resourceVersion\":\"");
    write_value(out, &revision.0);
    out.extend(b"\",");
}

fn read_u32(value: &[u8], at: usize) -> Option<usize> {
    let bytes = value.get(at..at + 4)?.try_into().ok()?;
    usize::try_from(u32::from_le_bytes(bytes)).ok()
}

pub(super) fn printable(key: &[u8]) -> String {
    String::from_utf8_lossy(key).into_owned()
}

#[derive(Debug)]
pub struct LabelsOf<'a, B>(pub &'a Version<B>);

impl<B: Deref<Target = [u8]>> Labels for LabelsOf<'_, B> {
    fn label(&self, key: &str) -> Option<&str> {
        self.0.label(key)
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn stored(value: Value, fields: &[(&'static str, String)]) -> Stored {
        let object = Object::from_value(value).unwrap();
        let bytes = encode(&object, &HeaderFields { schema_level: 3, fields });
        Stored::from_parts("k".into(), bytes.into(), Revision(42)).unwrap()
    }

    fn text(write: impl FnOnce(&mut Vec<u8>)) -> String {
        let mut out = Vec::new();
        write(&mut out);
        String::from_utf8(out).unwrap()
    }

    #[test]
    fn splices_the_revision_and_slices_the_metadata() {
        let pod = json!({
            "apiVersion": "v1", "kind": "Pod",
            "metadata": {"name": "p", "namespace": "a", "uid": "u", "resourceVersion": "7", "labels": {"x": "1", "y": ""}},
            "spec": {"nodeName": "n"},
        });
        let stored = stored(pod, &[("spec.nodeName", "n".to_owned()), ("status.phase", String::new())]);
        assert_eq!(
            text(|out| stored.write_json(Without::default(), out)),
            r#"{"apiVersion":"v1","kind":"Pod","metadata":{"labels":{"x":"1","y":""},"name":"p","namespace":"a","resourceVersion":"42","uid":"u"},"spec":{"nodeName":"n"}}"#
        );
        assert_eq!(
            text(|out| stored.write_metadata_json(Without::default(), out)),
            r#"{"labels":{"x":"1","y":""},"name":"p","namespace":"a","resourceVersion":"42","uid":"u"}"#
        );
        assert_eq!(stored.label("y"), Some(""));
        assert_eq!(stored.label("z"), None);
        assert_eq!((stored.field("spec.nodeName"), stored.field("status.phase")), (Some("n"), Some("")));
        assert_eq!(stored.object().unwrap().resource_version(), Some("42"));
        assert!(!stored.is_deleting());
        assert_eq!(stored.schema_level(), 3);
    }

    #[test]
    fn parts_are_cut_out_wherever_they_sort() {
        for neighbours in [json!({}), json!({"addressType": "x", "data": {"kind": "y"}, "message": ",\"kind\":\"z"})] {
            let mut bare = neighbours;
            bare["metadata"] =
                json!({"labels": {"managedFields": ""}, "name": "p", "resourceVersion": "42", "uid": "u"});
            let mut whole = bare.clone();
            whole["apiVersion"] = "v1".into();
            whole["kind"] = "Pod".into();
            whole["metadata"]["managedFields"] = json!([{"fieldsV1": {"k:{\"name\":\"]\"}": {}}}]);
            let (stored, without) = (stored(whole, &[]), Without { type_fields: true, managed_fields: true });
            assert_eq!(text(|out| stored.write_json(without, out)), bare.to_string());
            assert_eq!(stored.uid(), Some(&b"u"[..]));
        }
    }

    #[test]
    fn encoded_managers_are_written_back_in_their_place() {
        let managers = json!([{"fieldsV1": {"k:{\"name\":\"]\"}": {}}}]);
        for mut metadata in [json!({"uid": "u"}), json!({"labels": {"managedFields": ""}, "name": "p", "uid": "u"})] {
            metadata["managedFields"] = managers.clone();
            let stored = stored(json!({"data": {"managedFields": []}, "metadata": metadata, "spec": {}}), &[]);
            let object = stored.object_with_encoded_managers().unwrap();

            assert_eq!(object.encoded_managers().unwrap().tree(), &managers);
            assert_eq!(object.to_value(), stored.object().unwrap().into_value());
            assert_eq!(encode(&object, &HeaderFields { schema_level: 3, fields: &[] }), stored.value()[..]);
        }
    }

    #[test]
    fn damage_is_an_error() {
        for value in [&b""[..], &[9, 0, 0], &[FORMAT, 0, 0, 0, 255, 255, 255, 255, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0]]
        {
            assert!(Stored::from_parts("k".into(), Bytes::copy_from_slice(value), Revision(1)).is_err());
        }
        let object = Object::from_value(json!({"metadata": {"name": "x", "uid": "u"}})).unwrap();
        let whole = encode(&object, &HeaderFields::default());
        for splice in [0, length(whole.len())] {
            let mut damaged = whole.clone();
            damaged[8..12].copy_from_slice(&splice.to_le_bytes());
            assert!(Stored::from_parts("k".into(), damaged.into(), Revision(1)).is_err(), "splice at {splice}");
        }
    }
}

//! Lists in every encoding as a head, items that stand by themselves, and a tail: none is ever encoded as a whole.

use quorate_api::codec::{cbor, protobuf, yaml};
use quorate_api::name::Gvk;
use quorate_api::schema::{self, Type};
use quorate_api::status::Status;
use quorate_apiserver_registry::table;
use quorate_apiserver_storage::Borrowed;
use serde_json::{Map, Value, json};

use super::{Chunk, Place, Presenter, parsed};
use crate::negotiate::{Encoding, Form, JSON};

/// CBOR's heads of a map of four pairs and of an array of unknown length, and the end of such an array.
const CBOR_MAP_OF_FOUR: u8 = 0xa4;
const CBOR_OPEN_ARRAY: u8 = 0x9f;
const CBOR_BREAK: u8 = 0xff;

/// What stands around the items of a list.
#[derive(Debug)]
pub(crate) struct Envelope {
    pub(crate) head: Vec<u8>,
    pub(crate) tail: Vec<u8>,
}

impl Presenter {
    /// Whether [`Presenter::envelope`] must be told the length of all items, not only whether there are any.
    pub(crate) fn tells_length(&self) -> bool {
        self.output.encoding == Encoding::Protobuf
    }

    /// Appends a version that is in the store as an item of a list.
    pub(crate) fn push_item(&self, stored: &Borrowed<'_>, is_first: bool, out: &mut Chunk) -> Result<(), Status> {
        if self.output.encoding == Encoding::Json && !is_first {
            out.own.push(b',');
        }
        if self.is_cut_from_stored() {
            return self.write_item(stored, &mut out.own);
        }
        out.push(self.once(stored, Place::Item, || self.item(stored))?);
        Ok(())
    }

    fn item(&self, stored: &Borrowed<'_>) -> Result<Vec<u8>, Status> {
        let mut json = Vec::with_capacity(stored.json_len());
        self.write_item(stored, &mut json)?;
        match self.output.encoding {
            Encoding::Json => Ok(json),
            Encoding::Yaml => Ok(crate::negotiate::yaml::item(parsed(&json)?)),
            Encoding::Protobuf => protobuf::list::item(self.list_schema()?, &parsed(&json)?).map_err(Status::internal),
            Encoding::Cbor => {
                let mut out = Vec::with_capacity(json.len());
                let schema = self.list_schema().ok().and_then(|list| list.field("items")?.message());
                cbor::write(schema, &parsed(&json)?, &mut out);
                Ok(out)
            }
        }
    }

    fn write_item(&self, stored: &Borrowed<'_>, out: &mut Vec<u8>) -> Result<(), Status> {
        match self.output.form {
            Form::Object => self.write_object(stored, self.row.custom.is_some(), out),
            Form::Partial(_) => self.write(stored, out),
            Form::Table(version) => self.write_row(stored, version, Some(Place::Item), out),
        }
    }

    /// `item_bytes` is the length of what stands within.
    pub(crate) fn envelope(&self, metadata: &Value, item_bytes: usize) -> Result<Envelope, Status> {
        let mut metadata = metadata.clone();
        // Upstream's lists of custom objects have it even when it is empty.
        if self.row.custom.is_some() && self.output.form == Form::Object && metadata.get("continue").is_none() {
            metadata["continue"] = "".into();
        }
        let metadata = &metadata;
        let (api_version, kind) = self.list_type();
        match self.output.encoding {
            // Upstream makes this one list without an empty slice.
            Encoding::Json | Encoding::Yaml if item_bytes == 0 && matches!(self.output.form, Form::Partial(_)) => {
                let list = json!({"apiVersion": api_version, "kind": kind, "metadata": metadata, "items": null});
                Ok(Envelope { head: self.output.encoding.encode(&list)?, tail: Vec::new() })
            }
            Encoding::Json => Ok(Envelope { head: self.json_head(metadata), tail: table::TAIL.to_vec() }),
            Encoding::Yaml => self.yaml_envelope(metadata, item_bytes == 0),
            Encoding::Protobuf => {
                let gvk = Gvk::from_type_fields(api_version, kind).map_err(Status::internal)?;
                let around = protobuf::list::around(&gvk, self.list_schema()?, metadata, item_bytes);
                around.map(|(head, tail)| Envelope { head, tail }).map_err(Status::internal)
            }
            Encoding::Cbor => {
                let mut head = [&cbor::SELF_DESCRIBED[..], &[CBOR_MAP_OF_FOUR]].concat();
                let texts = ["kind", kind, "apiVersion", api_version, "metadata"].map(Value::from);
                for value in texts.iter().chain([metadata, &"items".into()]) {
                    cbor::write(None, value, &mut head);
                }
                head.push(CBOR_OPEN_ARRAY);
                Ok(Envelope { head, tail: vec![CBOR_BREAK] })
            }
        }
    }

    fn json_head(&self, metadata: &Value) -> Vec<u8> {
        if let Form::Table(version) = self.output.form {
            let mut head = Vec::new();
            table::write_head(&mut head, version, &metadata.to_string(), Some(self.row.columns()));
            return head;
        }
        let (api_version, kind) = self.list_type();
        format!("{{\"kind\":\"{kind}\",\"apiVersion\":\"{api_version}\",\"metadata\":{metadata},\"items\":[").into()
    }

    /// YAML has its keys sorted, so some come behind the items.
    fn yaml_envelope(&self, metadata: &Value, is_empty: bool) -> Result<Envelope, Status> {
        let items = if matches!(self.output.form, Form::Table(_)) { "rows" } else { "items" };
        let json = [&self.json_head(metadata)[..], table::TAIL].concat();
        let mut list: Map<String, Value> = serde_json::from_slice(&json).map_err(Status::internal)?;
        list.remove(items);
        let (before, behind): (Map<_, _>, Map<_, _>) = list.into_iter().partition(|(key, _)| key.as_str() < items);
        let mut head = yaml::encode(&before.into());
        head.extend(format!("{items}:{}\n", if is_empty { " []" } else { "" }).bytes());
        Ok(Envelope { head, tail: if behind.is_empty() { Vec::new() } else { yaml::encode(&behind.into()) } })
    }

    /// `apiVersion` and `kind`.
    fn list_type(&self) -> (&str, &str) {
        match self.output.form {
            Form::Object => (&self.row.api_version, &self.row.resource.list_kind),
            Form::Partial(version) => (version.api_version(), "PartialObjectMetadataList"),
            Form::Table(version) => (version.api_version(), "Table"),
        }
    }

    fn list_schema(&self) -> Result<&'static Type, Status> {
        let (api_version, kind) = self.list_type();
        schema::for_version_kind(api_version, kind).ok_or_else(|| Status::not_acceptable(&[JSON]))
    }
}

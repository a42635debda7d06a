//! One version of a definition. Most are never used, so the schema stays compressed text until it is.

use std::cmp::Reverse;
use std::io::{self, Read};
use std::sync::OnceLock;

use flate2::Compression;
use flate2::bufread::{DeflateDecoder, DeflateEncoder};
use quorate_api::object::Object;
use quorate_api::structural::Structural;
use quorate_apiserver_pki::hex;
use ring::digest::{Context, SHA256};
use serde::Deserialize;
use serde_json::Value;

use crate::display::field;

/// The fastest level that still finds the sentences which schemas repeat.
const COMPRESSION: Compression = Compression::new(2);
const STAMP_BYTES: usize = 8;

#[derive(Debug)]
pub struct VersionSpec {
    pub name: String,
    pub api_version: String,
    pub served: bool,
    pub storage: bool,
    pub deprecated: bool,
    pub warning: Option<String>,
    pub(crate) has_status: bool,
    pub scale: Option<ScalePaths>,
    /// `additionalPrinterColumns`.
    pub(crate) columns: Vec<Value>,
    /// As `.spec.color`.
    pub selectable: Vec<String>,
    /// A digest of all that a record of this version depends on. One that bears it is sent as it is.
    pub stamp: String,
    deflated: Box<[u8]>,
    schema: OnceLock<Structural>,
}

/// Each as `.spec.replicas`.
#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct ScalePaths {
    pub spec_replicas_path: String,
    pub status_replicas_path: String,
    pub label_selector_path: String,
}

/// An element of `spec.versions`.
#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(super) struct Written {
    name: String,
    served: bool,
    storage: bool,
    deprecated: bool,
    deprecation_warning: Option<String>,
    subresources: Value,
    additional_printer_columns: Vec<Value>,
    selectable_fields: Vec<Value>,
    schema: Option<Value>,
}

impl VersionSpec {
    pub(super) fn new(written: Written, group: &str, kind: &str) -> io::Result<Self> {
        let text = written.schema.map_or_else(|| "{}".to_owned(), |schema| schema.to_string());
        let mut deflated = Vec::new();
        DeflateEncoder::new(text.as_bytes(), COMPRESSION).read_to_end(&mut deflated)?;
        let selectable: Vec<String> =
            written.selectable_fields.iter().map(|of| field(of, "jsonPath").to_owned()).collect();
        let mut digest = Context::new(&SHA256);
        digest.update(format!("{} {kind} {}", written.name, selectable.join(" ")).as_bytes());
        digest.update(text.as_bytes());
        Ok(Self {
            api_version: format!("{group}/{}", written.name),
            name: written.name,
            served: written.served,
            storage: written.storage,
            deprecated: written.deprecated,
            warning: written.deprecation_warning,
            has_status: written.subresources["status"].is_object(),
            scale: Option::deserialize(&written.subresources["scale"])?,
            columns: written.additional_printer_columns,
            selectable,
            stamp: hex(&digest.finish().as_ref()[..STAMP_BYTES]),
            deflated: deflated.as_slice().into(),
            schema: OnceLock::new(),
        })
    }

    pub fn schema(&self) -> &Structural {
        self.schema.get_or_init(|| Structural::read(&self.source()))
    }

    pub fn source(&self) -> Value {
        let mut text = Vec::new();
        DeflateDecoder::new(&*self.deflated).read_to_end(&mut text).expect("it was deflated in this process");
        // To go on without a schema would prune every field of every object.
        let mut whole: Value = serde_json::from_slice(&text).expect("it was read as JSON before");
        whole["openAPIV3Schema"].take()
    }

    /// The labels of field selectors beyond those of metadata.
    pub fn labels(&self) -> impl Iterator<Item = &str> {
        self.selectable.iter().map(|path| path.trim_start_matches('.'))
    }

    pub(super) fn selected(&self, object: &Object) -> Vec<(&str, String)> {
        let text = |path: &String| match object.get(&ScalePaths::pointer(path)) {
            None | Some(Value::Null) => String::new(),
            Some(Value::String(text)) => text.clone(),
            Some(other) => other.to_string(),
        };
        self.labels().zip(self.selectable.iter().map(text)).collect()
    }
}

impl ScalePaths {
    /// The JSON pointer of a path like these.
    pub fn pointer(path: &str) -> String {
        path.replace('~', "~0").replace('/', "~1").replace('.', "/")
    }
}

/// Maturity, major and minor number.
type Rank = (u8, u64, u64);

/// Sorts names of versions, the best first: `v2`, `v1`, `v3beta1`, `v1alpha2`, then other names by the alphabet.
pub fn preference(name: &str) -> (Reverse<Option<Rank>>, &str) {
    let rank = name.strip_prefix('v').and_then(|rest| {
        let early = |word, maturity| rest.split_once(word).map(|numbers| (maturity, numbers));
        let (maturity, (major, minor)) = early("alpha", 0).or(early("beta", 1)).unwrap_or((2, (rest, "0")));
        Some((maturity, major.parse().ok()?, minor.parse().ok()?))
    });
    (Reverse(rank), name)
}

#[cfg(test)]
mod tests {
    #[test]
    fn stable_and_high_versions_come_first() {
        let sorted = ["v10", "v2", "v11beta2", "v3beta10", "v3beta1", "v12alpha1", "a1", "v1beta", "vx"];
        assert!(sorted.is_sorted_by_key(|name| super::preference(name)));
    }
}

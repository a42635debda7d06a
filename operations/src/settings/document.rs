//! A configuration file by its content, with the files that it names. Where a file lies never counts.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use anyhow::{Context, ensure};
use quorate_api::config_file;
use quorate_apiserver_pki::digest;
use quorate_env::durable::{self, Access};
use serde::{Deserialize, Serialize};
use serde_json::Value;

const MAX_FILE_BYTES: u64 = 16 << 20;

/// What a file holds, as far as that decides how it is compared and copied.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Format {
    /// Every byte counts.
    Plain,
    /// Comments and layout do not count, here and in the following formats.
    Yaml,
    Kubeconfig,
    Authorization,
    Admission,
    /// The settings of one admission plugin.
    Plugin,
    Encryption,
}

impl Format {
    /// The fields that name other files, as JSON pointers in which `*` stands for any item.
    fn references(self) -> &'static [(&'static str, Self)] {
        match self {
            Self::Plain | Self::Yaml | Self::Encryption => &[],
            Self::Kubeconfig => &[
                ("/clusters/*/cluster/certificate-authority", Self::Plain),
                ("/users/*/user/client-certificate", Self::Plain),
                ("/users/*/user/client-key", Self::Plain),
                ("/users/*/user/tokenFile", Self::Plain),
            ],
            Self::Authorization => &[("/authorizers/*/webhook/connectionInfo/kubeConfigFile", Self::Kubeconfig)],
            Self::Admission => &[
                ("/plugins/*/path", Self::Plugin),
                ("/plugins/*/configuration/kubeConfigFile", Self::Kubeconfig),
                ("/plugins/*/configuration/imagePolicy/kubeConfigFile", Self::Kubeconfig),
            ],
            Self::Plugin => &[("/kubeConfigFile", Self::Kubeconfig), ("/imagePolicy/kubeConfigFile", Self::Kubeconfig)],
        }
    }

    /// The fields that are copied, but in which members may differ: each may have credentials and keys of its own.
    fn local_fields(self) -> &'static [&'static str] {
        match self {
            Self::Kubeconfig => &["/users/*/user"],
            Self::Encryption => &["/resources/*/providers/*/*/keys", "/resources/*/providers/*/kms/endpoint"],
            Self::Plain | Self::Yaml | Self::Authorization | Self::Admission | Self::Plugin => &[],
        }
    }
}

#[derive(Serialize, Deserialize)]
pub(super) struct Document {
    text: String,
    /// The files that it names, by the JSON pointer of the field.
    references: BTreeMap<String, Document>,
    #[serde(skip)]
    digest: String,
}

impl Document {
    pub(super) fn read(path: &Path, format: Format) -> anyhow::Result<Self> {
        // Reading a pipe would take its content from the part that needs it.
        let file = path.metadata()?;
        ensure!(file.is_file() && file.len() <= MAX_FILE_BYTES, "it is not a regular file of at most 16 MiB");
        let text = std::fs::read_to_string(path)?;

        let mut references = BTreeMap::new();
        let tree = (format != Format::Plain).then(|| config_file::document(&text).ok()).flatten();
        let Some(mut tree) = tree else { return Ok(Self { digest: digest(text.as_bytes()), text, references }) };

        for (pattern, inner) in format.references() {
            for pointer in pointers(&tree, pattern) {
                // An entry that is not in use may name a missing file. It then counts, and is copied, as it is written.
                let target = tree.pointer(&pointer).and_then(Value::as_str).map(|name| resolve(path, name, *inner));
                if let Some(named) = target.and_then(|target| Self::read(&target, *inner).ok()) {
                    set(&mut tree, &pointer, named.digest().into());
                    references.insert(pointer, named);
                }
            }
        }
        for pattern in format.local_fields() {
            for pointer in pointers(&tree, pattern) {
                set(&mut tree, &pointer, Value::Null);
            }
        }

        tree.sort_all_objects();
        Ok(Self { digest: digest(tree.to_string().as_bytes()), text, references })
    }

    pub(super) fn digest(&self) -> &str {
        &self.digest
    }

    /// Writes it to the absolute `path`, and the files that it names beside it.
    pub(super) fn write(&self, path: &str) -> anyhow::Result<()> {
        let mut text = self.text.clone();
        if !self.references.is_empty() {
            let mut tree = config_file::document(&text).map_err(anyhow::Error::msg)?;
            for (number, (pointer, named)) in (1..).zip(&self.references) {
                let copy = format!("{path}.{number}");
                named.write(&copy)?;
                set(&mut tree, pointer, copy.into());
            }
            text = format!("{tree:#}\n");
        }

        durable::write(Path::new(path), text.as_bytes(), Access::Private).with_context(|| path.to_owned())
    }
}

/// As the files' readers do: a kubeconfig from the working directory, any other file from the one that names it.
fn resolve(from: &Path, name: &str, format: Format) -> PathBuf {
    if format == Format::Kubeconfig { name.into() } else { from.with_file_name(name) }
}

/// The pointers that `pattern` stands for. Their fields need not exist.
fn pointers(tree: &Value, pattern: &str) -> Vec<String> {
    let Some((parent, rest)) = pattern.split_once("/*") else { return vec![pattern.to_owned()] };
    let items = match tree.pointer(parent) {
        Some(Value::Array(items)) => (0..items.len()).map(|index| index.to_string()).collect(),
        Some(Value::Object(fields)) => fields.keys().filter(|key| !key.contains('*')).cloned().collect(),
        _ => Vec::new(),
    };

    items.iter().flat_map(|item| pointers(tree, &format!("{parent}/{item}{rest}"))).collect()
}

fn set(tree: &mut Value, pointer: &str, value: Value) {
    if let Some(field) = tree.pointer_mut(pointer) {
        *field = value;
    }
}

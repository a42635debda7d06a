//! A cluster has one set of settings (`docs/decisions/0101-one-set-of-settings.md`).
//!
//! The binary says which of its flags are shared, and of what [`Kind`] each is. From that one list come the
//! [`Fingerprint`] that members compare and the [`Handover`] that a new member gets, so the two cannot drift apart. The
//! [`gate`] withholds a new member's API until its fingerprint equals a serving member's, and [`names`] merges `--tls-san`.

pub(crate) mod compare;
mod document;
pub mod gate;
mod handover;
pub mod names;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use anyhow::{Context, ensure};
use quorate_apiserver_pki::{Pki, digest};

pub use self::compare::Fingerprint;
use self::compare::UNREADABLE;
use self::document::Document;
pub use self::document::Format;
pub use self::handover::Handover;

/// The flag by which a difference in the CAs or the token keys is reported.
const PKI_FLAG: &str = "pki-dir";

/// How a flag is compared, and how it reaches a new member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// By its text.
    Value,
    /// By the content that was read at the start.
    File(Format),
    /// By the file's present content, which the member follows.
    ReloadedFile(Format),
    /// A path that the member writes to. Only whether there is one is compared.
    Destination,
    /// It is handed over, and may differ.
    Merged,
    /// A file of keys. A new member gets one with a key of its own.
    OwnKeys,
}

/// A flag of this member that concerns the others.
#[derive(Clone, Debug)]
pub struct Flag {
    /// Without the dashes.
    pub name: String,
    pub kind: Kind,
    /// Its value in force, also if that is the default.
    pub text: String,
    /// The values that the member was started with. Paths are absolute.
    pub given: Vec<String>,
}

/// The shared settings of this member. Its methods read files, and so block.
#[derive(Debug)]
pub struct Settings {
    flags: Vec<Flag>,
    data_dir: PathBuf,
    /// The digests of what is read only at the start, by flag.
    loaded: BTreeMap<String, String>,
}

impl Settings {
    /// Call it when the member starts. A file that cannot be read is left to the part that needs it to report.
    pub fn load(flags: Vec<Flag>, data_dir: &Path, pki: &Pki) -> Self {
        let mut loaded = BTreeMap::from([(PKI_FLAG.to_owned(), pki_digest(pki))]);
        for flag in &flags {
            if let Kind::File(format) = flag.kind {
                loaded.insert(flag.name.clone(), flag.digest(format));
            }
        }

        Self { flags, data_dir: std::path::absolute(data_dir).unwrap_or_else(|_| data_dir.to_owned()), loaded }
    }

    pub fn fingerprint(&self) -> Fingerprint {
        let (mut values, mut digests) = (BTreeMap::new(), self.loaded.clone());
        for flag in &self.flags {
            let name = flag.name.clone();
            match flag.kind {
                Kind::Value => values.insert(name, flag.text.clone()),
                Kind::Destination => values.insert(name, if flag.given.is_empty() { "unset" } else { "set" }.into()),
                Kind::ReloadedFile(format) => digests.insert(name, flag.digest(format)),
                Kind::File(_) | Kind::Merged | Kind::OwnKeys => None,
            };
        }

        Fingerprint { values, digests }
    }

    /// What a new member needs to get this member's fingerprint, with the files of the PKI directory.
    pub fn hand_over(&self, pki: BTreeMap<String, String>) -> anyhow::Result<Handover> {
        let mut handover = Handover { pki, ..Handover::default() };
        for flag in self.flags.iter().filter(|flag| !flag.given.is_empty()) {
            let name = flag.name.clone();
            match flag.kind {
                Kind::Value | Kind::Merged => {}
                Kind::File(format) | Kind::ReloadedFile(format) => {
                    handover.files.insert(name.clone(), self.documents_in_force(flag, format)?);
                }
                Kind::Destination => {
                    let inside = flag.given.iter().find_map(|path| Path::new(path).strip_prefix(&self.data_dir).ok());
                    handover.in_data_dir.extend(inside.map(|path| (name.clone(), path.to_owned())));
                }
                Kind::OwnKeys => {
                    handover.own_keys.push(name);
                    continue;
                }
            }
            handover.flags.insert(name, handover::one_or_list(flag.given.clone()));
        }

        Ok(handover)
    }

    fn documents_in_force(&self, flag: &Flag, format: Format) -> anyhow::Result<Vec<Document>> {
        let name = &flag.name;
        let documents = flag.read(format).with_context(|| format!("the contacted member cannot hand over --{name}"))?;

        ensure!(
            self.loaded.get(name).is_none_or(|loaded| *loaded == joint_digest(&documents)),
            "the file of --{name} has changed since the contacted member read it; restart that member first, or choose \
             another with --server"
        );
        Ok(documents)
    }
}

impl Flag {
    fn read(&self, format: Format) -> anyhow::Result<Vec<Document>> {
        self.given.iter().map(|path| Document::read(Path::new(path), format).with_context(|| path.clone())).collect()
    }

    fn digest(&self, format: Format) -> String {
        self.read(format).map_or_else(|_| UNREADABLE.to_owned(), |documents| joint_digest(&documents))
    }
}

/// Empty without a file.
fn joint_digest(documents: &[Document]) -> String {
    documents.iter().map(Document::digest).collect()
}

/// The CAs and token keys that the member signs with and trusts. Other files in the directory do not count.
fn pki_digest(pki: &Pki) -> String {
    let token_keys = std::fs::read_to_string(pki.dir().join("sa.pub")).unwrap_or_default();
    let parts = [pki.cluster().pem(), pki.peer().pem(), pki.front_proxy().pem(), pki.tokens().id(), &token_keys];

    digest(parts.join("\0").as_bytes())
}

#[cfg(test)]
mod tests;

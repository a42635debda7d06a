//! What `quorate member join` receives, and how it becomes the new member's files and flags.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use anyhow::{Context, ensure};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use quorate_env::Random;
use quorate_env::durable::{self, Access};
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::document::Document;

/// The field `setup` of the answer to a member that joins. All maps but `pki` are by flag.
#[expect(missing_debug_implementations, reason = "it holds keys and tokens")]
#[derive(Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Handover {
    /// The files of the PKI directory, by name.
    pub pki: BTreeMap<String, String>,
    /// As the contacted member has them. The other fields replace its paths.
    pub(super) flags: BTreeMap<String, Value>,
    pub(super) files: BTreeMap<String, Vec<Document>>,
    /// The destinations that lie in its data directory, relative to that.
    pub(super) in_data_dir: BTreeMap<String, PathBuf>,
    pub(super) own_keys: Vec<String>,
}

impl Handover {
    /// In the data directory: the files that the flags name.
    pub const DIRECTORY: &str = "settings";

    /// Writes the files below the absolute `data_dir`, and returns the flags, for a file that `--config` reads.
    pub fn install(&self, data_dir: &Path, random: &Random) -> anyhow::Result<BTreeMap<String, Value>> {
        let directory = data_dir.join(Self::DIRECTORY);
        let place = |name: &str| {
            ensure!(Path::new(name).file_name().is_some_and(|plain| plain == name), "invalid flag {name:?}");
            create_dir(&directory)?;
            text_of(&directory.join(name))
        };
        let mut flags = self.flags.clone();

        for (flag, documents) in &self.files {
            let mut paths = Vec::new();
            for (number, document) in (1..).zip(documents) {
                let path = if number == 1 { place(flag)? } else { place(&format!("{flag}-{number}"))? };
                document.write(&path)?;
                paths.push(path);
            }
            flags.insert(flag.clone(), one_or_list(paths));
        }

        for flag in &self.own_keys {
            let mut key = [0; 32];
            random.fill(&mut key);

            let (path, line) =
                (place(flag)?, format!("{}\n{}\n", quorate_apiserver_encryption::GENERATED, STANDARD.encode(key)));
            durable::write(Path::new(&path), line.as_bytes(), Access::Private).with_context(|| path.clone())?;
            flags.insert(flag.clone(), path.into());
        }

        for (flag, relative) in &self.in_data_dir {
            let path = data_dir.join(relative);
            if flag.ends_with("-dir") {
                create_dir(&path)?;
            }
            flags.insert(flag.clone(), text_of(&path)?.into());
        }
        Ok(flags)
    }
}

pub(super) fn one_or_list(mut values: Vec<String>) -> Value {
    if values.len() == 1 { values.remove(0).into() } else { values.into() }
}

fn create_dir(path: &Path) -> anyhow::Result<()> {
    durable::create_dir_all(path, Access::Private).with_context(|| path.display().to_string())
}

fn text_of(path: &Path) -> anyhow::Result<String> {
    path.to_str().map(str::to_owned).with_context(|| format!("{} is not UTF-8", path.display()))
}

//! The sample objects of one resource, as `tests/seeds/README.md` describes them.

use std::path::Path;

use anyhow::Result;
use serde::Deserialize;
use serde_json::Value;

#[derive(Debug, Deserialize)]
pub(super) struct Seed {
    #[serde(default)]
    pub(super) probes: Vec<Probe>,
    #[serde(default)]
    pub(super) needs: Vec<Value>,
    mutate: Option<bool>,
    #[serde(flatten)]
    pub(super) object: Value,
}

#[derive(Debug, Deserialize)]
pub(super) struct Probe {
    pub(super) subresource: Option<String>,
    #[serde(flatten)]
    pub(super) patch: Value,
}

impl Seed {
    /// Such a seed must be valid.
    pub(super) fn is_mutated(&self) -> bool {
        self.mutate.unwrap_or(true)
    }
}

pub(super) fn read(path: &Path) -> Result<Vec<Seed>> {
    let documents: Vec<Value> =
        serde_saphyr::from_str_multiple_with_options(&super::read_text(path)?, super::yaml_options())?;
    let seeds = documents.into_iter().filter(|document| !document.is_null()).map(serde_json::from_value);
    let mut seeds: Vec<Seed> = seeds.collect::<Result<_, _>>()?;
    if let [first, others @ ..] = seeds.as_mut_slice()
        && path.parent().is_some_and(|folder| folder.ends_with("custom"))
    {
        for seed in others {
            seed.needs.clone_from(&first.needs);
        }
    }
    Ok(seeds)
}

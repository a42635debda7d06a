//! Custom resources: rows of the registry that every member makes from the CustomResourceDefinitions in its store.
//!
//! They go through the verbs of built-in kinds (docs/decisions/0017). A request works on objects in its own version:
//! [`crate::lift`] brings stored ones there, [`Custom::record`] takes them back. Start at `catalog.rs`.

pub(crate) mod catalog;
pub(crate) mod checks;
mod columns;
pub(crate) mod conversion;
mod definition;
pub(crate) mod lifecycle;
pub(crate) mod naming;
mod objects;
pub(crate) mod replay;
mod rows;
mod version;

use std::sync::{Arc, OnceLock};

use quorate_api::structural::Structural;
use quorate_validation::Validator;
use serde_json::Value;

use crate::openapi::Pieces;
use columns::Columns;
pub(crate) use definition::Definition;
pub(crate) use version::{ScalePaths, VersionSpec, preference};

/// One served version of a definition. It lives until the definition's spec or accepted names change.
#[derive(Debug)]
pub(crate) struct Custom {
    pub(crate) definition: Arc<Definition>,
    pub(crate) spec: Arc<VersionSpec>,
    pub(crate) pieces: Pieces,
    validator: OnceLock<Validator>,
    columns: OnceLock<Columns>,
}

impl Custom {
    fn new(definition: &Arc<Definition>, spec: &Arc<VersionSpec>) -> Self {
        Self {
            definition: Arc::clone(definition),
            spec: Arc::clone(spec),
            pieces: Pieces::default(),
            validator: OnceLock::new(),
            columns: OnceLock::new(),
        }
    }

    pub(crate) fn schema(&self) -> &Structural {
        self.spec.schema()
    }

    /// The whole `openAPIV3Schema`, parsed anew.
    pub(crate) fn source(&self) -> Value {
        self.spec.source()
    }

    /// The definition's uid and generation.
    pub(crate) fn identity(&self) -> (&str, i64) {
        (&self.definition.uid, self.definition.generation)
    }

    pub(crate) fn columns(&self) -> &Columns {
        self.columns.get_or_init(|| Columns::of(&self.spec.columns))
    }
}

//! Custom resources: rows of the registry that every member makes from the CustomResourceDefinitions in its store.
//!
//! They go through the verbs of built-in kinds (docs/decisions/0017). A request works on objects in its own version:
//! the server's `convert_on_read` brings stored ones there, [`Custom::record`] takes them back. Start at `catalog.rs`.

pub mod catalog;
mod columns;
pub mod conversion;
mod definition;
pub mod lifecycle;
pub mod naming;
mod objects;
pub mod openapi_cache;
mod rows;
mod version;

use std::sync::{Arc, OnceLock};

use quorate_api::structural::Structural;
use quorate_validation::Validator;
use serde_json::Value;

use columns::Columns;
pub(crate) use definition::Definition;
use openapi_cache::Pieces;
pub use version::ScalePaths;
pub(crate) use version::VersionSpec;
pub use version::preference;

/// One served version of a definition. It lives until the definition's spec or accepted names change.
#[derive(Debug)]
pub struct Custom {
    pub definition: Arc<Definition>,
    pub spec: Arc<VersionSpec>,
    pub pieces: Pieces,
    pub validator: OnceLock<Validator>,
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

    pub fn schema(&self) -> &Structural {
        self.spec.schema()
    }

    /// The whole `openAPIV3Schema`, parsed anew.
    pub fn source(&self) -> Value {
        self.spec.source()
    }

    /// The definition's uid and generation.
    pub fn identity(&self) -> (&str, i64) {
        (&self.definition.uid, self.definition.generation)
    }

    pub fn columns(&self) -> &Columns {
        self.columns.get_or_init(|| Columns::of(&self.spec.columns))
    }
}

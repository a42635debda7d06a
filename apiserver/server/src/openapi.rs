//! OpenAPI: one document of v2 over everything, and one of v3 for each group-version behind an index of hashed URLs; each
//! as JSON and as protobuf. The paths tell kubectl what the server validates, the schemas are behind `kubectl explain`.
//!
//! Flow: registry rows → `routes` (what can be asked where) → `paths` and `schemas` in a [`Dialect`] → `gnostic`.
//! Custom resources have their schemas from `custom`, and are set into the rest by `pieces`.

mod converted;
mod custom;
mod descriptions;
mod foreign;
mod gnostic;
mod parameters;
mod paths;
mod pieces;
mod routes;
mod schemas;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use http::HeaderValue;
use quorate_api::level::{MAJOR, MINOR};
use quorate_apiserver_registry::{Registry, Row};
use serde_json::{Value, json};
use tokio::sync::Mutex;

use crate::negotiate::{JSON, accept};
use crate::respond::hash;
pub(crate) use converted::Converted;
pub(crate) use foreign::Foreign;
use pieces::Frame;

pub(crate) const V3_ROOT: &str = "/openapi/v3";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Dialect {
    V2,
    V3,
}

impl Dialect {
    /// The media type of the answer. Most clients ask for protobuf by an older name with an `@`, which is none that they
    /// could read in an answer.
    pub(crate) fn negotiate(self, accept: Option<&HeaderValue>) -> Option<&'static str> {
        let protobuf = match self {
            Self::V2 => "application/com.github.proto-openapi.spec.v2.v1.0+protobuf",
            Self::V3 => "application/com.github.proto-openapi.spec.v3.v1.0+protobuf",
        };
        let older = protobuf.replace(".v1.0", "@v1.0");
        let offers = [(JSON, JSON), (protobuf, protobuf), (older.as_str(), protobuf)];
        let offer = |wanted: &accept::Alternative<'_>| offers.iter().find(|(name, _)| wanted.covers(name));
        accept::alternatives(accept).iter().find_map(offer).map(|(_, answered)| *answered)
    }

    fn place_of_schemas(self) -> &'static [&'static str] {
        match self {
            Self::V2 => &["definitions"],
            Self::V3 => &["components", "schemas"],
        }
    }

    fn reference(self, name: &str) -> Value {
        match self {
            Self::V2 => json!({"$ref": format!("#/definitions/{name}")}),
            Self::V3 => json!({"$ref": format!("#/components/schemas/{name}")}),
        }
    }
}

/// The parts of the API that have a document of v3 each, by path: `apis/apps/v1` with its rows; `apis/apps`, `version`
/// and the like with none.
pub(crate) type Sections = BTreeMap<String, Vec<Arc<Row>>>;

pub(crate) fn sections(registry: &Registry) -> Sections {
    let mut sections: Sections = routes::FIXED.iter().map(|fixed| (fixed.path.to_owned(), Vec::new())).collect();
    for row in registry.rows() {
        let group = &row.resource.group;
        let parent = if group.is_empty() { "api".to_owned() } else { format!("apis/{group}") };
        sections.entry(format!("{parent}/{}", row.version)).or_default().push(Arc::clone(row));
        sections.entry(parent).or_default();
    }
    for row in registry.custom_rows() {
        sections.entry(format!("apis/{}", row.api_version)).or_default().push(Arc::clone(row));
    }
    sections
}

pub(crate) fn hashed_url(path: &str, fingerprint: &str) -> String {
    format!("{V3_ROOT}/{path}?hash={fingerprint}")
}

pub(crate) fn index(commit: &str, sections: &Sections) -> Value {
    let entries = sections.iter().map(|(path, rows)| {
        (path, json!({"serverRelativeURL": hashed_url(path, &fingerprint(commit, path, rows.iter()))}))
    });
    json!({"paths": entries.collect::<Value>()})
}

/// Changes whenever the document would, without making it: it depends on the rows, and on the build that its schemas were
/// compiled into.
pub(crate) fn fingerprint<'a>(commit: &str, path: &str, rows: impl Iterator<Item = &'a Arc<Row>>) -> String {
    let facts = |row: &'a Arc<Row>| {
        let (of, definition) = (&row.resource, row.custom.as_ref().map(|custom| custom.identity()));
        (&row.api_version, &of.plural, &of.list_kind, &of.subresources, definition)
    };
    let rows: Vec<_> = rows.map(facts).collect();
    hash(format!("{} {commit} {path} {rows:?}", env!("CARGO_PKG_VERSION")).as_bytes())
}

/// Of built-in sections, with the schemas of these `names` beside those that they need.
fn document(dialect: Dialect, sections: &Sections, mut names: Vec<String>) -> Value {
    let routes: Vec<routes::Route> = sections.iter().flat_map(|(path, rows)| routes::of(path, rows)).collect();
    let rows: Vec<&Row> = sections.values().flatten().map(|row| &**row).collect();
    names.extend(routes.iter().flat_map(|route| route.body.iter().chain(&route.answer)).cloned());
    let schemas = schemas::of(dialect, &names, &rows);
    let bearer = json!({"BearerToken": {
        "type": "apiKey", "name": "authorization", "in": "header", "description": "A token, after the word Bearer.",
    }});
    let mut document = match dialect {
        Dialect::V2 => json!({"swagger": "2.0", "securityDefinitions": bearer, "security": [{"BearerToken": []}]}),
        Dialect::V3 => json!({"openapi": "3.0.0", "components": {"securitySchemes": bearer}}),
    };
    match dialect {
        Dialect::V2 => document["definitions"] = Value::Object(schemas),
        Dialect::V3 if schemas.is_empty() => {}
        Dialect::V3 => document["components"]["schemas"] = Value::Object(schemas),
    }
    document["info"] = json!({"title": "Kubernetes", "version": format!("{MAJOR}.{MINOR}")});
    document["paths"] = paths::of(dialect, &routes);
    document
}

/// The built-in parts of documents, by their content and media type, each with the tags of what is foreign in it: at
/// most two for each built-in section, and a few more. One costs tens of milliseconds and megabytes to make, so one is
/// made at a time, beside the threads that answer requests.
#[derive(Debug, Default)]
pub(crate) struct Documents(Arc<Mutex<Frames>>);

type Frames = BTreeMap<String, (Vec<String>, Frame)>;

impl Documents {
    pub(crate) async fn get(
        &self,
        dialect: Dialect,
        media_type: &'static str,
        mut sections: Sections,
        foreign: Vec<Foreign>,
    ) -> Vec<Bytes> {
        let mut custom_rows = Vec::new();
        sections.retain(|_, rows| {
            let was_empty = rows.is_empty();
            custom_rows.extend(rows.extract_if(.., |row| row.custom.is_some()));
            was_empty || !rows.is_empty()
        });
        let borrowed = if dialect == Dialect::V3 { custom::borrowed(&custom_rows) } else { Vec::new() };
        let key = format!("{media_type} {:?} {borrowed:?}", sections.keys());
        let tags: Vec<String> = foreign.iter().map(|other| other.tag.clone()).collect();
        let mut known = Arc::clone(&self.0).lock_owned().await;
        known.retain(|own, (merged, _)| *own != key || *merged == tags);
        quorate_env::blocking(move || {
            let (_, frame) = known.entry(key).or_insert_with(|| {
                let mut document = document(dialect, &sections, borrowed);
                for other in &foreign {
                    other.merge_into(&mut document);
                }
                (tags, Frame::new(dialect, media_type, document))
            });
            frame.clone().around(&custom_rows)
        })
        .await
    }
}

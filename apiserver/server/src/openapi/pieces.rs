//! Documents as they are sent: the built-in part, and between its slices a piece for each custom resource. A piece is
//! encoded when first asked for and lives as long as its row, so one changed definition among hundreds costs one piece.

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;
use quorate_apiserver_registry::Row;
use quorate_apiserver_registry::custom::Custom;
use quorate_apiserver_registry::custom::openapi_cache::Piece;
use serde_json::{Value, json};

use super::{Dialect, custom, gnostic, paths, routes};
use crate::negotiate::JSON;

fn piece(dialect: Dialect, is_json: bool, row: &Row, custom: &Custom) -> Piece {
    let encode = |value: Value, place: &[&str]| {
        let bytes = if is_json {
            let text = value.to_string();
            [",", &text[1..text.len() - 1]].concat().into_bytes()
        } else {
            gnostic::encode(dialect, &place.iter().rfold(value, |inner, name| Value::from_iter([(*name, inner)])))
        };
        Bytes::from(bytes.into_boxed_slice())
    };
    Piece {
        schemas: encode(custom::schemas(dialect, row, custom), dialect.place_of_schemas()),
        paths: encode(paths::of(dialect, &routes::of_custom(row)), &["paths"]),
    }
}

/// The built-in part, encoded.
#[derive(Clone, Debug)]
pub(super) struct Frame {
    dialect: Dialect,
    is_json: bool,
    /// Cut after the last schema and after the last path.
    slices: [Bytes; 3],
    /// Of its schemas.
    names: Arc<BTreeSet<String>>,
}

impl Frame {
    pub(super) fn new(dialect: Dialect, media_type: &str, mut document: Value) -> Self {
        let pointer = format!("/{}", dialect.place_of_schemas().join("/"));
        let schemas = document.pointer(&pointer).and_then(Value::as_object);
        let names = Arc::new(schemas.into_iter().flatten().map(|(name, _)| name.clone()).collect());
        let is_json = media_type == JSON;
        let slices = if !is_json {
            [gnostic::encode(dialect, &document), Vec::new(), Vec::new()]
        } else if let Some(schemas) =
            document.pointer_mut(&pointer).map(|schemas| std::mem::replace(schemas, json!({})))
        {
            let paths = document.as_object_mut().and_then(|members| members.remove("paths")).unwrap_or_default();
            let [schemas, paths, rest] = [schemas, paths, document].map(|part| {
                let mut unclosed = part.to_string();
                unclosed.pop();
                unclosed
            });
            // Members are sorted, and the schemas are the first of them.
            let (head, rest) = rest.split_once("{}").unwrap_or_default();
            [format!("{head}{schemas}"), format!("}}{rest},\"paths\":{paths}"), "}}".to_owned()].map(String::into_bytes)
        } else {
            [document.to_string().into_bytes(), Vec::new(), Vec::new()]
        };
        Self { dialect, is_json, slices: slices.map(|slice| slice.into_boxed_slice().into()), names }
    }

    /// The whole document. A definition cannot replace a schema of the frame by having its name.
    pub(super) fn around(self, rows: &[Arc<Row>]) -> Vec<Bytes> {
        let Self { dialect, is_json, slices: [head, middle, tail], names } = self;
        let mut comma = usize::from(middle.ends_with(b"{"));
        let (mut schemas, mut paths) = (vec![head], vec![middle]);
        for row in rows.iter().filter(|row| !names.contains(&row.message) && !names.contains(&custom::list_name(row))) {
            let Some(custom) = &row.custom else { continue };
            let piece = custom.pieces.0[dialect as usize][usize::from(is_json)]
                .get_or_init(|| piece(dialect, is_json, row, custom));
            schemas.push(piece.schemas.clone());
            paths.push(piece.paths.slice(std::mem::take(&mut comma)..));
        }
        schemas.into_iter().chain(paths).chain([tail]).filter(|slice| !slice.is_empty()).collect()
    }
}

//! The encoded OpenAPI schemas and paths of one custom resource. They live as long as its row.

use std::sync::OnceLock;

use bytes::Bytes;

/// Of one custom resource, by dialect and encoding.
#[derive(Debug, Default)]
pub struct Pieces(pub [[OnceLock<Piece>; 2]; 2]);

/// In JSON, members of an object, each group with a comma before it. In protobuf, documents: one after the other they
/// read as their union.
#[derive(Debug)]
pub struct Piece {
    pub schemas: Bytes,
    pub paths: Bytes,
}

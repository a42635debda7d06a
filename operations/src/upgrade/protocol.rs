//! The messages of an upgrade.
//!
//! The two sides run different releases, so these bytes must not change. A reader ignores fields and parameters that it does
//! not know, and a new field needs a default.
//!
//! | from | to | carrier | message |
//! |---|---|---|---|
//! | administrator | member | POST | [`Action`], answered by a [`Reply`] |
//! | node | member | GET | [`Position`], answered by [`Reply::Piece`] |
//! | administrator | node, and back | the Node | [`Annotations`] |

use std::collections::BTreeMap;

use anyhow::{Context, bail};
use hyper::body::Bytes;
use quorate_api::query::Query;
use quorate_api::quorate::routes::UPGRADE_PATH;
use quorate_reflector::client::escape;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

/// The most of a binary that one request or reply carries.
pub(crate) const PIECE_BYTES: u64 = 2 << 20;
pub(crate) const BINARY_BYTES_MAX: u64 = 2 << 30;

pub(crate) const STATE_ANNOTATION: &str = "upgrade.quorate.io/state";
pub(crate) const ORDER_ANNOTATION: &str = "upgrade.quorate.io/order";
pub(crate) const CORDONED_ANNOTATION: &str = "upgrade.quorate.io/cordoned";
pub(crate) const WORKLOADS_ANNOTATION: &str = "upgrade.quorate.io/workloads";

/// What a machine reports.
#[derive(Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(crate) struct State {
    /// It was started with `--allow-upgrades`.
    pub(crate) is_allowed: bool,
    /// Of the running binary. Absent during a trial, and while a node starts.
    pub(crate) sha256: Option<String>,
    pub(crate) failure: Option<Failure>,
    /// Its pods run on while it restarts.
    pub(crate) keeps_pods: bool,
    /// The attempt whose binary a node has checked.
    pub(crate) checked: Option<String>,
    /// The node in a member's process.
    pub(crate) own_node: Option<String>,
    /// Whether the cluster's feature level is held, as a member knows.
    pub(crate) is_held: bool,
}

/// What a machine is asked to become.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Order {
    pub(crate) sha256: String,
    /// Tells the failure of this order from that of an earlier one.
    pub(crate) attempt: String,
    pub(crate) limit_seconds: u32,
    /// The cluster's, which the binary must support.
    pub(crate) feature_level: u32,
    /// The machine only says whether it could begin the trial.
    pub(crate) only_checks: bool,
}

/// Why an attempt was given up.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Failure {
    pub(crate) attempt: String,
    pub(crate) message: String,
}

/// Where in which binary a piece begins.
#[derive(Debug, PartialEq)]
pub(crate) struct Position {
    pub(crate) sha256: String,
    pub(crate) offset: u64,
}

impl Position {
    pub(crate) fn decode(query: &Query) -> anyhow::Result<Self> {
        let offset = query.get("offset").parse().context("offset")?;
        Ok(Self { sha256: requested_binary(query).to_owned(), offset })
    }

    /// Where a node downloads the piece.
    pub(crate) fn uri(&self) -> String {
        format!("{UPGRADE_PATH}?{}", self.parameters())
    }

    fn parameters(&self) -> String {
        format!("sha256={}&offset={}", escape(&self.sha256), self.offset)
    }
}

/// The digest that a request names, not validated.
pub(crate) fn requested_binary(query: &Query) -> &str {
    query.get("sha256")
}

pub(crate) fn is_sha256(text: &str) -> bool {
    text.len() == 64 && text.bytes().all(|byte| matches!(byte, b'0'..=b'9' | b'a'..=b'f'))
}

/// What an administrator asks of a member.
#[derive(Debug, PartialEq)]
pub(crate) enum Action {
    /// Report its [`State`].
    State,
    /// Append the piece if the stored binary ends at the position. An empty piece only asks where it ends.
    Upload {
        position: Position,
        piece: Bytes,
    },
    /// Delete the uploaded binary.
    Forget,
    Apply(Order),
    /// Let a node download the binary from any member.
    Permit {
        node: String,
        sha256: String,
    },
    /// Keep the cluster's feature level from rising.
    Hold,
    /// Let the feature level rise again.
    Release,
}

impl Action {
    pub(crate) fn decode(query: &Query, body: Bytes) -> anyhow::Result<Self> {
        Ok(match query.get("action") {
            "state" => Self::State,
            "upload" => Self::Upload { position: Position::decode(query)?, piece: body },
            "forget" => Self::Forget,
            "apply" => Self::Apply(serde_json::from_slice(&body)?),
            "permit" => Self::Permit { node: query.get("node").to_owned(), sha256: requested_binary(query).to_owned() },
            "hold" => Self::Hold,
            "release" => Self::Release,
            other => bail!("unknown action {other:?}; use the `quorate upgrade` of this member's version"),
        })
    }

    pub(crate) fn encode(&self) -> anyhow::Result<http::Request<Bytes>> {
        let action = match self {
            Self::State => "state",
            Self::Upload { position, .. } => &format!("upload&{}", position.parameters()),
            Self::Forget => "forget",
            Self::Apply(_) => "apply",
            Self::Permit { node, sha256 } => &format!("permit&node={}&sha256={}", escape(node), escape(sha256)),
            Self::Hold => "hold",
            Self::Release => "release",
        };
        let body = match self {
            Self::Upload { piece, .. } => piece.clone(),
            Self::Apply(order) => serde_json::to_vec(order)?.into(),
            Self::State | Self::Forget | Self::Permit { .. } | Self::Hold | Self::Release => Bytes::new(),
        };

        Ok(http::Request::post(format!("{UPGRADE_PATH}?action={action}")).body(body)?)
    }
}

/// The body of a successful answer. It has no tag: the client knows what it has asked for.
#[derive(Debug)]
pub(crate) enum Reply {
    State(State),
    /// How many bytes of the binary the member has after an upload.
    Length(u64),
    /// Empty at the end of the binary.
    Piece(Vec<u8>),
    Done,
}

impl Reply {
    pub(crate) fn encode(self) -> anyhow::Result<Vec<u8>> {
        Ok(match self {
            Self::State(state) => serde_json::to_vec(&state)?,
            Self::Length(length) => length.to_string().into(),
            Self::Piece(piece) => piece,
            Self::Done => Vec::new(),
        })
    }

    pub(crate) fn decode_state(body: &[u8]) -> anyhow::Result<State> {
        Ok(serde_json::from_slice(body)?)
    }

    pub(crate) fn decode_length(body: &[u8]) -> anyhow::Result<u64> {
        Ok(std::str::from_utf8(body)?.parse()?)
    }
}

/// How many pods are ready, by `NAMESPACE/KIND/NAME` of their controller.
pub(crate) type Workloads = BTreeMap<String, usize>;

/// What an upgrade keeps on a Node. The node writes `state`, and the administrator's command the rest.
#[derive(Debug, Default, PartialEq)]
pub(crate) struct Annotations {
    pub(crate) state: State,
    pub(crate) order: Option<Order>,
    /// The upgrade has cordoned the node. One that was cordoned before stays so.
    pub(crate) is_cordoned: bool,
    /// The workloads before a drain, until they have recovered from it.
    pub(crate) workloads: Option<Workloads>,
}

impl Annotations {
    /// An annotation that cannot be decoded counts as absent.
    pub(crate) fn decode<'a>(annotation: impl Fn(&str) -> Option<&'a str>) -> Self {
        fn json<T: DeserializeOwned>(text: &str) -> Option<T> {
            serde_json::from_str(text).ok()
        }

        Self {
            state: annotation(STATE_ANNOTATION).and_then(json).unwrap_or_default(),
            order: annotation(ORDER_ANNOTATION).and_then(json),
            is_cordoned: annotation(CORDONED_ANNOTATION).is_some(),
            workloads: annotation(WORKLOADS_ANNOTATION).and_then(json),
        }
    }
}

#[cfg(test)]
mod tests;

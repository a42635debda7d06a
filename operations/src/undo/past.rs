//! Asks a member how objects were.

use std::time::Duration;

use anyhow::{Context, anyhow, bail};
use futures::future::BoxFuture;
use jiff::Timestamp;
use quorate_apiserver::backup::history::PATH;
use quorate_reflector::client::{Client, Request};
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::kinds::Kinds;

/// The member restores a backup for the answer, and has a limit of its own.
const ANSWER_LIMIT: Duration = Duration::from_hours(1);

#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Past {
    pub from: String,
    /// The caller may read every kind.
    pub complete: bool,
    pub items: Vec<Item>,
    #[serde(skip_serializing)]
    error: Option<String>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Item {
    pub resource: String,
    pub revision: u64,
    /// None for a version that is older than the log that was read.
    pub time: Option<String>,
    /// Null for a deletion.
    pub object: Value,
}

/// A request about `KIND/NAME`, or else about the whole namespace.
pub fn about(object: Option<&str>, namespace: &str, kinds: &Kinds) -> anyhow::Result<Request> {
    let request = Request::get(PATH).timeout(ANSWER_LIMIT);
    let Some(object) = object else { return Ok(request.query("namespace", namespace)) };
    let parts = object.split_once('/').filter(|(_, name)| !name.is_empty() && !name.contains('/'));
    let (kind, name) = parts.with_context(|| format!("{object:?}: expected KIND/NAME, such as deployment/web"))?;
    let kind = kinds.named(kind)?;
    let request = request.query("group", kind.resource.group()).query("resource", &kind.resource.plural);
    Ok(request.query("namespace", if kind.is_namespaced { namespace } else { "" }).query("name", name))
}

/// `when` is `at` or `since`.
pub fn ask<'a>(
    client: &'a Client,
    request: Request,
    when: &'a str,
    time: Timestamp,
) -> BoxFuture<'a, anyhow::Result<Past>> {
    Box::pin(async move {
        let answer =
            client.attempt(&request.query(when, &time.to_string())).await.map_err(|error| match error.code() {
                Some(404) => anyhow!("this server keeps no history; upgrade its members"),
                Some(_) => anyhow!(error.message().to_owned()),
                None => error.into(),
            })?;
        match serde_json::from_value(answer)? {
            Past { error: Some(error), .. } => bail!(error),
            past => Ok(past),
        }
    })
}

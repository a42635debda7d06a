//! Asks a member how objects were.

use std::time::Duration;

use anyhow::{Context, anyhow, bail, ensure};
use futures::future::BoxFuture;
use jiff::Timestamp;
use quorate_api::quorate::routes::HISTORY_PATH;
use quorate_reflector::client::{Client, Request, Resource};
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
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Item {
    #[serde(default)]
    pub group: String,
    pub resource: String,
    pub name: String,
    pub revision: u64,
    /// None for a version that is older than the log that was read, or was written in a gap of it.
    pub time: Option<String>,
    /// Null for a deletion.
    pub object: Value,
}

/// One object or, without a name, a namespace and all that is in it.
#[derive(Clone, Debug, Default)]
pub struct Subject {
    pub group: String,
    pub resource: String,
    pub namespace: String,
    pub name: String,
    /// With a namespace: the PersistentVolumes too.
    pub with_volumes: bool,
}

impl Subject {
    pub fn namespace(name: &str) -> Self {
        Self { namespace: name.to_owned(), ..Self::default() }
    }

    pub(crate) fn object(resource: &Resource, namespace: &str, name: &str) -> Self {
        Self {
            group: resource.group().to_owned(),
            resource: resource.plural.to_string(),
            name: name.to_owned(),
            ..Self::namespace(namespace)
        }
    }

    /// `KIND/NAME`, or else the whole namespace.
    pub fn parse(object: Option<&str>, namespace: &str, kinds: &Kinds) -> anyhow::Result<Self> {
        let Some(object) = object else {
            ensure!(!namespace.is_empty() && !namespace.contains(['/', '*']), "invalid namespace {namespace:?}");
            return Ok(Self::namespace(namespace));
        };

        let parts = object.split_once('/').filter(|(_, name)| !name.is_empty() && !name.contains('/'));
        let (kind, name) = parts.with_context(|| format!("{object:?}: expected KIND/NAME, such as deployment/web"))?;
        let kind = kinds.named(kind)?;
        Ok(Self::object(&kind.resource, if kind.is_namespaced { namespace } else { "" }, name))
    }
}

#[derive(Clone, Copy, Debug)]
pub enum When {
    At(Timestamp),
    /// The state at that time, and the later versions.
    Since(Timestamp),
}

/// A member's backups, or the log of a simulation.
pub trait History: Sync {
    fn ask<'a>(&'a self, subject: &'a Subject, when: When) -> BoxFuture<'a, anyhow::Result<Past>>;
}

impl History for Client {
    fn ask<'a>(&'a self, subject: &'a Subject, when: When) -> BoxFuture<'a, anyhow::Result<Past>> {
        let request = Request::get(HISTORY_PATH)
            .timeout(ANSWER_LIMIT)
            .query("group", &subject.group)
            .query("resource", &subject.resource)
            .query("namespace", &subject.namespace)
            .query("name", &subject.name)
            .query("volumes", &subject.with_volumes.to_string());
        let request = match when {
            When::At(time) => request.query("at", &time.to_string()),
            When::Since(time) => request.query("since", &time.to_string()),
        };

        Box::pin(async move {
            let answer = self.attempt(&request).await.map_err(|error| match error.code() {
                Some(404) => anyhow!("this server keeps no history; upgrade its members"),
                Some(_) => anyhow!(error.message().to_owned()),
                None => error.into(),
            })?;
            if let Some(error) = answer["error"].as_str() {
                bail!("{error}");
            }

            Ok(serde_json::from_value(answer)?)
        })
    }
}

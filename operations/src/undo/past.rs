//! Asks a member how objects were.

use std::time::Duration;

use anyhow::{Context, anyhow, bail, ensure};
use futures::future::BoxFuture;
use http_body_util::BodyExt as _;
use jiff::Timestamp;
use quorate_api::quorate::routes::HISTORY_PATH;
use quorate_reflector::client::{Client, Request, Resource};
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::kinds::Kinds;

/// While the member restores a backup for the answer, it sends white space every few seconds.
const SILENCE_LIMIT: Duration = Duration::from_mins(2);
/// How members of 0.3.0 begin to refuse a large answer.
const TOO_LARGE: &str = "the answer would exceed";
const BROKEN_OFF: &str = "the member broke off its answer; run the command again";

#[derive(Debug, Default, Deserialize)]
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

/// Receives each item as it arrives, and returns what is to stay in memory of it.
pub type Keep<'a> = &'a (dyn Fn(Item) -> anyhow::Result<Option<Item>> + Sync);

/// A member's backups, or the log of a simulation.
pub trait History: Sync {
    fn ask<'a>(&'a self, subject: &'a Subject, when: When, keep: Keep<'a>) -> BoxFuture<'a, anyhow::Result<Past>>;
}

impl History for Client {
    fn ask<'a>(&'a self, subject: &'a Subject, when: When, keep: Keep<'a>) -> BoxFuture<'a, anyhow::Result<Past>> {
        let request = Request::get(HISTORY_PATH)
            .timeout(SILENCE_LIMIT)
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
            let mut body = self.open(&request).await.map_err(|error| match error.code() {
                Some(404) => anyhow!("this server keeps no history; upgrade its members"),
                Some(_) => anyhow!(error.message().to_owned()),
                None => error.into(),
            })?;

            let mut answer = Answer::default();
            while let Some(frame) = self.env().clock.timeout(SILENCE_LIMIT, body.frame()).await.context(BROKEN_OFF)? {
                if let Some(bytes) = frame.context(BROKEN_OFF)?.data_ref() {
                    answer.feed(bytes, keep)?;
                }
            }
            answer.finish(keep)
        })
    }
}

/// Parses an answer as it arrives. The member gives each item a line of its own; one of 0.3.0 leaves them in the envelope.
#[derive(Default)]
struct Answer {
    line: Vec<u8>,
    /// The lines that are not items.
    envelope: Vec<u8>,
    items: Vec<Item>,
}

impl Answer {
    fn feed(&mut self, bytes: &[u8], keep: Keep<'_>) -> anyhow::Result<()> {
        for part in bytes.split_inclusive(|byte| *byte == b'\n') {
            self.line.extend_from_slice(part);
            if !part.ends_with(b"\n") {
                continue;
            }

            let line = self.line.trim_ascii();
            if self.envelope.ends_with(b"[") && line.starts_with(b"{") {
                self.items.extend(keep(serde_json::from_slice(line.strip_suffix(b",").unwrap_or(line))?)?);
            } else {
                self.envelope.extend_from_slice(line);
            }
            self.line.clear();
        }
        Ok(())
    }

    fn finish(mut self, keep: Keep<'_>) -> anyhow::Result<Past> {
        self.envelope.append(&mut self.line);
        let envelope: Value = serde_json::from_slice(&self.envelope).context(BROKEN_OFF)?;
        if let Some(error) = envelope["error"].as_str() {
            let advice = ", or upgrade the members: only those of an earlier release have this limit";
            bail!("{error}{}", if error.starts_with(TOO_LARGE) { advice } else { "" });
        }

        let past: Past = serde_json::from_value(envelope)?;
        for item in past.items {
            self.items.extend(keep(item)?);
        }
        Ok(Past { items: self.items, ..past })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn names(text: &str) -> Result<Vec<String>, String> {
        let keep = |item: Item| Ok((item.name != "dropped").then_some(item));
        let mut answer = Answer::default();
        for piece in text.as_bytes().chunks(7) {
            answer.feed(piece, &keep).unwrap();
        }

        let past = answer.finish(&keep).map_err(|error| error.to_string())?;
        Ok(past.items.into_iter().map(|item| item.name).collect())
    }

    #[test]
    fn an_answer_counts_only_if_it_is_whole() {
        let items =
            ["a", "dropped", "b"].map(|it| format!(r#"{{"resource":"r","name":"{it}","revision":1,"object":null}}"#));
        let head = "\n\n{\"from\":\"t\",\"items\":[";
        let lines = format!("{head}\n{}\n", items.join(",\n"));

        assert_eq!(names(&format!("{lines}]}}\n")).unwrap(), ["a", "b"]);
        assert_eq!(names(&format!("{head}{}]}}", items.join(","))).unwrap(), ["a", "b"], "a member of 0.3.0");
        assert_eq!(names(&lines).unwrap_err(), BROKEN_OFF);
        assert_eq!(names(&format!("{lines}],\"error\":\"a bad disk\"}}\n")).unwrap_err(), "a bad disk");
        assert!(names(r#"{"error":"the answer would exceed 64 MiB"}"#).unwrap_err().contains("upgrade the members"));
    }
}

//! Golden cases and properties. The dialogue of several managers about one object is told by [`Story`].

mod apply;
mod encoded;
mod properties;
mod sets;
mod update;

use std::fmt::Write as _;

use serde_json::{Map, Value};

use super::{ApplyError, FieldSet, Filter, Managed, Shape, Versions, Write};
use crate::time::Time;

fn fields(value: Value) -> Map<String, Value> {
    match value {
        Value::Object(map) => map,
        other => panic!("{other} is no object"),
    }
}

fn time(seconds: i64) -> Time {
    Time::from_timestamp(jiff::Timestamp::from_second(seconds).unwrap())
}

/// One kind in one version, or in several that look alike.
#[derive(Clone, Copy, Debug)]
struct Kind {
    kind: &'static str,
    versions: &'static [&'static str],
}

impl Versions for Kind {
    fn shape(&self, api_version: &str) -> Option<Shape<'_>> {
        self.versions.contains(&api_version).then(|| Shape::of_kind(self.versions[0], self.kind))
    }

    fn convert(&self, object: &Map<String, Value>, _from: &str, to: &str) -> Option<Map<String, Value>> {
        let mut object = object.clone();
        object.insert("apiVersion".to_owned(), Value::from(to));
        Some(object)
    }
}

/// An object and its managers as writes follow each other, one a second.
struct Story {
    kind: Kind,
    live: Map<String, Value>,
    managed: Managed,
    now: i64,
}

impl Story {
    fn of(kind: &'static str, versions: &'static [&'static str]) -> Self {
        let mut live = Map::new();
        live.insert("apiVersion".to_owned(), Value::from(versions[0]));
        live.insert("kind".to_owned(), Value::from(kind));
        Self { kind: Kind { kind, versions }, live, managed: Managed::default(), now: 0 }
    }

    fn config_map() -> Self {
        Self::of("ConfigMap", &["v1"])
    }

    fn write<'a>(&self, manager: &'a str, api_version: &'a str) -> Write<'a> {
        Write { manager, api_version, subresource: "", time: time(self.now), door: Filter::All }
    }

    fn typed(&self, mut content: Value, version: &str) -> Value {
        content["apiVersion"] = Value::from(version);
        content["kind"] = Value::from(self.kind.kind);
        content
    }

    fn apply_as(&mut self, manager: &str, version: &str, content: Value, force: bool) -> Result<bool, ApplyError> {
        self.now += 1;
        let config = self.typed(content, version);
        let write = self.write(manager, version);
        let applied = super::apply(&self.live, &config, self.managed.clone(), &write, force, &self.kind)?;
        self.managed = applied.managed;
        let changed = applied.object.is_some();
        self.live = applied.object.unwrap_or_else(|| self.live.clone());
        Ok(changed)
    }

    fn apply(&mut self, manager: &str, content: Value) -> Result<bool, ApplyError> {
        self.apply_as(manager, self.kind.versions[0], content, false)
    }

    #[track_caller]
    fn refused(&mut self, manager: &str, content: Value) -> String {
        self.apply(manager, content).unwrap_err().to_string()
    }

    fn update(&mut self, manager: &str, content: Value) {
        self.now += 1;
        let new = fields(self.typed(content, self.kind.versions[0]));
        let write = self.write(manager, self.kind.versions[0]);
        if let Some(managed) = super::update(&self.live, &new, || self.managed.clone(), &write, &self.kind) {
            self.managed = managed;
        }
        self.live = new;
    }

    /// One line a manager: name, operation, time, fields.
    fn owners(&self) -> String {
        let mut out = String::new();
        for entry in self.managed.write().as_ref().and_then(Value::as_array).into_iter().flatten() {
            let text = |field: &str| entry.get(field).and_then(Value::as_str).unwrap_or("-").to_owned();
            let seconds = text("time").get(17..19).unwrap_or("-").to_owned();
            writeln!(out, "{} {} {seconds} {}", text("manager"), text("operation"), entry["fieldsV1"]).unwrap();
        }
        out
    }

    /// The object without its type.
    fn content(&self) -> Value {
        let mut live = self.live.clone();
        live.remove("apiVersion");
        live.remove("kind");
        Value::Object(live)
    }
}

fn set(json: &str) -> FieldSet {
    FieldSet::from_json(&serde_json::from_str(json).unwrap()).unwrap()
}

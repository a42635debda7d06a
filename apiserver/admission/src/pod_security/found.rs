//! Who in a pod has set what is forbidden, and the phrases for it.

use std::collections::BTreeSet;

use quorate_apiserver_registry::display::field;
use serde_json::Value;

use crate::containers;

#[derive(Debug, Default)]
pub(super) struct Found<'a> {
    in_pod: bool,
    /// Of containers or volumes.
    pub(super) names: Vec<&'a str>,
    pub(super) values: BTreeSet<String>,
}

/// The forbidden values in a container, a volume or a pod's spec.
pub(super) type Look<'a> = &'a dyn Fn(&Value) -> Vec<String>;

impl<'a> Found<'a> {
    pub(super) fn among(parts: &mut dyn Iterator<Item = &'a Value>, look: Look<'_>) -> Option<Self> {
        let mut found = Self::default();
        for (part, values) in parts.map(|part| (part, look(part))).filter(|(_, values)| !values.is_empty()) {
            found.names.push(field(part, "name"));
            found.values.extend(values);
        }
        (!found.names.is_empty()).then_some(found)
    }

    pub(super) fn in_containers(spec: &'a Value, look: Look<'_>) -> Option<Self> {
        Self::among(&mut containers(spec), look)
    }

    /// For what pod and containers both have in their `securityContext`.
    pub(super) fn anywhere(spec: &'a Value, look: Look<'_>) -> Option<Self> {
        let of_pod = look(spec);
        let mut found = Self { in_pod: !of_pod.is_empty(), ..Self::in_containers(spec, look).unwrap_or_default() };
        found.values.extend(of_pod);
        (!found.values.is_empty()).then_some(found)
    }

    /// `volumes "a", "b"`
    pub(super) fn called(&self, noun: &str) -> String {
        format!("{} \"{}\"", plural(noun, self.names.len()), self.names.join("\", \""))
    }

    /// `pod and container "a"`
    pub(super) fn who(&self) -> String {
        match (self.in_pod, self.names.is_empty()) {
            (true, true) => "pod".to_owned(),
            (true, false) => format!("pod and {}", self.called("container")),
            (false, _) => self.called("container"),
        }
    }

    /// `container "a" uses hostPorts`
    pub(super) fn using(&self, noun: &str, thing: &str) -> String {
        let verb = if self.names.len() == 1 { "uses" } else { "use" };
        format!("{} {verb} {}", self.called(noun), plural(thing, self.values.len()))
    }

    pub(super) fn listed(&self) -> Vec<&str> {
        self.values.iter().map(String::as_str).collect()
    }

    pub(super) fn what(&self) -> String {
        quoted(&self.listed())
    }
}

pub(super) fn quoted(texts: &[&str]) -> String {
    format!("\"{}\"", texts.join("\", \""))
}

pub(super) fn plural(noun: &str, count: usize) -> String {
    if count == 1 { noun.to_owned() } else { format!("{noun}s") }
}

/// For a [`Look`] that has no value to tell.
pub(super) fn when(is_forbidden: bool) -> Vec<String> {
    vec![String::new(); usize::from(is_forbidden)]
}

/// The texts that are not allowed, of one or of a list.
pub(super) fn other_than(given: &Value, allowed: &[&str]) -> Vec<String> {
    let all = given.as_array().map_or(std::slice::from_ref(given), Vec::as_slice);
    all.iter().filter_map(Value::as_str).filter(|text| !allowed.contains(text)).map(str::to_owned).collect()
}

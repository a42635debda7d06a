//! Records on a copy which fields the hub has sent. Pure.
//!
//! A client that edits a field takes it from the hub, which cannot take it back while the cluster is paused or unreachable.
//! If the template loses the field meanwhile, only this record tells the edit from an addition. It holds a short hash of
//! each field's path, so it is small and shows no content of a Secret.

use std::collections::{BTreeSet, VecDeque};

use base64::Engine;
use base64::engine::general_purpose::STANDARD_NO_PAD;
use serde_json::Value;

use super::ownership::{key_of, part};
use crate::placement::stable_hash;

/// Keeps the record to 11 kB. The outer fields come first; an object with more is mostly a schema, which is replaced whole.
const PATHS_MAX: usize = 2048;

type PathHash = [u8; 4];

fn hash(path: &str) -> PathHash {
    let [first, second, third, fourth, ..] = stable_hash(&[path]).to_be_bytes();
    [first, second, third, fourth]
}

fn is_scalar(value: &Value) -> bool {
    !value.is_object() && !value.is_array()
}

#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Outline(BTreeSet<PathHash>);

impl Outline {
    /// Only the member knows by which fields a list is keyed, so the scalars in lists are recorded with their values.
    pub(crate) fn of(body: &Value) -> Self {
        let mut paths = BTreeSet::new();
        let mut pending = VecDeque::from([(String::new(), body, false)]);

        while let Some((path, value, is_item)) = pending.pop_front().filter(|_| paths.len() < PATHS_MAX) {
            paths.insert(hash(&path));
            for (name, field) in value.as_object().into_iter().flatten() {
                paths.extend((is_item && is_scalar(field)).then(|| hash(&format!("{path}/{name}={field}"))));
                pending.push_back((format!("{path}/{name}"), field, false));
            }
            for (index, item) in value.as_array().into_iter().flatten().enumerate() {
                let step = if is_scalar(item) { format!("v:{item}") } else { index.to_string() };
                pending.push_back((format!("{path}/{step}"), item, true));
            }
        }
        Self(paths)
    }

    pub(crate) fn encode(&self) -> String {
        STANDARD_NO_PAD.encode(self.0.iter().flatten().copied().collect::<Vec<u8>>())
    }

    /// A record that is missing or damaged has no fields.
    pub(crate) fn decode(text: &str) -> Self {
        let bytes = STANDARD_NO_PAD.decode(text).unwrap_or_default();
        Self(bytes.as_chunks().0.iter().copied().collect())
    }

    /// `pointer` leads through no list.
    pub(crate) fn forget(&mut self, pointer: &str) {
        self.0.remove(&hash(pointer));
    }

    /// Those of a manager's `fields` that the hub has sent, and that are no longer in `body`.
    pub(crate) fn removed(&self, fields: &Value, body: &Value) -> Option<Value> {
        self.removed_below("", fields, body)
    }

    fn removed_below(&self, path: &str, fields: &Value, body: &Value) -> Option<Value> {
        let found = fields.as_object()?.iter().filter_map(|(entry, inner)| {
            let kept = part(body, entry);
            let below = self.removed_below(&self.find(path, entry)?, inner, kept.unwrap_or(&Value::Null));
            let is_leaf = inner.as_object().is_some_and(serde_json::Map::is_empty);
            Some((entry.clone(), below.or_else(|| (is_leaf && kept.is_none()).then(|| inner.clone()))?))
        });
        Some(found.collect::<serde_json::Map<_, _>>()).filter(|found| !found.is_empty()).map(Value::Object)
    }

    /// The path of what an entry of `fieldsV1` names below `parent`. An item may have left a key field to its default.
    fn find(&self, parent: &str, entry: &str) -> Option<String> {
        let has = |path: &String| self.0.contains(&hash(path));
        let Some(key) = key_of(entry) else {
            return Some(format!("{parent}/{}", entry.strip_prefix("f:").unwrap_or(entry))).filter(has);
        };

        let mut items = (0..PATHS_MAX).map(|index| format!("{parent}/{index}")).take_while(has);
        items.find(|item| {
            let is_equal = |(name, value): (&String, &Value)| has(&format!("{item}/{name}={value}"));
            key.iter().any(is_equal) && key.iter().all(|field| is_equal(field) || !has(&format!("{item}/{}", field.0)))
        })
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn stored(body: &Value) -> Outline {
        Outline::decode(&Outline::of(body).encode())
    }

    #[test]
    fn a_clients_field_counts_as_removed_only_if_the_hub_has_sent_it() {
        let sent = json!({
            "data": {"kept": "1", "old": "1"},
            "env": [{"name": "FIRST"}, {"name": "LEVEL", "value": "info"}],
            "ports": [{"port": 80, "name": "web"}],
            "finalizers": ["ours"],
        });
        let level = r#"k:{"name":"LEVEL"}"#;
        let web = r#"k:{"port":80,"protocol":"TCP"}"#;
        let edited = json!({
            "f:data": {"f:kept": {}, "f:old": {}, "f:local": {}},
            "f:env": {level: {"f:value": {}}, r#"k:{"name":"OWN"}"#: {".": {}, "f:name": {}, "f:value": {}}},
            "f:ports": {web: {"f:name": {}}, r#"k:{"port":81,"protocol":"TCP"}"#: {"f:name": {}}},
            "f:finalizers": {r#"v:"ours""#: {}, r#"v:"theirs""#: {}},
        });

        let expected = json!({
            "f:data": {"f:old": {}},
            "f:env": {level: {"f:value": {}}},
            "f:ports": {web: {"f:name": {}}},
            "f:finalizers": {r#"v:"ours""#: {}},
        });
        assert_eq!(stored(&sent).removed(&edited, &json!({"data": {"kept": "2"}})), Some(expected));
        assert_eq!(stored(&sent).removed(&edited, &sent), None);
        assert_eq!(Outline::decode("not base64").removed(&edited, &json!({})), None);
    }

    #[test]
    fn the_record_ignores_a_secrets_values_and_is_bounded() {
        assert_eq!(stored(&json!({"data": {"key": "one"}})), stored(&json!({"data": {"key": "two"}})));

        let data: serde_json::Map<_, _> = (0..50_000).map(|index| (index.to_string(), json!(""))).collect();
        let large = stored(&json!({"data": data, "immutable": false}));
        assert!(large.encode().len() < 11_000);
        assert!(large.removed(&json!({"f:immutable": {}}), &json!({})).is_some());
    }

    /// Copies outlive the version that wrote them.
    #[test]
    fn the_encoding_is_stable() {
        assert_eq!(Outline::of(&json!({"env": [{"name": "A"}]})).encode(), "bS21WJn5FamvVXD15gWodvgx/Fo");
    }
}

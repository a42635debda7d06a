//! Sets of paths as the text of `FieldsV1`, without a tree of values in between.

use std::fmt;

use serde::de::{Deserialize, Deserializer, Error, IgnoredAny, MapAccess, Visitor};
use serde_json::Value;

use super::{FieldSet, MAX_STEPS, Node, PathElement, SELF};

/// Texts searched for in one entry before it is decoded instead; each search reads the whole entry.
const MAX_SEARCHES: usize = 16;

/// A set, and whether the node that holds it is a member itself.
struct Decoded(FieldSet, bool);

/// The key of a member: `None` for ".", and for a kind of step that this version does not know.
struct Key {
    element: Option<PathElement>,
    is_self: bool,
}

impl FieldSet {
    /// Appends the text of [`FieldSet::to_json`].
    pub(in crate::ownership) fn encode(&self, out: &mut String) {
        self.encode_below(false, MAX_STEPS, out);
    }

    fn encode_below(&self, is_member: bool, steps: usize, out: &mut String) {
        if self.is_empty() {
            out.push_str("{}");
            return;
        }

        out.push_str(if is_member { "{\".\":{}," } else { "{" });
        let mut push = |node: &Node, prefix: &str, key: &str| {
            push_text(out, prefix, key);
            out.push(':');
            node.below.encode_below(node.member, steps - 1, out);
            out.push(',');
        };
        if steps > 0 {
            // Fields sort first and by name, in the set as in the text. The other steps sort otherwise there.
            let mut others = Vec::new();
            for node in &self.nodes {
                match &node.element {
                    PathElement::Field(name) => push(node, "f:", name),
                    other => others.push((other.to_key(), node)),
                }
            }
            others.sort_by(|one, other| one.0.cmp(&other.0));
            for (key, node) in &others {
                push(node, "", key);
            }
        }

        if out.ends_with(',') {
            out.pop();
        }
        out.push('}');
    }

    /// As [`FieldSet::from_json`].
    pub(in crate::ownership) fn decode(json: &str) -> Option<Self> {
        serde_json::from_str(json).ok().map(|Decoded(set, _)| set)
    }

    /// False only if the set that `json` encodes has none of these paths: it lacks the name of a field on each.
    pub(in crate::ownership) fn may_intersect(&self, json: &str) -> bool {
        self.search(json, &mut 0)
    }

    fn search(&self, json: &str, searches: &mut usize) -> bool {
        self.nodes.iter().any(|node| {
            *searches += 1;
            if *searches > MAX_SEARCHES {
                return true;
            }

            if let PathElement::Field(name) = &node.element {
                let mut key = String::with_capacity(name.len() + 4);
                push_text(&mut key, "f:", name);
                if !json.contains(&key) {
                    return false;
                }
            }
            node.member || node.below.search(json, searches)
        })
    }
}

/// Appends the JSON string of `prefix`, which needs no escapes, and `text`.
pub(in crate::ownership) fn push_text(out: &mut String, prefix: &str, text: &str) {
    out.push('"');
    out.push_str(prefix);
    if text.bytes().all(|byte| byte >= b' ' && byte != b'"' && byte != b'\\') {
        out.push_str(text);
        out.push('"');
    } else {
        out.push_str(&Value::from(text).to_string()[1..]);
    }
}

impl<'de> Deserialize<'de> for Decoded {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_map(SetVisitor)
    }
}

struct SetVisitor;

impl<'de> Visitor<'de> for SetVisitor {
    type Value = Decoded;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a set of fields")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Decoded, A::Error> {
        let mut nodes = Vec::new();
        let mut is_named = false;
        while let Some(Key { element, is_self }) = map.next_key()? {
            is_named |= is_self;
            match element {
                Some(element) => {
                    let Decoded(below, member) = map.next_value()?;
                    nodes.push(Node { element, member, below });
                }
                None => drop(map.next_value::<IgnoredAny>()?),
            }
        }

        let is_member = is_named || nodes.is_empty();
        Ok(Decoded(FieldSet::of_nodes(nodes), is_member))
    }
}

impl<'de> Deserialize<'de> for Key {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_str(KeyVisitor)
    }
}

struct KeyVisitor;

impl Visitor<'_> for KeyVisitor {
    type Value = Key;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a path element")
    }

    fn visit_str<E: Error>(self, key: &str) -> Result<Key, E> {
        let is_self = key == SELF;
        let element = if is_self { None } else { PathElement::from_key(key).map_err(E::custom)? };

        Ok(Key { element, is_self })
    }
}

//! Reads a field manager's `fieldsV1`, to tell a member's admission from its clients.
//!
//! A client that changes or removes a field takes it from its manager. Admission does not, so a field that the hub still
//! owns and that differs from what it sent was changed by admission.

use serde_json::Value;

use crate::client::text;
use crate::propagate::FIELD_MANAGER;
use crate::propagate::decisions::render::contains_field;

/// The maps to which other clients add keys of their own.
const SHARED_MAPS: [&str; 5] = ["f:metadata", "f:labels", "f:annotations", "f:data", "f:binaryData"];

/// Parts of the names of the field managers that also write to objects that the hub has created.
const COMPONENTS: [&str; 5] = [FIELD_MANAGER, "controller", "scheduler", "kubelet", "provisioner"];
/// What a member's autoscalers and operators are expected to write.
const MEMBERS_OWN: [&str; 6] = [".", "f:status", "f:replicas", "f:caBundle", "f:finalizers", "f:ownerReferences"];

/// Whether an entry of `managedFields` has the fields that the hub has applied.
pub(crate) fn is_hubs(entry: &Value) -> bool {
    entry["manager"] == FIELD_MANAGER && entry["operation"] == "Apply"
}

/// Whether an entry of `managedFields` is neither the hub's nor that of a component of the cluster.
pub(crate) fn is_client(entry: &Value) -> bool {
    let manager = text(entry, "/manager");
    entry["subresource"].is_null() && !COMPONENTS.iter().any(|component| manager.contains(component))
}

/// The path of a field that a client has in `fields`, and that the hub does not have in `own`.
pub(crate) fn first_addition(fields: &Value, own: &Value) -> Option<String> {
    let mut entries = fields.as_object()?.iter().filter(|(entry, _)| !MEMBERS_OWN.contains(&entry.as_str()));
    entries.find_map(|(entry, inner)| {
        let is_leaf = inner.as_object().is_none_or(serde_json::Map::is_empty);
        let rest = if is_leaf { own[entry].is_null().then(String::new) } else { first_addition(inner, &own[entry]) }?;
        Some(match entry.split_once(':')? {
            ("f", name) => format!(".{name}{rest}"),
            (_, key) => format!("[{key}]{rest}"),
        })
    })
}

/// The key fields of a `k:{...}` entry.
pub(super) fn key_of(entry: &str) -> Option<serde_json::Map<String, Value>> {
    serde_json::from_str(entry.strip_prefix("k:")?).ok()
}

fn has_key(item: &Value, key: &serde_json::Map<String, Value>) -> bool {
    key.iter().all(|(name, value)| item[name] == *value)
}

/// The key and the fields of an item of an associative list.
fn find_item<'a>(fields: &'a Value, item: &Value) -> Option<(serde_json::Map<String, Value>, &'a Value)> {
    let mut entries = fields.as_object()?.iter().filter_map(|(entry, fields)| Some((key_of(entry)?, fields)));
    entries.find(|(key, _)| has_key(item, key))
}

/// Whether `fields` has the field of `object` at a JSON pointer without escapes.
pub(crate) fn owns(mut fields: &Value, mut object: &Value, pointer: &str) -> bool {
    for step in pointer.split('/').skip(1) {
        if let Some(item) = step.parse::<usize>().ok().and_then(|index| object.get(index)) {
            let Some((_, inner)) = find_item(fields, item) else { return false };
            (fields, object) = (inner, item);
        } else {
            (fields, object) = (&fields[format!("f:{step}")], &object[step]);
        }
    }
    fields.is_object()
}

/// The part of `parent` that an entry of `fieldsV1` names. An item may leave a key field to its default.
pub(super) fn part<'a>(parent: &'a Value, entry: &str) -> Option<&'a Value> {
    if let Some(name) = entry.strip_prefix("f:") {
        return parent.get(name);
    }
    let key = key_of(entry);
    parent.as_array()?.iter().find(|item| match &key {
        Some(key) => key.iter().all(|(name, value)| item.get(name).is_none_or(|own| own == value)),
        None => entry == format!("v:{item}"),
    })
}

/// Removes from another manager's `fields` what the sender has in `own` and no longer in `sent`. An item or struct goes
/// as a whole, with the defaults that only the other manager has.
pub(crate) fn disown_removed(fields: &mut Value, own: &Value, sent: &Value) {
    let Some(fields) = fields.as_object_mut() else { return };
    fields.retain(|entry, inner| {
        let Some(own) = own.get(entry).filter(|_| entry != ".") else { return true };
        let has_children = |fields: &Value| fields.as_object().is_some_and(|it| it.keys().any(|key| key != "."));
        let had_children = has_children(inner);

        let kept = part(sent, entry);
        disown_removed(inner, own, kept.unwrap_or(&Value::Null));
        let is_list = inner.as_object().is_some_and(|it| it.keys().any(|key| key.starts_with(['k', 'v'])));
        match kept {
            Some(_) => has_children(inner) == had_children,
            None => has_children(inner) && (is_list || SHARED_MAPS.contains(&entry.as_str())),
        }
    });
}

/// Takes over into `sent` what admission has changed in `live`. Returns whether no client has changed anything.
/// `name` is the field's name in its parent, and `fields` is what the sender owns of it.
pub(crate) fn accept_admission(name: &str, sent: &mut Value, live: &Value, fields: &Value) -> bool {
    let is_empty = sent.as_object().is_some_and(|it| it.is_empty()) || sent.as_array().is_some_and(Vec::is_empty);
    if contains_field(name, live, sent) || is_empty && live.is_null() {
        return true;
    }
    let Some(entries) = fields.as_object() else { return false };
    if entries.is_empty() && !is_empty {
        sent.clone_from(live);
        return true;
    }
    let mut is_intact = true;
    match sent {
        Value::Object(children) => children.retain(|name, child| {
            is_intact &= accept_admission(name, child, &live[name], &fields[format!("f:{name}")]);
            !child.is_null()
        }),
        Value::Array(items) => items.retain_mut(|item| {
            let Some((key, inner)) = find_item(fields, item) else {
                is_intact &= entries.contains_key(&format!("v:{item}"));
                return true;
            };
            let Some(own) = live.as_array().and_then(|all| all.iter().find(|it| has_key(it, &key))) else {
                return false;
            };
            is_intact &= accept_admission("", item, own, inner);
            true
        }),
        _ => is_intact = false,
    }
    is_intact
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn accepted(live: &Value, fields: &Value) -> (bool, Value) {
        let mut sent = json!({"nodeSelector": {"disk": "ssd"}, "containers": [{"name": "web", "image": "web:1"}]});
        (accept_admission("", &mut sent, live, fields), sent)
    }

    #[test]
    fn another_manager_loses_only_what_the_sender_has_removed() {
        let [web, proxy] = ["web", "proxy"].map(|name| format!(r#"k:{{"name":"{name}"}}"#));
        let container = json!({"f:name": {}, "f:httpGet": {"f:port": {}}});
        let own = json!({"f:labels": {"f:old": {}}, "f:containers": {&web: container, &proxy: container}});

        let container = json!({"f:name": {}, "f:httpGet": {"f:port": {}, "f:scheme": {}}});
        let mut other =
            json!({"f:labels": {"f:old": {}, "f:local": {}}, "f:containers": {&web: container, &proxy: container}});
        disown_removed(&mut other, &own, &json!({"containers": [{"name": "web"}]}));
        assert_eq!(other, json!({"f:labels": {"f:local": {}}, "f:containers": {&web: {"f:name": {}}}}));
    }

    #[test]
    fn a_changed_field_is_admissions_while_the_sender_owns_it_and_drift_once_it_does_not() {
        let web = r#"k:{"name":"web"}"#;
        let mut fields = json!({"f:nodeSelector": {}, "f:containers": {web: {".": {}, "f:name": {}, "f:image": {}}}});
        let mirrored = json!({"name": "web", "image": "mirror.example/web:1"});
        let live = json!({"nodeSelector": {"disk": "ssd", "pool": "a"}, "containers": [{"name": "proxy"}, mirrored]});
        let expected = json!({"nodeSelector": live["nodeSelector"], "containers": [mirrored]});
        assert_eq!(accepted(&live, &fields), (true, expected));

        fields["f:containers"][web] = json!({".": {}, "f:name": {}});
        let (is_intact, sent) = accepted(&live, &fields);
        assert_eq!((is_intact, &sent["containers"][0]["image"]), (false, &json!("web:1")));
        for fields in [json!({"f:nodeSelector": {}}), json!({"f:containers": {web: {"f:image": {}}}}), Value::Null] {
            assert!(!accepted(&live, &fields).0, "{fields}");
        }
    }
}

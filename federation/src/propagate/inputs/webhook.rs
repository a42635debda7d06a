//! An admission webhook whose Service runs in the members: the hub cannot call it, so each member does.

use quorate_api::selector::LabelSelector;
use serde_json::{Value, json};

use super::kinds::{self, ObjectKey};
use super::template::Template;
use crate::client::{items, text};
use crate::placement::policy::labels;

/// One webhook that the hub skips, is about to skip, or may have skipped.
#[derive(Debug, PartialEq)]
pub(crate) struct Skipped {
    pub configuration: ObjectKey,
    pub webhook: Value,
}

pub(crate) fn service_of(webhook: &Value) -> Option<ObjectKey> {
    let service = webhook["clientConfig"].get("service")?;
    Some(ObjectKey::new(&kinds::SERVICE.into(), text(service, "/namespace"), text(service, "/name")))
}

impl Skipped {
    /// Whether a member would call the webhook for a write of the template, match conditions aside.
    /// `namespace` is the template's Namespace.
    pub(crate) fn guards(&self, template: &Template, namespace: Option<&Template>) -> bool {
        let selects = |field: &str, labels: &serde_json::Map<String, Value>| {
            let selector = self.webhook.get(field).map(|selector| LabelSelector::from_json(Some(selector)));
            selector.and_then(Result::ok).is_none_or(|selector| selector.matches(labels))
        };
        let selects_namespace = |namespace: &Template| {
            let mut labels = labels(&namespace.body);
            labels.insert("kubernetes.io/metadata.name".to_owned(), json!(namespace.key.name));
            selects("namespaceSelector", &labels)
        };
        !kinds::is_webhook_configuration(&template.kind.id)
            && items(&self.webhook, "/rules").iter().any(|rule| matches(rule, template))
            && selects("objectSelector", &labels(&template.body))
            && namespace.is_none_or(selects_namespace)
    }
}

fn matches(rule: &Value, template: &Template) -> bool {
    let has = |field: &str, wanted: &[&str]| {
        items(rule, field).iter().any(|value| value == "*" || wanted.iter().any(|wanted| value == wanted))
    };
    let (resource, other_scope) =
        (&template.kind.resource, if template.kind.namespaced { "Cluster" } else { "Namespaced" });
    has("/operations", &["CREATE", "UPDATE"])
        && has("/apiGroups", &[resource.group()])
        && has("/resources", &[&resource.plural, "*/*", &format!("{}/*", resource.plural)])
        && rule["scope"] != other_scope
}

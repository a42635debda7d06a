//! SubjectAccessReview and its kin: may somebody do something?

use quorate_api::name::GroupKind;
use quorate_api::object::Object;
use quorate_api::selector::{FieldSelector, LabelSelector, escape_value};
use quorate_api::status::Status;
use quorate_apiserver_auth::authorize::{Authorizer, Detail, Opinion, Verdict};
use quorate_apiserver_pki::attributes::Attributes;
use quorate_apiserver_pki::identity::Identity;
use quorate_apiserver_registry::access_review;
use serde::Deserialize;
use serde_json::{Value, json};

use super::{Extra, Question};

const GROUP: &str = "authorization.k8s.io";

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct Spec {
    resource_attributes: Option<ResourceAttributes>,
    non_resource_attributes: Option<NonResourceAttributes>,
    user: Option<String>,
    groups: Option<Vec<String>>,
    uid: Option<String>,
    extra: Option<Extra>,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct ResourceAttributes {
    namespace: String,
    verb: String,
    group: String,
    version: String,
    resource: String,
    subresource: String,
    name: String,
    field_selector: Option<Selector>,
    label_selector: Option<Selector>,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct Selector {
    raw_selector: String,
    requirements: Option<Vec<Requirement>>,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
struct Requirement {
    key: String,
    operator: String,
    values: Option<Vec<String>>,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
struct NonResourceAttributes {
    path: String,
    verb: String,
}

/// The status of an access review that `asker` sent.
pub(super) async fn answer(
    authorizer: &Authorizer,
    review: &Object,
    question: Question,
    asker: &Identity,
) -> Result<Value, Status> {
    let errors = access_review::validate(review, question);
    if !errors.is_empty() {
        // Upstream names neither the kind nor an object: a review is not one that exists.
        return Err(Status::invalid(&GroupKind::new(GROUP, ""), "", &errors));
    }
    let spec: Spec = super::spec(review)?;
    let subject = if question == Question::SelfAccess { asker.clone() } else { named(&spec) };
    let verdict = decide(authorizer, &subject, &spec).await;
    let mut status = json!({"allowed": verdict.opinion == Opinion::Allow});
    if verdict.opinion == Opinion::Deny {
        status["denied"] = true.into();
    }
    let ignored = spec.resource_attributes.iter().flat_map(ignored_selectors).flatten();
    let errors: Vec<String> = verdict.error().into_iter().chain(ignored).collect();
    for (field, text) in [("reason", verdict.reason), ("evaluationError", errors.join("; "))] {
        if !text.is_empty() {
            status[field] = text.into();
        }
    }
    Ok(status)
}

/// What of a selector cannot be read is left out of the question, which can only make it wider.
fn ignored_selectors(asked: &ResourceAttributes) -> [Option<String>; 2] {
    let fields = asked.field_selector.as_ref().and_then(|selector| {
        selector.ignored("fieldSelector", FieldSelector::parse(&selector.raw_selector).is_ok(), |term| {
            matches!((term.operator.as_str(), term.values.as_deref()), ("In" | "NotIn", Some([_])))
        })
    });
    let labels = asked.label_selector.as_ref().and_then(|selector| {
        selector.ignored("labelSelector", LabelSelector::parse(&selector.raw_selector).is_ok(), |term| {
            matches!(term.operator.as_str(), "In" | "NotIn" | "Exists" | "DoesNotExist")
        })
    });
    [fields, labels]
}

impl Selector {
    fn ignored(&self, name: &str, raw_is_readable: bool, readable: fn(&Requirement) -> bool) -> Option<String> {
        let terms = self.requirements.as_deref().unwrap_or_default();
        let extent = if terms.iter().any(readable) { "partially " } else { "" };
        let whole = raw_is_readable && terms.iter().all(readable);
        (!whole).then(|| format!("spec.resourceAttributes.{name} {extent}ignored due to parse error"))
    }
}

fn named(spec: &Spec) -> Identity {
    Identity {
        user: spec.user.clone().unwrap_or_default(),
        uid: spec.uid.clone().unwrap_or_default(),
        groups: spec.groups.clone().unwrap_or_default(),
        extra: spec.extra.clone().unwrap_or_default(),
    }
}

async fn decide(authorizer: &Authorizer, identity: &Identity, spec: &Spec) -> Verdict {
    let about = spec.resource_attributes.as_ref();
    let field_selector = as_in_a_query(about.and_then(|asked| asked.field_selector.as_ref()), field_term);
    let label_selector = as_in_a_query(about.and_then(|asked| asked.label_selector.as_ref()), label_term);
    let attributes = match (&spec.resource_attributes, &spec.non_resource_attributes) {
        (Some(asked), _) => Attributes {
            version: if asked.version.is_empty() { "*" } else { &asked.version },
            label_selector: &label_selector,
            subresource: &asked.subresource,
            namespace: &asked.namespace,
            name: &asked.name,
            field_selector: &field_selector,
            ..Attributes::resource(identity, &asked.verb, &asked.group, &asked.resource)
        },
        (None, Some(asked)) => Attributes::path(identity, &asked.verb, &asked.path),
        (None, None) => Attributes::path(identity, "", ""),
    };
    authorizer.judge(&attributes, Detail::Explained).await
}

fn as_in_a_query(selector: Option<&Selector>, spell: fn(&Requirement) -> Option<String>) -> String {
    let Some(selector) = selector else { return String::new() };
    if !selector.raw_selector.is_empty() {
        return selector.raw_selector.clone();
    }
    selector.requirements.iter().flatten().filter_map(spell).collect::<Vec<_>>().join(",")
}

fn field_term(Requirement { key, operator, values }: &Requirement) -> Option<String> {
    match (operator.as_str(), values.as_deref()?) {
        // Such a key would be read as more than one term.
        _ if key.contains([',', '=', '!', '\\']) => None,
        ("In", [value]) => Some(format!("{key}={}", escape_value(value))),
        ("NotIn", [value]) => Some(format!("{key}!={}", escape_value(value))),
        _ => None,
    }
}

/// Validation has seen to it that keys and values need no escaping.
fn label_term(Requirement { key, operator, values }: &Requirement) -> Option<String> {
    match operator.as_str() {
        "In" | "NotIn" => Some(format!("{key} {} ({})", operator.to_lowercase(), values.as_ref()?.join(","))),
        "Exists" => Some(key.clone()),
        "DoesNotExist" => Some(format!("!{key}")),
        _ => None,
    }
}

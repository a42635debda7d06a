//! An authorizer elsewhere, asked by SubjectAccessReview. It alone can deny what a later authorizer would allow.

use std::path::PathBuf;
use std::time::Duration;

use quorate_api::duration;
use quorate_api::selector::{FieldSelector, LabelSelector, Operator};
use quorate_apiserver_pki::attributes::Attributes;
use quorate_cel::{Bindings, Environment, Program, Shape};
use serde::Deserialize;
use serde_json::{Value, json};

use super::{Opinion, Verdict};
use crate::access::expiring::{self, Expiring};
use crate::access::remote::{Remote, Unanswered};
use crate::access::{Kit, condition, require};

const MAX_TIMEOUT: Duration = Duration::from_secs(30);
const MAX_CONDITIONS: usize = 64;
const ALLOWED_FOR: Duration = Duration::from_mins(5);
const REFUSED_FOR: Duration = Duration::from_secs(30);

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "camelCase")]
pub(super) struct Written {
    timeout: String,
    #[serde(rename = "authorizedTTL")]
    authorized_ttl: Option<String>,
    #[serde(rename = "unauthorizedTTL")]
    unauthorized_ttl: Option<String>,
    cache_authorized_requests: Option<bool>,
    cache_unauthorized_requests: Option<bool>,
    subject_access_review_version: String,
    match_condition_subject_access_review_version: String,
    failure_policy: String,
    connection_info: Connection,
    match_conditions: Vec<Condition>,
}

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "camelCase")]
struct Connection {
    #[serde(rename = "type")]
    kind: String,
    kube_config_file: PathBuf,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Condition {
    expression: String,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Answer {
    allowed: bool,
    denied: bool,
    reason: String,
}

#[derive(Debug)]
pub(super) struct Webhook {
    name: String,
    remote: Remote,
    version: String,
    conditions: Vec<Program>,
    on_failure: Opinion,
    allowed_for: Duration,
    refused_for: Duration,
    answers: Expiring<Verdict>,
    kit: Kit,
}

impl Webhook {
    pub(super) fn new(name: String, written: Written, kit: &Kit) -> Result<Self, String> {
        let timeout = duration::non_negative(&written.timeout).map_err(|why| format!("timeout: {why}"))?;
        require(!timeout.is_zero() && timeout <= MAX_TIMEOUT, "timeout", "must be > 0s and <= 30s")?;
        let version = written.subject_access_review_version;
        require(version == "v1" || version == "v1beta1", "subjectAccessReviewVersion", "must be v1 or v1beta1")?;
        let on_failure = match written.failure_policy.as_str() {
            "Deny" => Opinion::Deny,
            "NoOpinion" => Opinion::None,
            _ => return Err("failurePolicy: must be Deny or NoOpinion".to_owned()),
        };
        let sources = written.match_conditions;
        require(sources.len() <= MAX_CONDITIONS, "matchConditions", &format!("must be at most {MAX_CONDITIONS}"))?;
        let is_told = sources.is_empty() || written.match_condition_subject_access_review_version == "v1";
        require(is_told, "matchConditionSubjectAccessReviewVersion", "must be v1")?;
        let environment = environment();
        let compiled = sources.iter().enumerate().map(|(index, Condition { expression })| {
            condition(&environment, expression, &format!("matchConditions[{index}]"))
        });
        let connection = written.connection_info;
        require(connection.kind == "KubeConfigFile", "connectionInfo.type", "must be KubeConfigFile")?;
        Ok(Self {
            name,
            version,
            on_failure,
            conditions: compiled.collect::<Result<_, _>>()?,
            remote: Remote::new(&connection.kube_config_file, timeout, kit)
                .map_err(|why| format!("connectionInfo: {why}"))?,
            allowed_for: lifetime(written.cache_authorized_requests, written.authorized_ttl, ALLOWED_FOR)
                .map_err(|why| format!("authorizedTTL: {why}"))?,
            refused_for: lifetime(written.cache_unauthorized_requests, written.unauthorized_ttl, REFUSED_FOR)
                .map_err(|why| format!("unauthorizedTTL: {why}"))?,
            answers: Expiring::default(),
            kit: kit.clone(),
        })
    }

    pub(super) async fn judge(&self, attributes: &Attributes<'_>) -> Verdict {
        let verdict = self.ask(attributes.identity.tenant(), spec(attributes)).await;
        verdict.unwrap_or_else(|why| {
            let opinion = match why {
                Unanswered::Failed(_) => self.on_failure,
                Unanswered::QueueTimeout => Opinion::Deny,
            };
            Verdict { opinion, errors: vec![why.to_string()], ..Verdict::default() }
        })
    }

    async fn ask(&self, tenant: &str, mut spec: Value) -> Result<Verdict, Unanswered> {
        if !self.is_for(&spec).map_err(Unanswered::Failed)? {
            return Ok(Verdict::default());
        }
        if self.version == "v1beta1" {
            spec["group"] = spec["groups"].take();
        }
        for part in ["/resourceAttributes", "/nonResourceAttributes", ""] {
            if let Some(Value::Object(fields)) = spec.pointer_mut(part) {
                fields.retain(|_, field| ![json!(null), json!(""), json!([]), json!({})].contains(field));
            }
        }
        let review = json!({
            "apiVersion": format!("authorization.k8s.io/{}", self.version), "kind": "SubjectAccessReview",
            "metadata": {}, "spec": spec, "status": {"allowed": false},
        })
        .to_string();
        let (key, now) = (expiring::key(&review), self.kit.env.clock.now());
        if let Some(known) = self.answers.get(&key, now) {
            return Ok(known);
        }
        let status = self.remote.ask_for(tenant, review).await;
        let result = if status.is_ok() { "success" } else { "error" };
        self.kit.metrics.webhook_evaluations.with_label_values(&[self.name.as_str(), result]).inc();
        let Answer { allowed, denied, reason } =
            serde_json::from_value(status?).map_err(|why| Unanswered::Failed(why.to_string()))?;
        let (opinion, lifetime) = match (allowed, denied) {
            (_, true) => (Opinion::Deny, self.refused_for),
            (true, false) => (Opinion::Allow, self.allowed_for),
            (false, false) => (Opinion::None, self.refused_for),
        };
        let mut verdict = Verdict { opinion, reason, errors: Vec::new() };
        if allowed && denied {
            verdict.errors.push("webhook subject access review returned both allow and deny response".to_owned());
        }
        self.answers.put(key, verdict.clone(), now + lifetime);
        Ok(verdict)
    }

    /// A condition that is false decides, whichever others fail.
    fn is_for(&self, spec: &Value) -> Result<bool, String> {
        let mut bindings = Bindings::new().with("request", quorate_cel::Value::json(spec));
        let mut outcome = Ok(true);
        for program in &self.conditions {
            match program.eval(&mut bindings).value {
                Ok(value) if value.as_bool() == Some(false) => return Ok(false),
                Ok(_) => {}
                Err(why) => {
                    let source = program.source();
                    outcome = Err(format!("cel evaluation error: expression '{source}' resulted in error: {why}"));
                }
            }
        }
        outcome
    }
}

fn lifetime(is_kept: Option<bool>, written: Option<String>, default: Duration) -> Result<Duration, String> {
    let given = written.as_deref().map(duration::non_negative).transpose()?.filter(|time| !time.is_zero());
    Ok(if is_kept == Some(false) { Duration::ZERO } else { given.unwrap_or(default) })
}

fn environment() -> Environment {
    let object = |name: &str, texts: &[&'static str], more: &[(&'static str, Shape)]| {
        let fields: Vec<_> = texts.iter().map(|text| (*text, Shape::string())).chain(more.iter().cloned()).collect();
        Shape::object(&format!("kubernetes.{name}"), &fields)
    };
    let list = || Shape::list(Shape::string());
    let requirement = object("SelectorRequirement", &["key", "operator"], &[("values", list())]);
    let selector = |name: &str| object(name, &["rawSelector"], &[("requirements", Shape::list(requirement.clone()))]);
    let selectors = [("fieldSelector", selector("FieldSelector")), ("labelSelector", selector("LabelSelector"))];
    let coordinates = ["namespace", "verb", "group", "version", "resource", "subresource", "name"];
    let parts = [
        ("resourceAttributes", object("ResourceAttributes", &coordinates, &selectors)),
        ("nonResourceAttributes", object("NonResourceAttributes", &["path", "verb"], &[])),
        ("groups", list()),
        ("extra", Shape::map(list())),
    ];
    Environment::new().variable("request", object("SubjectAccessReviewSpec", &["user", "uid"], &parts))
}

/// With the empty fields, as conditions see it.
fn spec(asked: &Attributes<'_>) -> Value {
    let who = asked.identity;
    let mut spec = json!({"user": who.user, "uid": who.uid, "groups": who.groups, "extra": who.extra});
    if !asked.is_resource {
        spec["nonResourceAttributes"] = json!({"path": asked.path, "verb": asked.verb});
        return spec;
    }
    spec["resourceAttributes"] = json!({
        "namespace": asked.namespace, "verb": asked.verb, "group": asked.group, "version": asked.version,
        "resource": asked.resource, "subresource": asked.subresource, "name": asked.name,
    });
    for (name, terms) in
        [("fieldSelector", fields(asked.field_selector)), ("labelSelector", labels(asked.label_selector))]
    {
        if !terms.is_empty() {
            spec["resourceAttributes"][name] = json!({"requirements": terms});
        }
    }
    spec
}

/// What cannot be read or told is left out, here and in [`labels`]: that only makes the question wider.
fn fields(selector: &str) -> Vec<Value> {
    let parsed = FieldSelector::parse(selector);
    let terms = parsed.iter().flat_map(FieldSelector::terms);
    let operator = |negated| if negated { "NotIn" } else { "In" };
    terms.map(|term| json!({"key": term.field, "operator": operator(term.negated), "values": [term.value]})).collect()
}

fn labels(selector: &str) -> Vec<Value> {
    let parsed = LabelSelector::parse(selector);
    let terms = parsed.iter().flat_map(LabelSelector::requirements).filter_map(|term| {
        let operator = match term.operator() {
            Operator::In | Operator::Equals | Operator::DoubleEquals => "In",
            Operator::NotIn | Operator::NotEquals => "NotIn",
            Operator::Exists => "Exists",
            Operator::DoesNotExist => "DoesNotExist",
            Operator::GreaterThan | Operator::LessThan => return None,
        };
        Some(json!({"key": term.key(), "operator": operator, "values": term.values()}))
    });
    terms.collect()
}

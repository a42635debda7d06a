//! APIService: who serves a version of a group.

use jiff::Timestamp;
use k8s_openapi::kube_aggregator::pkg::apis::apiregistration::v1;
use quorate_api::condition;
use quorate_api::field::FieldError;
use quorate_api::object::Object;
use quorate_api::quote::quote;
use quorate_api::validate as names;
use quorate_apiserver_pki::x509;
use serde::Deserialize;
use serde_json::{Value, json};

use super::defaulting::ensure;
use super::display::{AGE, NAME, age, field, items_at, name, text};
use super::keep::keep_metadata;
use super::naming::{own_name, subdomain};
use super::rules::{At, Errors};
use super::strategy::Strategy;
use super::webhook_client;
use crate::kinds::Kind;

pub(crate) const KINDS: &[Kind] = &[Kind::of::<v1::APIService>(&STRATEGY)];

const MAX_PRIORITIES: [(&str, i64); 2] = [("groupPriorityMinimum", 20_000), ("versionPriority", 1000)];

pub(crate) static STRATEGY: Strategy = Strategy {
    default: |api| webhook_client::default(ensure(api.as_map_mut(), "spec")),
    prepare_create,
    validate_create: validate,
    validate_update: |new, _| validate(new),
    // The name depends on the spec.
    validate_name: |_, _| Vec::new(),
    prepare_status: keep_metadata,
    validate_status: |new, _| {
        let mut errors = Errors::default();
        for condition in At::top(new, "status").field("conditions").items() {
            errors.one_of(&condition.field("status"), &["True", "False", "Unknown"]);
        }
        errors.into_vec()
    },
    subresources_have_tables: false,
    columns: &[NAME, text("Service", "Who serves it."), text("Available", "Whether it can be used."), AGE],
    cells,
    allow_unconditional_update: false,
    ..Strategy::DEFAULT
};

fn prepare_create(api: &mut Object) {
    if api.get("/spec/service").is_none() {
        let Availability { status, reason, message } = Availability::local();
        let available = condition::new("Available", &status, &reason, &message, api.creation_timestamp());
        api.as_map_mut().insert("status".to_owned(), json!({"conditions": [available]}));
    }
}

fn cells(api: &Object, now: Timestamp) -> Vec<Value> {
    let service = match api.get("/spec/service") {
        Some(service) => format!("{}/{}", field(service, "namespace"), field(service, "name")),
        None => "Local".to_owned(),
    };
    let condition = items_at(api, "/status/conditions").iter().find(|item| field(item, "type") == "Available");
    let available = match condition.map_or(("Unknown", ""), |item| (field(item, "status"), field(item, "reason"))) {
        (status @ "True", _) | (status, "") => status.to_owned(),
        (status, reason) => format!("{status} ({reason})"),
    };
    vec![name(api), service.into(), available.into(), age(api, now)]
}

fn validate(api: &Object) -> Vec<FieldError> {
    let mut errors = Errors::default();
    let spec = At::top(api, "spec");
    let (group, version) = (spec.field("group"), spec.field("version"));
    let expected = format!("{}.{}", version.text(), group.text());
    let check = |name: &str, _| {
        let mut messages = names::name_is_path_segment(name, false);
        if messages.is_empty() && name != expected {
            messages.push(format!("must be `spec.version+\".\"+spec.group`: {}", quote(&expected)));
        }
        messages
    };
    own_name(api, check, &mut errors);
    if !group.is_empty() {
        subdomain(&group, &mut errors);
    } else if version.text() != "v1" {
        errors.required(&group, "only v1 may have an empty group and it better be legacy kube");
    }
    errors.invalid_each(&version, names::dns1035_label(version.text()));
    for (priority, max) in MAX_PRIORITIES.map(|(name, max)| (spec.field(name), max)) {
        if !(1..=max).contains(&priority.number()) {
            errors.invalid(&priority, format!("must be positive and less than {max}"));
        }
    }
    backend(&spec, &mut errors);
    errors.into_vec()
}

fn backend(spec: &At<'_>, errors: &mut Errors) {
    let [service, roots, insecure] = ["service", "caBundle", "insecureSkipTLSVerify"].map(|name| spec.field(name));
    if service.is_set() {
        errors.need(&service.field("namespace"));
        errors.need(&service.field("name"));
        webhook_client::port(&service.field("port"), errors);
        if insecure.truth() && !roots.is_empty() {
            errors.invalid(&insecure, "may not be true if caBundle is present");
        }
        return;
    }
    if !roots.is_empty() {
        let size = format!("{} bytes", x509::bytes(roots.text()).len());
        errors.invalid_value(&roots, size, "local APIServices may not have a caBundle");
    }
    if insecure.truth() {
        errors.invalid(&insecure, "local APIServices may not have insecureSkipTLSVerify");
    }
}

/// The condition `Available`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(default)]
pub struct Availability {
    pub status: String,
    pub reason: String,
    pub message: String,
}

impl Availability {
    pub fn new(holds: bool, reason: &str, message: impl Into<String>) -> Self {
        Self {
            status: if holds { "True" } else { "False" }.to_owned(),
            reason: reason.to_owned(),
            message: message.into(),
        }
    }

    pub fn local() -> Self {
        Self::new(true, "Local", "Local APIServices are always available")
    }

    pub fn holds(&self) -> bool {
        self.status == "True"
    }
}

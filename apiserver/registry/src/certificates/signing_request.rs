//! CertificateSigningRequest: a wish for a certificate, its approval, and the certificate.

use jiff::Timestamp;
use quorate_api::field::FieldError;
use quorate_api::object::Object;
use quorate_api::quote::quote;
use quorate_api::validate as names;
use quorate_apiserver_pki::x509;
use serde_json::Value;

use super::super::display::{AGE, NAME, NONE, age, field, human_duration, items_at, name, or, text, text_at};
use super::super::keep::keep;
use super::super::lists::{marked, repeated};
use super::super::rules::{At, Errors};
use super::super::strategy::{Column, Strategy};
use super::signer_name;

const MIN_SECONDS: i64 = 600;
/// Conditions that have a door of their own.
const APPROVALS: [&str; 2] = ["Approved", "Denied"];
const USAGES: &[&str] = &[
    "any",
    "cert sign",
    "client auth",
    "code signing",
    "content commitment",
    "crl sign",
    "data encipherment",
    "decipher only",
    "digital signature",
    "email protection",
    "encipher only",
    "ipsec end system",
    "ipsec tunnel",
    "ipsec user",
    "key agreement",
    "key encipherment",
    "microsoft sgc",
    "netscape sgc",
    "ocsp signing",
    "s/mime",
    "server auth",
    "signing",
    "timestamping",
];

pub(crate) static STRATEGY: Strategy = Strategy {
    validate_create,
    // What is asked for never changes, and what becomes of it has doors of its own.
    prepare_update: |new, old| keep(new, old, "spec"),
    prepare_status,
    validate_status,
    validate_name: names::name_is_path_segment,
    columns: COLUMNS,
    cells,
    unselectable: &["metadata.namespace"],
    field_labels: |request| vec![("spec.signerName", text_at(request, "/spec/signerName").to_owned())],
    ..Strategy::DEFAULT
};

const COLUMNS: &[Column] = &[
    NAME,
    AGE,
    text("SignerName", "Who shall sign."),
    text("Requestor", "Who asks."),
    text("RequestedDuration", "For how long."),
    text("Condition", "What became of it."),
];

fn cells(request: &Object, now: Timestamp) -> Vec<Value> {
    let seconds = request.get("/spec/expirationSeconds").and_then(Value::as_i64);
    vec![
        name(request),
        age(request, now),
        Value::from(or(text_at(request, "/spec/signerName"), NONE)),
        Value::from(text_at(request, "/spec/username")),
        Value::from(seconds.map_or_else(|| NONE.to_owned(), human_duration)),
        Value::from(condition(request)),
    ]
}

fn condition(request: &Object) -> String {
    let has = |kind: &str| items_at(request, "/status/conditions").iter().any(|c| field(c, "type") == kind);
    let mut words = vec![match (has("Denied"), has("Approved")) {
        (true, _) => "Denied",
        (false, true) => "Approved",
        (false, false) => "Pending",
    }];
    if has("Failed") {
        words.push("Failed");
    }
    if !text_at(request, "/status/certificate").is_empty() {
        words.push("Issued");
    }
    words.join(",")
}

fn conditions<'a>(request: &'a Object, kind: &str) -> Vec<&'a Value> {
    items_at(request, "/status/conditions").iter().filter(|condition| field(condition, "type") == kind).collect()
}

/// Through the status nobody approves or denies: such conditions stay as they are.
fn prepare_status(new: &mut Object, old: &Object) {
    for kind in APPROVALS {
        let before: Vec<Value> = conditions(old, kind).into_iter().cloned().collect();
        if before.len() != conditions(new, kind).len() {
            continue;
        }
        let own = new.get_mut("/status/conditions").and_then(Value::as_array_mut).into_iter().flatten();
        for (condition, before) in own.filter(|condition| field(condition, "type") == kind).zip(before) {
            *condition = before;
        }
    }
}

/// A word that was spoken is not taken back.
fn removed(new: &Object, old: &Object, errors: &mut Errors) {
    for kind in APPROVALS.into_iter().chain(["Failed"]) {
        if conditions(new, kind).len() < conditions(old, kind).len() {
            let detail = format!("updates may not remove a condition of type \"{kind}\"");
            errors.forbidden(&At::top(new, "status").field("conditions"), detail);
        }
    }
}

fn added(new: &Object, old: &Object, errors: &mut Errors) {
    for kind in APPROVALS {
        if conditions(new, kind).len() > conditions(old, kind).len() {
            let detail = format!("updates may not add a condition of type \"{kind}\"");
            errors.forbidden(&At::top(new, "status").field("conditions"), detail);
        }
    }
}

fn validate_conditions(request: &Object) -> Errors {
    let mut errors = Errors::default();
    for (condition, again) in marked(&At::top(request, "status").field("conditions"), |item| item.field("type").text())
    {
        let kind = condition.field("type");
        errors.need(&kind);
        let is_final = APPROVALS.contains(&kind.text()) || kind.text() == "Failed";
        errors
            .need_one_of(&condition.field("status"), if is_final { &["True"] } else { &["False", "True", "Unknown"] });
        if again {
            errors.duplicate(&kind);
        }
    }
    errors
}

/// Of an approval, or a denial.
pub(crate) fn validate_approval(new: &Object, old: &Object) -> Vec<FieldError> {
    let mut errors = validate_conditions(new);
    removed(new, old, &mut errors);
    errors.into_vec()
}

fn validate_status(new: &Object, old: &Object) -> Vec<FieldError> {
    let mut errors = validate_conditions(new);
    let (certificate, before) = (At::top(new, "status").field("certificate"), text_at(old, "/status/certificate"));
    let changed = certificate.text() != before;
    if changed
        && !certificate.is_empty()
        && let Some(fault) = chain_fault(certificate.text())
    {
        errors.invalid_value(&certificate, "<certificate data>", fault);
    }
    removed(new, old, &mut errors);
    added(new, old, &mut errors);
    if changed && !before.is_empty() {
        errors.forbidden(&certificate, "updates may not modify existing certificate content");
    }
    errors.into_vec()
}

fn chain_fault(field: &str) -> Option<String> {
    let blocks = x509::blocks(&x509::bytes(field));
    if blocks.is_empty() {
        return Some("must contain at least one CERTIFICATE PEM block".to_owned());
    }
    blocks.iter().find_map(|block| {
        if block.tag() != x509::CERTIFICATE {
            Some(format!("only CERTIFICATE PEM blocks are allowed, found {}", quote(block.tag())))
        } else if block.headers().iter().next().is_some() {
            Some("no PEM block headers are permitted".to_owned())
        } else if block.contents().is_empty() {
            Some("found CERTIFICATE PEM block containing 0 certificates".to_owned())
        } else {
            x509::certificate(block).is_none().then(|| "x509: malformed certificate".to_owned())
        }
    })
}

fn validate_create(request: &Object) -> Vec<FieldError> {
    let mut errors = Errors::default();
    let [asked, usages, signer, seconds] =
        ["request", "usages", "signerName", "expirationSeconds"].map(|name| At::top(request, "spec").field(name));
    if let Err(error) = x509::Request::from_field(asked.text()) {
        errors.invalid(&asked, error.to_string());
    }
    errors.need(&usages);
    usages.items().for_each(|usage| errors.one_of(&usage, USAGES));
    repeated(&usages, At::text).for_each(|usage| errors.duplicate(&usage));
    if signer.text() == "kubernetes.io/legacy-unknown" {
        errors.invalid(&signer, "the legacy signerName is not allowed via this API version");
    }
    signer_name(&signer, &mut errors);
    if seconds.integer().is_some_and(|seconds| seconds < MIN_SECONDS) {
        errors.invalid(&seconds, format!("may not specify a duration less than {MIN_SECONDS} seconds (10 minutes)"));
    }
    errors.into_vec()
}

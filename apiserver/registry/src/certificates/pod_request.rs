//! PodCertificateRequest: a node asks for a pod's certificate, and a signer answers once.

use jiff::Timestamp;
use quorate_api::field::FieldError;
use quorate_api::object::Object;
use quorate_apiserver_pki::x509::{self, KeyType, Request};
use serde_json::Value;
use x509_parser::prelude::{GeneralName, X509Certificate};

use super::{signer_name, user_annotations};
use crate::conditions;
use crate::defaulting::{default_value, ensure};
use crate::display::{NAME, field, items_at, labels, name, number_at, text, text_at, time};
use crate::keep::keep_metadata;
use crate::naming::subdomain;
use crate::rules::{At, Errors};
use crate::strategy::Strategy;

const HOUR: i64 = 3600;
const DAY: i64 = 24 * HOUR;
/// For signers outside kubernetes.io, whose own may grant a day.
const MAX_LIFETIME: i64 = 91 * DAY;
const CLOCK_SKEW: i64 = 5 * 60;
const REFRESH_MARGIN: i64 = 10 * 60;
const MAX_UID: usize = 128;
const MAX_REQUEST_BYTES: usize = 10 * 1024;
const MAX_CHAIN_BYTES: usize = 100 * 1024;
const OUTCOMES: &[&str] = &["Issued", "Denied", "Failed"];

/// The status is judged by [`validate_status`], which needs the time and is called by admission's `rights.rs`.
pub(crate) static STRATEGY: Strategy = Strategy {
    default: |request| default_value(ensure(request.as_map_mut(), "spec"), "maxExpirationSeconds", DAY),
    validate_create,
    validate_update: |new, old| {
        let mut errors = Errors::default();
        errors.immutable_as(&At::top(new, "spec"), &At::top(old, "spec"), "certificates.PodCertificateRequestSpec");
        errors.into_vec()
    },
    prepare_status: keep_metadata,
    columns: &[
        NAME,
        text("PodName", "The pod that gets the certificate."),
        text("ServiceAccountName", "The pod's service account."),
        text("NodeName", "The pod's node."),
        text("SignerName", "Who shall sign."),
        text("State", "Pending, Issued, Denied or Failed."),
        text("UnverifiedUserAnnotations", "What the pod's author tells the signer."),
    ],
    cells: |request, _| {
        let spec = At::top(request, "spec");
        let mut cells = vec![name(request)];
        cells.extend(
            ["podName", "serviceAccountName", "nodeName", "signerName"].map(|of| Value::from(spec.field(of).text())),
        );
        cells.push(outcome(request).unwrap_or("Pending").into());
        cells.push(labels(request.get("/spec/unverifiedUserAnnotations")).into());
        cells
    },
    unselectable: &["metadata.namespace"],
    field_labels: |request| {
        vec![
            ("spec.signerName", text_at(request, "/spec/signerName").to_owned()),
            ("spec.podName", text_at(request, "/spec/podName").to_owned()),
            ("spec.nodeName", text_at(request, "/spec/nodeName").to_owned()),
        ]
    },
    allow_unconditional_update: false,
    ..Strategy::DEFAULT
};

/// A valid request has one condition at most.
fn outcome(request: &Object) -> Option<&str> {
    items_at(request, "/status/conditions").first().map(|condition| field(condition, "type"))
}

fn without_value(at: &At<'_>, detail: &str) -> FieldError {
    let mut error = FieldError::invalid(at.path(), "", detail);
    error.value = None;
    error
}

fn validate_create(request: &Object) -> Vec<FieldError> {
    let mut errors = Errors::default();
    let spec = At::top(request, "spec");
    let (signer, seconds) = (spec.field("signerName"), spec.field("maxExpirationSeconds"));
    signer_name(&signer, &mut errors);
    user_annotations(&spec.field("unverifiedUserAnnotations"), &mut errors);
    for party in ["pod", "serviceAccount", "node"] {
        subdomain(&spec.field(&format!("{party}Name")), &mut errors);
        let uid = spec.field(&format!("{party}UID"));
        if uid.is_empty() {
            errors.invalid(&uid, "must not be empty");
        } else if uid.text().len() > MAX_UID {
            errors.too_long(&uid, MAX_UID);
        }
    }
    let domain = signer.text().split('/').next().unwrap_or_default();
    let max = if format!(".{domain}").ends_with(".kubernetes.io") { DAY } else { MAX_LIFETIME };
    if !(HOUR..=max).contains(&seconds.number()) {
        errors.invalid(&seconds, format!("must be in the range [{HOUR}, {max}]"));
    }
    errors.extend(key_fault(&spec));
    errors.into_vec()
}

fn key_fault(spec: &At<'_>) -> Option<FieldError> {
    let stub = spec.field("stubPKCS10Request");
    let der = x509::bytes(stub.text());
    if der.is_empty() {
        let detail = "exactly one of (stubPKCS10Request) or (pkixPublicKey, proofOfPossession) must be set";
        return Some(without_value(spec, detail));
    }
    if der.len() > MAX_REQUEST_BYTES {
        return Some(FieldError::too_long(stub.path(), MAX_REQUEST_BYTES));
    }
    let detail = match Request::from_der(&der).map(|request| (request.key_type, request.signed)) {
        None => "must be a valid PKCS#10 CSR",
        Some((KeyType::Other, _)) => "unknown public key type; supported types are Ed25519, ECDSA, and RSA",
        Some((KeyType::Rsa { bits }, _)) if bits != 3072 && bits != 4096 => {
            let detail = "RSA keys must have modulus size 3072 or 4096";
            return Some(FieldError::invalid(stub.path(), format!("{bits}-bit modulus"), detail));
        }
        Some((_, false)) => "invalid signature",
        Some((_, true)) => return None,
    };
    Some(without_value(&stub, detail))
}

pub fn validate_status(new: &Object, old: &Object, now: Timestamp) -> Vec<FieldError> {
    let mut errors = Errors::default();
    let status = At::top(new, "status");
    one_outcome(&status.field("conditions"), &mut errors);
    if !errors.is_empty() || status.value() == old.get("/status") {
        return errors.into_vec();
    }
    let detail = match (outcome(old), outcome(new)) {
        (Some(_), _) => "immutable after PodCertificateRequest is issued, denied, or failed",
        (None, None) => r#"status is immutable unless transitioning to "Issued", "Denied", or "Failed""#,
        (None, Some("Issued")) => {
            issued(new, now, &mut errors);
            return errors.into_vec();
        }
        (None, Some(_)) if status.len() == 1 => return Vec::new(),
        (None, Some(_)) => {
            "non-condition status fields must be empty when denying or failing the PodCertificateRequest"
        }
    };
    vec![without_value(&status, detail)]
}

fn one_outcome(list: &At<'_>, errors: &mut Errors) {
    let mut decided = false;
    for (index, condition) in list.items().enumerate() {
        // Upstream's path has a dot before the index here.
        let condition = condition.filed_under(&list.field(&format!("[{index}]")));
        let kind = condition.field("type");
        if !OUTCOMES.contains(&kind.text()) {
            errors.not_supported(&kind, OUTCOMES);
            continue;
        }
        if std::mem::replace(&mut decided, true) {
            errors.invalid(&kind, r#"There may be at most one condition with type "Issued", "Denied", or "Failed""#);
        }
        errors.one_of(&condition.field("status"), &["True"]);
    }
    conditions::validate(list, errors);
}

fn issued(request: &Object, now: Timestamp, errors: &mut Errors) {
    let chain = At::top(request, "status").field("certificateChain");
    if chain.text().len() > MAX_CHAIN_BYTES {
        return errors.too_long(&chain, MAX_CHAIN_BYTES);
    }
    let refuse = |errors: &mut Errors, why: &str| errors.invalid_value(&chain, chain.text(), why);
    let blocks = x509::blocks(chain.text().as_bytes());
    let leaf = match blocks.first().map(|block| (block.tag(), x509::certificate(block))) {
        None => return refuse(errors, "issued certificate chain must contain at least one certificate"),
        Some((x509::CERTIFICATE, Some(leaf))) => leaf,
        Some((x509::CERTIFICATE, None)) => return refuse(errors, "leaf certificate does not parse as valid X.509"),
        Some(_) => return refuse(errors, "issued certificate chain must consist entirely of CERTIFICATE PEM blocks"),
    };
    alternative_names(&leaf, &chain, errors);
    let asked = Request::from_der(&x509::bytes(text_at(request, "/spec/stubPKCS10Request")));
    if asked.is_none_or(|asked| *asked.key != *leaf.public_key().subject_public_key.data) {
        return refuse(errors, "leaf certificate was not issued to the requested public key");
    }
    validity(request, &leaf, now, errors);
    let unfit = blocks.iter().skip(1).find_map(|block| match (block.tag(), x509::certificate(block)) {
        (x509::CERTIFICATE, Some(_)) => None,
        (x509::CERTIFICATE, None) => Some("intermediate certificate does not parse as valid X.509"),
        // The spelling is upstream's.
        _ => Some("issued certificate chain must consist entirely of CERTFICATE PEM blocks"),
    });
    if let Some(why) = unfit.filter(|_| errors.is_empty()) {
        refuse(errors, why);
    }
}

fn alternative_names(leaf: &X509Certificate<'_>, chain: &At<'_>, errors: &mut Errors) {
    let Ok(Some(extension)) = leaf.subject_alternative_name() else { return };
    for name in &extension.value.general_names {
        let (text, rules) = match *name {
            GeneralName::DNSName(host) => (
                host,
                vec![
                    (host.is_empty(), " should not contain empty DNSName"),
                    (host.contains(".."), "'s DNSName should not contain '..'"),
                    (host.trim_matches('.') != host, "'s DNSName should not start or end with '.'"),
                ],
            ),
            GeneralName::RFC822Name(mail) => (mail, vec![(!is_mail(mail), " should not contain invalid EmailAddress")]),
            _ => continue,
        };
        for (_, why) in rules.into_iter().filter(|(wrong, _)| *wrong) {
            errors.invalid_value(chain, text, format!("leaf certificate{why}"));
        }
    }
}

/// RFC 5322's dot-atoms on both sides of the `@`.
fn is_mail(address: &str) -> bool {
    let letter = |letter: char| letter.is_ascii_graphic() && !"()<>[]:;@\\,\"".contains(letter);
    let atoms = |side: &str| side.split('.').all(|atom| !atom.is_empty() && atom.chars().all(letter));
    address.split_once('@').is_some_and(|(user, host)| atoms(user) && atoms(host))
}

/// The times of the status are the leaf's, and leave room to refresh it. Only the first fault is reported.
fn validity(request: &Object, leaf: &X509Certificate<'_>, now: Timestamp, errors: &mut Errors) {
    const CONSISTENT: &str = "must be present and consistent with the issued certificate";
    const BETWEEN: &str = "must be present and in the range [notbefore+10min, notafter-10min]";
    let status = At::top(request, "status");
    let [from, until, refresh] = ["notBefore", "notAfter", "beginRefreshAt"].map(|name| status.field(name));
    for (at, why) in [(&from, CONSISTENT), (&until, CONSISTENT), (&refresh, BETWEEN)] {
        if !at.is_set() {
            errors.required(at, why);
        }
    }
    if !errors.is_empty() {
        return;
    }
    let second = |at: &At<'_>| time(at.value()).map_or(0, Timestamp::as_second);
    let (start, end) = (leaf.validity().not_before.timestamp(), leaf.validity().not_after.timestamp());
    let nanoseconds = Value::from((end - start).saturating_mul(1_000_000_000));
    let lifetime = At::with_path(Some(&nanoseconds), status.path().child("certificateChain"));
    let max = number_at(request, "/spec/maxExpirationSeconds");
    let too_long = format!("leaf certificate lifetime must be <= spec.maxExpirationSeconds ({max})");
    let skewed = (start - now.as_second()).abs() >= CLOCK_SKEW;
    let rules = [
        (second(&from) != start, &from, "must be set to the NotBefore time encoded in the leaf certificate"),
        (skewed, &from, "must be set to within 5 minutes of kube-apiserver's current time"),
        (second(&until) != end, &until, "must be set to the NotAfter time encoded in the leaf certificate"),
        (end - start < HOUR, &lifetime, "leaf certificate lifetime must be >= 1 hour"),
        (end - start > max, &lifetime, too_long.as_str()),
        (second(&refresh) < start + REFRESH_MARGIN, &refresh, "must be at least 10 minutes after status.notBefore"),
        (second(&refresh) > end - REFRESH_MARGIN, &refresh, "must be at least 10 minutes before status.notAfter"),
    ];
    if let Some((_, at, why)) = rules.into_iter().find(|(wrong, ..)| *wrong) {
        errors.invalid(at, why);
    }
}

//! The kinds of the certificates group. Who may approve, sign and attest is in admission's `signers.rs`.

pub mod pod_request;
pub(crate) mod signing_request;
pub(crate) mod trust_bundle;

use k8s_openapi::api::certificates::v1;
use quorate_api::quote::quote;
use quorate_api::validate as names;

use super::lists::map_bytes;
use super::rules::{At, Errors};
use crate::declared::Check::{Has, Is};
use crate::declared::Fields;
use crate::declared::formats::one_verdict;
use crate::kinds::Kind;

pub(crate) const KINDS: &[Kind] = &[
    Kind::of::<v1::CertificateSigningRequest>(&signing_request::STRATEGY).declared(CERTIFICATE_SIGNING_REQUEST_RULES),
    Kind::of::<v1::ClusterTrustBundle>(&trust_bundle::STRATEGY),
    Kind::of::<v1::PodCertificateRequest>(&pod_request::STRATEGY),
];

const CERTIFICATE_SIGNING_REQUEST_RULES: Fields = &[("status", &[Has(VERDICTS)])];
const VERDICTS: Fields = &[("conditions", &[Is(one_verdict)])];

const MAX_DOMAIN: usize = names::DNS1123_SUBDOMAIN_MAX_LENGTH;
/// Room for `DOMAIN/NAMESPACE.NAME`.
const MAX_SIGNER: usize = 2 * MAX_DOMAIN + names::DNS1123_LABEL_MAX_LENGTH + 2;

pub(crate) fn signer_name(at: &At<'_>, errors: &mut Errors) {
    if !errors.need(at) {
        return;
    }
    let Some((domain, path)) = at.text().split_once('/').filter(|(_, path)| !path.contains('/')) else {
        return errors.invalid(at, "must be a fully qualified domain and path of the form 'example.com/signer-name'");
    };
    if domain.len() > MAX_DOMAIN {
        errors.too_long(at, MAX_DOMAIN);
    }
    first_bad_label(at, domain, names::dns1123_label, errors);
    if !domain.contains('.') {
        errors.invalid_value(at, domain, "should be a domain with at least two segments separated by dots");
    }
    first_bad_label(at, path, names::dns1123_subdomain, errors);
    if at.text().len() > MAX_SIGNER {
        errors.too_long(at, MAX_SIGNER);
    }
}

fn first_bad_label(at: &At<'_>, part: &str, check: fn(&str) -> Vec<String>, errors: &mut Errors) {
    if let Some(label) = part.split('.').find(|label| !check(label).is_empty()) {
        for why in check(label) {
            errors.invalid_value(at, part, format!("validating label {}: {why}", quote(label)));
        }
    }
}

/// What is wrong with the name of a ClusterTrustBundle of `signer`, which is empty for none.
pub(crate) fn bundle_name(signer: &str, name: &str, prefix: bool) -> Vec<String> {
    if signer.is_empty() && name.contains(':') {
        return vec!["ClusterTrustBundle without signer name must not have \":\" in its name".to_owned()];
    }
    let start = if signer.is_empty() { String::new() } else { signer.replace('/', ":") + ":" };
    match name.strip_prefix(&start) {
        Some(rest) => names::name_is_dns_subdomain(rest, prefix),
        None => vec![format!("ClusterTrustBundle for signerName {signer} must be named with prefix {start}")],
    }
}

/// What a pod's author passes on to a signer.
pub(crate) fn user_annotations(map: &At<'_>, errors: &mut Errors) {
    for key in map.entries().map(|(key, _)| key.to_lowercase()) {
        let messages = names::label_key(&key);
        if key.is_empty() {
            errors.required(map, "");
        } else if messages.is_empty() && !key.contains('/') {
            errors.invalid_value(map, key, "must be a domain-prefixed key (such as \"acme.io/foo\")");
        } else {
            errors.extend(names::invalid_each(map.path(), &key, messages));
        }
    }
    if map_bytes(map) > names::ANNOTATIONS_MAX_BYTES {
        errors.too_long(map, names::ANNOTATIONS_MAX_BYTES);
    }
}

//! ClusterTrustBundle: root certificates, of a signer or of nobody.

use std::collections::BTreeMap;

use pem::Pem;
use quorate_api::field::FieldError;
use quorate_api::object::Object;
use quorate_apiserver_pki::x509;
use serde_json::Value;

use super::{bundle_name, signer_name};
use crate::display::{NAME, NONE, name, or, text, text_at};
use crate::naming::own_name;
use crate::rules::{At, Errors, IMMUTABLE};
use crate::strategy::Strategy;

const MAX_BYTES: usize = 1024 * 1024;

pub(crate) static STRATEGY: Strategy = Strategy {
    validate_create: |bundle| validate(bundle, None),
    validate_update: |new, old| validate(new, Some(old)),
    // The name depends on the signer.
    validate_name: |_, _| Vec::new(),
    columns: &[NAME, text("SignerName", "The signer whose roots these are.")],
    cells: |bundle, _| vec![name(bundle), Value::from(or(text_at(bundle, "/spec/signerName"), NONE))],
    unselectable: &["metadata.namespace"],
    field_labels: |bundle| vec![("spec.signerName", text_at(bundle, "/spec/signerName").to_owned())],
    allow_unconditional_update: false,
    ..Strategy::DEFAULT
};

fn validate(bundle: &Object, old: Option<&Object>) -> Vec<FieldError> {
    let mut errors = Errors::default();
    let [signer, roots] = ["signerName", "trustBundle"].map(|name| At::top(bundle, "spec").field(name));
    own_name(bundle, |name, prefix| bundle_name(signer.text(), name, prefix), &mut errors);
    if !signer.is_empty() {
        signer_name(&signer, &mut errors);
    }
    if roots.text().len() > MAX_BYTES {
        errors.too_long(&roots, MAX_BYTES);
    } else if old.is_none_or(|old| text_at(old, "/spec/trustBundle") != roots.text()) {
        for fault in faults(&x509::blocks(roots.text().as_bytes())) {
            errors.invalid_value(&roots, "<value omitted>", fault);
        }
    }
    if old.is_some_and(|old| text_at(old, "/spec/signerName") != signer.text()) {
        errors.invalid_value(&signer, signer.text(), IMMUTABLE);
    }
    errors.into_vec()
}

fn faults(blocks: &[Pem]) -> Vec<String> {
    if blocks.is_empty() {
        return vec!["at least one trust anchor must be provided".to_owned()];
    }
    let mut unfit = Vec::new();
    let mut places: BTreeMap<&[u8], Vec<String>> = BTreeMap::new();
    for (index, block) in blocks.iter().enumerate() {
        unfit.extend(anchor_fault(block).map(|fault| format!("entry {index} {fault}")));
        places.entry(block.contents()).or_default().push(index.to_string());
    }
    if !unfit.is_empty() {
        return unfit;
    }
    let repeats = places.values().filter(|indices| indices.len() > 1);
    repeats.map(|indices| format!("duplicate trust anchor (indices [{}])", indices.join(" "))).collect()
}

fn anchor_fault(block: &Pem) -> Option<String> {
    Some(match x509::certificate(block) {
        _ if block.tag() != x509::CERTIFICATE => format!("has bad block type: {}", block.tag()),
        _ if block.headers().iter().next().is_some() => "has PEM block headers".to_owned(),
        None => "does not parse as X.509".to_owned(),
        Some(root) if !root.is_ca() => "does not have the CA bit set".to_owned(),
        Some(_) => return None,
    })
}

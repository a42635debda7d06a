//! Whether a certificate and a key belong together. Faults are worded as by Go's `tls.X509KeyPair`.

use x509_parser::der_parser::ber::{BerObject, Tag};
use x509_parser::der_parser::parse_der;
use x509_parser::pem::Pem;
use x509_parser::public_key::PublicKey;

const SWITCHED: &str = "tls: failed to find certificate PEM data in certificate input, but did find a private key; PEM \
    inputs may have been switched";
const SKIPPED: &str = "input after skipping PEM blocks of the following types:";

/// What a private key tells of its public key.
enum Public {
    Modulus(Vec<u8>),
    /// The encoded field that ends with the point; a key need not have it.
    Point(Option<Vec<u8>>),
    Ed25519(Vec<u8>),
}

pub(super) fn check(chain: &[u8], key: &[u8]) -> Result<(), String> {
    let leaf = block(chain, |label| label == "CERTIFICATE").map_err(|others| match others.as_slice() {
        [] => "tls: failed to find any PEM data in certificate input".to_owned(),
        [only] if only.ends_with("PRIVATE KEY") => SWITCHED.to_owned(),
        _ => format!("tls: failed to find \"CERTIFICATE\" PEM block in certificate {SKIPPED} [{}]", others.join(" ")),
    })?;
    let key = block(key, |label| label == "PRIVATE KEY" || label.ends_with(" PRIVATE KEY")).map_err(|others| {
        let labels = others.join(" ");
        match labels.as_str() {
            "" => "tls: failed to find any PEM data in key input".to_owned(),
            "CERTIFICATE" => "tls: found a certificate rather than a key in the PEM for the private key".to_owned(),
            _ => {
                format!("tls: failed to find PEM block with type ending in \"PRIVATE KEY\" in key {SKIPPED} [{labels}]")
            }
        }
    })?;
    let leaf = leaf.parse_x509().map_err(|_malformed| "x509: malformed certificate")?;
    let certified = leaf.public_key();
    let matches = match (certified.parsed(), public(&key.contents).ok_or("tls: failed to parse private key")?) {
        (Ok(PublicKey::RSA(rsa)), Public::Modulus(modulus)) => rsa.modulus == modulus,
        (Ok(PublicKey::EC(point)), Public::Point(field)) => field.is_none_or(|field| field.ends_with(point.data())),
        (Ok(PublicKey::Unknown(bytes)), Public::Ed25519(own)) => bytes == own,
        _ => return Err("tls: private key type does not match public key type".to_owned()),
    };
    if matches { Ok(()) } else { Err("tls: private key does not match public key".to_owned()) }
}

/// The first block with a wanted label, or else the labels that there are.
fn block(text: &[u8], wanted: fn(&str) -> bool) -> Result<Pem, Vec<String>> {
    let mut others = Vec::new();
    for block in Pem::iter_from_buffer(text).map_while(Result::ok) {
        if wanted(&block.label) {
            return Ok(block);
        }
        others.push(block.label);
    }
    Err(others)
}

/// Reads PKCS #1 and SEC 1, bare or inside PKCS #8.
fn public(der: &[u8]) -> Option<Public> {
    let (_, outer) = parse_der(der).ok()?;
    let fields = outer.as_sequence().ok()?;
    if fields.get(1)?.as_sequence().is_err() {
        return bare(fields);
    }
    let (_, inner) = parse_der(fields.get(2)?.as_slice().ok()?).ok()?;
    match inner.as_sequence() {
        Ok(fields) => bare(fields),
        Err(_a_seed) => Some(Public::Ed25519(rcgen::KeyPair::try_from(der).ok()?.public_key_raw().to_vec())),
    }
}

fn bare(fields: &[BerObject<'_>]) -> Option<Public> {
    let bytes = |field: &BerObject<'_>| field.as_slice().ok().map(<[u8]>::to_vec);
    let second = fields.get(1)?;
    if second.tag() == Tag::Integer {
        return bytes(second).map(Public::Modulus);
    }
    Some(Public::Point(fields.iter().skip(2).find(|field| field.tag() == Tag(1)).and_then(bytes)))
}

#[cfg(test)]
mod tests {
    use rcgen::{CertificateParams, KeyPair, PKCS_ECDSA_P256_SHA256, PKCS_ED25519};

    #[test]
    fn a_key_fits_only_its_own_certificate() {
        let kinds = [&PKCS_ECDSA_P256_SHA256, &PKCS_ED25519];
        for (own, other) in [(0, 1), (1, 0)] {
            let keys = [own, own, other].map(|kind| KeyPair::generate_for(kinds[kind]).unwrap());
            let chain = CertificateParams::default().self_signed(&keys[0]).unwrap().pem();
            let found = keys
                .map(|key| super::check(chain.as_bytes(), key.serialize_pem().as_bytes()).err().unwrap_or_default());
            assert_eq!(
                found,
                [
                    "",
                    "tls: private key does not match public key",
                    "tls: private key type does not match public key type"
                ]
            );
        }
    }
}

//! Private keys of pods, of each type that the API admits, and the empty signing request that proves one's possession.

use base64::Engine;
use p521::ecdsa::signature::Signer;
use quorate_env::Random;
use rand::SeedableRng;
use rcgen::{CertificateParams, DistinguishedName, KeyPair};
use rsa::pkcs8::EncodePrivateKey;

/// Bytes in a line of PEM.
const PEM_LINE: usize = 48;

#[derive(Debug, thiserror::Error)]
pub enum KeyError {
    #[error("unknown key type {0:?}")]
    Type(String),
    #[error(transparent)]
    Request(#[from] rcgen::Error),
    #[error(transparent)]
    Rsa(#[from] rsa::Error),
    #[error(transparent)]
    Encoding(#[from] rsa::pkcs8::Error),
    #[error(transparent)]
    P521(#[from] p521::ecdsa::Error),
}

/// The key as PKCS #8 in PEM, the request as PKCS #10 in DER. RSA takes seconds.
pub(super) fn generate(key_type: &str, random: &Random) -> Result<(String, Vec<u8>), KeyError> {
    let key = match key_type {
        "ED25519" => generate_ed25519(random)?,
        "ECDSAP256" => KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)?,
        "ECDSAP384" => KeyPair::generate_for(&rcgen::PKCS_ECDSA_P384_SHA384)?,
        "ECDSAP521" => return generate_p521(random),
        "RSA3072" => generate_rsa(3072, random)?,
        "RSA4096" => generate_rsa(4096, random)?,
        other => return Err(KeyError::Type(other.to_owned())),
    };
    let mut parameters = CertificateParams::default();
    parameters.distinguished_name = DistinguishedName::new();
    let request = parameters.serialize_request(&key)?.der().to_vec();
    Ok((key.serialize_pem(), request))
}

/// rcgen would write the second version of PKCS #8, which OpenSSL does not read.
fn generate_ed25519(random: &Random) -> Result<KeyPair, KeyError> {
    let mut secret = [0; 32];
    random.fill(&mut secret);
    Ok(KeyPair::try_from(pkcs8(KEY_ED25519, &der(OCTETS, &[&secret])))?)
}

fn generate_rsa(bits: usize, random: &Random) -> Result<KeyPair, KeyError> {
    let mut seed = [0; 32];
    random.fill(&mut seed);
    let key = rsa::PrivateKey::new(&mut rand::rngs::StdRng::from_seed(seed), bits)?;
    Ok(KeyPair::try_from(key.to_pkcs8_der()?.as_bytes())?)
}

const SEQUENCE: u8 = 0x30;
const INTEGER: u8 = 2;
const BITS: u8 = 3;
const OCTETS: u8 = 4;
const ATTRIBUTES: u8 = 0xa0;
const KEY_ED25519: &[u8] = b"\x30\x05\x06\x03\x2b\x65\x70";
const KEY_ON_P521: &[u8] = b"\x30\x10\x06\x07\x2a\x86\x48\xce\x3d\x02\x01\x06\x05\x2b\x81\x04\x00\x23";
const ECDSA_WITH_SHA512: &[u8] = b"\x30\x0a\x06\x08\x2a\x86\x48\xce\x3d\x04\x03\x04";

/// rcgen does not have this curve: the forms are those of RFC 5915 and RFC 2986.
fn generate_p521(random: &Random) -> Result<(String, Vec<u8>), KeyError> {
    let mut secret = [0; 66];
    random.fill(&mut secret);
    // 521 of the 528 bits.
    secret[0] &= 1;
    let key = p521::ecdsa::SigningKey::from_slice(&secret)?;
    let private = der(SEQUENCE, &[&version(1), &der(OCTETS, &[&secret])]);
    let point = key.verifying_key().to_sec1_point(false);
    let public = der(SEQUENCE, &[KEY_ON_P521, &der(BITS, &[&[0], point.as_bytes()])]);
    let asked = der(SEQUENCE, &[&version(0), &der(SEQUENCE, &[]), &public, &der(ATTRIBUTES, &[])]);
    let proof: p521::ecdsa::Signature = key.try_sign(&asked)?;
    let request = der(SEQUENCE, &[&asked, ECDSA_WITH_SHA512, &der(BITS, &[&[0], proof.to_der().as_bytes()])]);
    Ok((pem("PRIVATE KEY", &pkcs8(KEY_ON_P521, &private)), request))
}

fn pkcs8(algorithm: &[u8], key: &[u8]) -> Vec<u8> {
    der(SEQUENCE, &[&version(0), algorithm, &der(OCTETS, &[key])])
}

fn version(number: u8) -> Vec<u8> {
    der(INTEGER, &[&[number]])
}

/// Of less than 64 KiB.
fn der(tag: u8, parts: &[&[u8]]) -> Vec<u8> {
    let content = parts.concat();
    let head = match content.len().to_be_bytes() {
        [.., 0, low @ ..0x80] => vec![tag, low],
        [.., 0, low] => vec![tag, 0x81, low],
        [.., high, low] => vec![tag, 0x82, high, low],
    };
    [head, content].concat()
}

pub(super) fn pem(label: &str, der: &[u8]) -> String {
    let lines: Vec<String> = der.chunks(PEM_LINE).map(|line| base64::prelude::BASE64_STANDARD.encode(line)).collect();
    format!("-----BEGIN {label}-----\n{}\n-----END {label}-----\n", lines.join("\n"))
}

#[cfg(test)]
mod tests {
    use std::process::Command;

    use super::*;

    #[test]
    fn openssl_reads_each_key_and_finds_it_in_its_request() {
        let home = tempfile::tempdir().unwrap();
        let openssl = |words: &str| {
            let output = Command::new("openssl").args(words.split(' ')).current_dir(&home).output().unwrap();
            [output.stdout, output.stderr].map(|text| String::from_utf8(text).unwrap())
        };
        for key_type in ["ED25519", "ECDSAP256", "ECDSAP384", "ECDSAP521", "RSA3072"] {
            let (key, request) = generate(key_type, &Random::seeded(1)).unwrap();
            std::fs::write(home.path().join("key"), key).unwrap();
            std::fs::write(home.path().join("request"), request).unwrap();
            let verdict = openssl("req -inform der -in request -noout -verify").concat();
            assert!(verdict.ends_with("verify OK\n"), "{key_type}: {verdict}");
            assert_eq!(
                openssl("pkey -in key -pubout"),
                openssl("req -inform der -in request -noout -pubkey"),
                "{key_type}"
            );
        }
    }
}

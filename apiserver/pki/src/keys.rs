//! Keys that sign tokens and keys that check them, RSA and ECDSA: from PEM, and from and to JWK (RFC 7517).
//!
//! A key decides which algorithms it checks, never the token alone: `none` and those with shared secrets fit no key.

use std::sync::Arc;

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use p521::ecdsa::signature::hazmat::PrehashVerifier;
use ring::signature::{self as schemes, RsaPublicKeyComponents, UnparsedPublicKey};
use rustls::SignatureScheme;
use rustls::sign::Signer;
use rustls_pki_types::PrivateKeyDer;
use rustls_pki_types::pem::PemObject;
use serde_json::{Value, json};
use sha2::{Digest, Sha256, Sha512};
use x509_parser::prelude::{FromDer, SubjectPublicKeyInfo};
use x509_parser::public_key::PublicKey as Parsed;
use x509_parser::signature_value::EcdsaSigValue;

use super::jws::Jws;

pub const ALGORITHMS: [&str; 9] = ["ES256", "ES384", "ES512", "PS256", "PS384", "PS512", "RS256", "RS384", "RS512"];
/// The first byte of a point that has both coordinates.
const UNCOMPRESSED: u8 = 4;

#[derive(Debug)]
struct Curve {
    name: &'static str,
    algorithm: &'static str,
    /// Of a coordinate, and of half a signature.
    bytes: usize,
}

static CURVES: [Curve; 3] = [
    Curve { name: "P-256", algorithm: "ES256", bytes: 32 },
    Curve { name: "P-384", algorithm: "ES384", bytes: 48 },
    Curve { name: "P-521", algorithm: "ES512", bytes: 66 },
];

#[derive(Clone, Debug)]
pub struct PublicKey {
    pub id: String,
    numbers: Numbers,
    /// Its SubjectPublicKeyInfo; empty for a key from a JWK.
    der: Vec<u8>,
}

#[derive(Clone, Debug)]
enum Numbers {
    Rsa { n: Vec<u8>, e: Vec<u8> },
    Point(&'static Curve, Vec<u8>),
}

impl Numbers {
    fn rsa(n: &[u8], e: &[u8]) -> Self {
        Self::Rsa { n: unsigned(n).to_vec(), e: unsigned(e).to_vec() }
    }

    fn point(point: Vec<u8>) -> Option<Self> {
        Some(Self::Point(CURVES.iter().find(|curve| point.len() == 1 + 2 * curve.bytes)?, point))
    }
}

fn unsigned(number: &[u8]) -> &[u8] {
    &number[number.iter().take_while(|byte| **byte == 0).count()..]
}

impl PublicKey {
    /// Of all public keys, private keys and certificates in the text.
    pub fn all_in(text: &str) -> Result<Vec<Self>, String> {
        let mut keys = Vec::new();
        for block in pem::parse_many(text).map_err(|why| why.to_string())? {
            keys.push(match block.tag() {
                "EC PARAMETERS" => continue,
                "PUBLIC KEY" => Self::from_info(block.contents())?,
                "CERTIFICATE" => Self::from_info(&crate::authority::inspect(block.contents())?.0)?,
                _ => SigningKey::from_pem(&pem::encode(&block))?.public,
            });
        }
        if keys.is_empty() { Err("no key in PEM form".to_owned()) } else { Ok(keys) }
    }

    /// Named by its digest, as upstream names it: the tokens of a cluster that moves here stay good.
    fn from_info(der: &[u8]) -> Result<Self, String> {
        let (_rest, info) = SubjectPublicKeyInfo::from_der(der).map_err(|why| why.to_string())?;
        let numbers = match info.parsed() {
            Ok(Parsed::RSA(key)) => Some(Numbers::rsa(key.modulus, key.exponent)),
            Ok(Parsed::EC(point)) => Numbers::point(point.data().to_vec()),
            _ => None,
        };
        let numbers = numbers.ok_or("expected an RSA or ECDSA key")?;
        Ok(Self { id: URL_SAFE_NO_PAD.encode(Sha256::digest(der)), numbers, der: der.to_vec() })
    }

    /// `None` for keys of other kinds and uses, which a set may hold too.
    pub fn from_jwk(key: &Value) -> Option<Self> {
        let number = |name: &str| URL_SAFE_NO_PAD.decode(key[name].as_str()?.trim_end_matches('=')).ok();
        let numbers = match key["kty"].as_str().filter(|_| key["use"] != "enc")? {
            "RSA" => Numbers::rsa(&number("n")?, &number("e")?),
            "EC" => Numbers::point([vec![UNCOMPRESSED], number("x")?, number("y")?].concat())?,
            _ => return None,
        };
        Some(Self { id: key["kid"].as_str().unwrap_or_default().to_owned(), numbers, der: Vec::new() })
    }

    /// For a key that was read from PEM.
    pub(crate) fn pem(&self) -> String {
        let unix = pem::EncodeConfig::new().set_line_ending(pem::LineEnding::LF);
        pem::encode_config(&pem::Pem::new("PUBLIC KEY", self.der.clone()), unix)
    }

    pub fn jwk(&self) -> Value {
        let text = |number: &[u8]| URL_SAFE_NO_PAD.encode(number);
        let (kid, alg) = (&self.id, self.algorithm());
        match &self.numbers {
            Numbers::Rsa { n, e } => {
                json!({"use": "sig", "kty": "RSA", "kid": kid, "alg": alg, "n": text(n), "e": text(e)})
            }
            Numbers::Point(curve, point) => {
                let (x, y) = point[1..].split_at(curve.bytes);
                json!({"use": "sig", "kty": "EC", "kid": kid, "alg": alg, "crv": curve.name, "x": text(x), "y": text(y)})
            }
        }
    }

    /// What tokens of service accounts are signed with.
    pub fn algorithm(&self) -> &'static str {
        match self.numbers {
            Numbers::Rsa { .. } => "RS256",
            Numbers::Point(curve, _) => curve.algorithm,
        }
    }

    pub fn is_named_by(&self, token: &Jws<'_>) -> bool {
        token.key_id.is_empty() || token.key_id == self.id
    }

    pub fn has_signed(&self, token: &Jws<'_>) -> bool {
        let (message, signature) = (token.signed.as_bytes(), token.signature.as_slice());
        match &self.numbers {
            _ if !self.is_named_by(token) => false,
            Numbers::Rsa { n, e } => {
                let scheme = match token.algorithm.as_str() {
                    "RS256" => &schemes::RSA_PKCS1_2048_8192_SHA256,
                    "RS384" => &schemes::RSA_PKCS1_2048_8192_SHA384,
                    "RS512" => &schemes::RSA_PKCS1_2048_8192_SHA512,
                    "PS256" => &schemes::RSA_PSS_2048_8192_SHA256,
                    "PS384" => &schemes::RSA_PSS_2048_8192_SHA384,
                    "PS512" => &schemes::RSA_PSS_2048_8192_SHA512,
                    _ => return false,
                };
                RsaPublicKeyComponents { n, e }.verify(scheme, message, signature).is_ok()
            }
            Numbers::Point(curve, point) => {
                let scheme = match curve.algorithm {
                    own if own != token.algorithm => return false,
                    "ES256" => &schemes::ECDSA_P256_SHA256_FIXED,
                    "ES384" => &schemes::ECDSA_P384_SHA384_FIXED,
                    _ => return verify_p521(point, message, signature).is_ok(),
                };
                UnparsedPublicKey::new(scheme, point).verify(message, signature).is_ok()
            }
        }
    }
}

fn verify_p521(point: &[u8], message: &[u8], signature: &[u8]) -> Result<(), p521::ecdsa::Error> {
    let key = p521::ecdsa::VerifyingKey::from_sec1_bytes(point)?;
    key.verify_prehash(&Sha512::digest(message), &p521::ecdsa::Signature::from_slice(signature)?)
}

#[derive(Clone, Debug)]
pub struct SigningKey {
    signer: Arc<dyn Signer>,
    pub public: PublicKey,
}

impl SigningKey {
    pub fn from_pem(text: &str) -> Result<Self, String> {
        const WANTED: &str = "expected a private key in PEM form: RSA of 2048 to 4096 bits, P-256 or P-384";
        const SCHEMES: [SignatureScheme; 3] = [
            SignatureScheme::RSA_PKCS1_SHA256,
            SignatureScheme::ECDSA_NISTP256_SHA256,
            SignatureScheme::ECDSA_NISTP384_SHA384,
        ];
        let der = PrivateKeyDer::from_pem_slice(text.as_bytes()).map_err(|_other| WANTED)?;
        let key = rustls::crypto::ring::sign::any_supported_type(&der).map_err(|_other| WANTED)?;
        let public = PublicKey::from_info(&key.public_key().ok_or(WANTED)?)?;
        Ok(Self { signer: key.choose_scheme(&SCHEMES).ok_or(WANTED)?.into(), public })
    }

    /// What its tokens call it.
    pub fn id(&self) -> &str {
        &self.public.id
    }

    /// A token that says `claims`.
    pub fn sign(&self, claims: &Value) -> Result<String, String> {
        let header = json!({"alg": self.public.algorithm(), "kid": self.public.id});
        let signed = [&header, claims].map(|part| URL_SAFE_NO_PAD.encode(part.to_string())).join(".");
        let mut signature = self.signer.sign(signed.as_bytes()).map_err(|why| why.to_string())?;
        if let Numbers::Point(curve, _) = self.public.numbers {
            signature = side_by_side(&signature, curve.bytes)?;
        }
        Ok(format!("{signed}.{}", URL_SAFE_NO_PAD.encode(signature)))
    }
}

/// Both numbers of an ECDSA signature at full width, as tokens have them; TLS has them in DER.
fn side_by_side(der: &[u8], width: usize) -> Result<Vec<u8>, String> {
    let (_rest, EcdsaSigValue { r, s }) = EcdsaSigValue::from_der(der).map_err(|why| why.to_string())?;
    let padded = |number: &[u8]| [&vec![0; width.saturating_sub(number.len())][..], number].concat();
    Ok([padded(unsigned(r.as_ref())), padded(unsigned(s.as_ref()))].concat())
}

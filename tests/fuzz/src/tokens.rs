//! Bearer tokens, as far as they are read before a signature has vouched for them.

#[path = "../../../apiserver/pki/src/jws.rs"]
mod jws;

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use serde_json::Value;

use crate::Input;

const PARTS: [&str; 3] = [r#"{"alg":"ES256","kid":"k"}"#, r#"{"iss":"https://a","aud":["a"],"exp":1}"#, "signature"];
const WITHIN: &[&str] =
    &["{", "}", "[", "]", ",", "null", "1e999", r#""none""#, r#""alg":"#, r#""kid":"#, r#""aud":"#, r#""crit":[],"#];
const BETWEEN: &[&str] = &[".", "=", "+", "/", "A", "B", " ", "\n", "e30"];

/// A token has one spelling, and all that is read of it lies under its signature.
pub fn token(input: &mut Input) {
    let parts = PARTS.map(|part| URL_SAFE_NO_PAD.encode(input.damaged(part.into(), WITHIN)));
    let text = String::from_utf8_lossy(&input.damaged(parts.join(".").into(), BETWEEN)).into_owned();
    let Some(token) = jws::Jws::parse(&text) else { return };
    assert_eq!(token.whole, format!("{}.{}", token.signed, URL_SAFE_NO_PAD.encode(&token.signature)));
    let read = |part: &str| serde_json::from_slice(&URL_SAFE_NO_PAD.decode(part).expect("base64")).expect("JSON");
    let signed: Vec<Value> = token.signed.split('.').map(read).collect();
    let [header, claims] = &signed[..] else { panic!("{text} has not three parts") };
    assert_eq!((header["alg"].as_str(), header.get("crit")), (Some(token.algorithm.as_str()), None));
    assert_eq!(header["kid"].as_str().unwrap_or_default(), token.key_id);
    assert_eq!(claims["iss"].as_str().unwrap_or_default(), token.issuer());
    for audience in token.audiences().into_iter().map(Value::from) {
        assert!(claims["aud"] == audience || claims["aud"].as_array().is_some_and(|all| all.contains(&audience)));
    }
}

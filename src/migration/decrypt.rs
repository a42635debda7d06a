//! Values that kube-apiserver has encrypted at rest: `k8s:enc:PROVIDER:v1:KEY:` and the ciphertext.

use std::borrow::Cow;
use std::path::Path;

use anyhow::{Context, bail};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use ring::aead;
use serde_json::Value;

use crate::sealing::CONFIG_FLAG;

const MARK: &[u8] = b"k8s:enc:";

/// The keys of an EncryptionConfiguration: the prefix of their values, their provider and their secret.
#[derive(Default)]
pub(super) struct Keys(Vec<(String, String, Vec<u8>)>);

fn items(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}

impl Keys {
    pub(super) fn read(path: &Path) -> anyhow::Result<Self> {
        let place = || format!("{CONFIG_FLAG} {}", path.display());
        // The parser's error would quote a key.
        let file: Value = crate::yaml_file::document(&std::fs::read_to_string(path).with_context(place)?)
            .ok()
            .with_context(|| place() + ": invalid YAML")?;
        let providers = items(&file["resources"]).flat_map(|group| items(&group["providers"]));
        let mut keys = Vec::new();
        for (provider, settings) in providers.filter_map(Value::as_object).flatten() {
            for key in items(&settings["keys"]) {
                let text = |field: &str| key[field].as_str().unwrap_or_default();
                let secret = STANDARD.decode(text("secret").trim()).ok().with_context(place)?;
                keys.push((format!("k8s:enc:{provider}:v1:{}:", text("name")), provider.clone(), secret));
            }
        }
        Ok(Self(keys))
    }

    /// The clear value of etcd's `key`.
    pub(super) fn open<'a>(&self, key: &[u8], value: &'a [u8]) -> anyhow::Result<Cow<'a, [u8]>> {
        let Some(rest) = value.strip_prefix(MARK) else { return Ok(value.into()) };
        let words: Vec<_> = rest.splitn(4, |byte| *byte == b':').take(3).map(String::from_utf8_lossy).collect();
        let [provider, _version, name] = &words[..] else { bail!("its encryption header is cut short") };
        if provider != "aesgcm" {
            bail!(
                "it is encrypted with {provider}, which cannot be read: make aesgcm or identity the first provider, \
                 rewrite the objects (kubectl get secrets -A -o json | kubectl replace -f -) and take a new snapshot"
            );
        }
        // Groups of resources may use one name for different secrets.
        let mut clear = self.0.iter().filter_map(|(prefix, provider, secret)| {
            decrypt(provider, secret, key, value.strip_prefix(prefix.as_bytes())?)
        });
        clear.next().map(Cow::Owned).with_context(|| {
            format!(
                "it is encrypted with {provider} key {name:?}: pass a {CONFIG_FLAG} that has this key and its secret"
            )
        })
    }
}

fn decrypt(provider: &str, secret: &[u8], key: &[u8], text: &[u8]) -> Option<Vec<u8>> {
    match provider {
        "aesgcm" => gcm(secret, key, text),
        _ => None,
    }
}

/// The nonce comes first; etcd's key is authenticated too.
fn gcm(secret: &[u8], key: &[u8], text: &[u8]) -> Option<Vec<u8>> {
    let algorithm = [&aead::AES_128_GCM, &aead::AES_256_GCM].into_iter().find(|aes| aes.key_len() == secret.len())?;
    let cipher = aead::LessSafeKey::new(aead::UnboundKey::new(algorithm, secret).ok()?);
    let (nonce, text) = text.split_first_chunk()?;
    let mut text = text.to_vec();
    let clear = cipher.open_in_place(aead::Nonce::assume_unique_for_key(*nonce), aead::Aad::from(key), &mut text);
    Some(clear.ok()?.to_vec())
}

//! Values that kube-apiserver has encrypted at rest: `k8s:enc:PROVIDER:v1:KEY:` and the ciphertext.

use std::borrow::Cow;
use std::path::Path;

use aes::cipher::block_padding::Pkcs7;
use aes::cipher::{BlockCipherDecrypt, BlockModeDecrypt, KeyInit, KeyIvInit, StreamCipher};
use anyhow::{Context, bail};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use quorate_apiserver_encryption::CONFIG_FLAG;
use ring::aead;
use serde_json::Value;

const MARK: &[u8] = b"k8s:enc:";
/// How an object begins in protobuf, JSON and CBOR.
const OBJECT_STARTS: [&[u8]; 3] = [b"k8s\0", b"{\"", &[0xd9, 0xd9, 0xf7]];

/// The keys of an EncryptionConfiguration: the prefix of their values, their provider and their secret.
#[derive(Default)]
pub(super) struct Keys(Vec<(String, String, Vec<u8>)>);

fn items(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}

impl Keys {
    pub(super) fn read(path: &Path) -> anyhow::Result<Self> {
        let place = || format!("{CONFIG_FLAG} {}", path.display());
        let file: Value = quorate_api::config_file::document(&std::fs::read_to_string(path).with_context(place)?)
            .map_err(anyhow::Error::msg)
            .with_context(place)?;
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
        if !["aesgcm", "aescbc", "secretbox"].contains(&&**provider) {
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
        "aescbc" => match secret.len() {
            16 => cbc::<aes::Aes128>(secret, text),
            24 => cbc::<aes::Aes192>(secret, text),
            _ => cbc::<aes::Aes256>(secret, text),
        },
        "secretbox" => secretbox(secret, text),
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

/// The initialisation vector comes first. CBC is not authenticated, so a wrong key shows only in the result.
fn cbc<Cipher: BlockCipherDecrypt + KeyInit>(secret: &[u8], text: &[u8]) -> Option<Vec<u8>> {
    let (vector, text) = text.split_first_chunk::<16>()?;
    let mut text = text.to_vec();
    let decryptor = cbc::Decryptor::<Cipher>::new_from_slices(secret, vector).ok()?;
    let clear = decryptor.decrypt_padded::<Pkcs7>(&mut text).ok()?;
    OBJECT_STARTS.iter().any(|start| clear.starts_with(start)).then(|| clear.to_vec())
}

/// XSalsa20 and Poly1305: the nonce, the tag, then the ciphertext. The key stream begins with the tag's key.
fn secretbox(secret: &[u8], text: &[u8]) -> Option<Vec<u8>> {
    let (nonce, text) = text.split_first_chunk::<24>()?;
    let (tag, text) = text.split_first_chunk::<16>()?;
    let mut cipher = salsa20::XSalsa20::new_from_slices(secret, nonce).ok()?;
    let mut tag_key = [0; 32];
    cipher.apply_keystream(&mut tag_key);
    if poly1305::Poly1305::new(&tag_key.into()).compute_unpadded(text)[..] != tag[..] {
        return None;
    }
    let mut clear = text.to_vec();
    cipher.apply_keystream(&mut clear);
    Some(clear)
}

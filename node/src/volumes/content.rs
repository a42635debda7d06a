//! What a content volume holds: gathered from config maps, secrets, the pod itself, tokens and certificates.

use std::collections::BTreeMap;

use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::core::v1::{
    ConfigMap, DownwardAPIVolumeFile, KeyToPath, Pod, Secret, ServiceAccountTokenProjection, Volume, VolumeProjection,
};

use super::{KeptToken, VolumeError, Volumes, trust_bundle};
use crate::objects::ObjectError;
use crate::pod_spec::PodKey;
use crate::pod_spec::fields::{self, Addresses};

/// Of one volume, which is gathered in memory. An object has 1 MiB at most, but a pod may name it any number of times.
const PAYLOAD_BYTES_MAX: usize = 64 << 20;
/// Of all these volumes of a pod, which get equal shares.
const POD_BYTES_MAX: usize = 512 << 20;
const DEFAULT_MODE: i32 = 0o644;
const CREDENTIAL_MODE: i32 = 0o600;
/// Life of a token that names none, in seconds.
const DEFAULT_TOKEN_SECONDS: i64 = 3600;
/// A token is renewed when this many hundredths of its life have passed, or when it is a day old.
const RENEW_AT_PERCENT: i32 = 80;
/// After a token or a certificate could not be renewed.
pub(super) const RENEW_RETRY: SignedDuration = SignedDuration::from_secs(30);
const RENEW_AT_MOST: SignedDuration = SignedDuration::from_hours(24);

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct File {
    pub bytes: Vec<u8>,
    pub mode: u32,
}

/// Files by path below the volume's directory.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Payload {
    pub files: BTreeMap<String, File>,
    /// Must not reach a disk.
    pub secret: bool,
    /// By path, of the files that are not root's.
    pub(super) owners: BTreeMap<String, u32>,
    size: usize,
    /// The volumes that share [`POD_BYTES_MAX`].
    shares: usize,
}

impl Payload {
    fn put(&mut self, path: &str, bytes: Vec<u8>, mode: i32) -> Result<(), VolumeError> {
        self.size += path.len() + bytes.len();
        let most = PAYLOAD_BYTES_MAX.min(POD_BYTES_MAX / self.shares.max(1));
        if self.size > most {
            return Err(VolumeError::TooLarge(most));
        }
        self.files.insert(path.to_owned(), File { bytes, mode: mode.unsigned_abs() & 0o777 });
        Ok(())
    }

    /// A credential is private to the pod's user or `fsGroup`, if the pod names one; `mode` applies otherwise.
    fn put_credential(&mut self, pod: &Pod, path: &str, text: String, mode: i32) -> Result<(), VolumeError> {
        let owner = common_user(pod);
        let has_group = crate::pod_spec::spec(pod).security_context.as_ref().is_some_and(|own| own.fs_group.is_some());
        self.put(path, text.into_bytes(), if owner.is_some() || has_group { CREDENTIAL_MODE } else { mode })?;
        self.owners.extend(owner.map(|owner| (path.to_owned(), owner)));
        Ok(())
    }
}

/// The `runAsUser` of all containers, if they have the same. Ephemeral ones do not count: a debugger would change the files of
/// a running pod.
fn common_user(pod: &Pod) -> Option<u32> {
    let spec = crate::pod_spec::spec(pod);
    let default = spec.security_context.as_ref().and_then(|own| own.run_as_user);
    let containers = spec.init_containers.iter().flatten().chain(&spec.containers);
    let mut users =
        containers.map(|container| container.security_context.as_ref().and_then(|own| own.run_as_user).or(default));
    let first = users.next()??;
    users.all(|user| user == Some(first)).then(|| u32::try_from(first).ok())?
}

/// The volume that something is projected into.
#[derive(Clone, Copy)]
struct Place<'a> {
    pod: &'a Pod,
    volume: &'a str,
    /// Of the projection among the volume's sources.
    index: usize,
    mode: i32,
    addresses: &'a Addresses,
}

pub(super) fn is_content(volume: &Volume) -> bool {
    volume.config_map.is_some()
        || volume.secret.is_some()
        || volume.downward_api.is_some()
        || volume.projected.is_some()
}

impl Volumes {
    /// None for volumes that are not made of content.
    pub(super) async fn payload(
        &self,
        pod: &Pod,
        volume: &Volume,
        addresses: &Addresses,
    ) -> Result<Option<Payload>, VolumeError> {
        let namespace = pod.metadata.namespace.as_deref().unwrap_or_default();
        let shares = crate::pod_spec::spec(pod).volumes.iter().flatten().filter(|own| is_content(own)).count();
        let mut payload = Payload { shares, ..Payload::default() };
        if let Some(source) = &volume.config_map {
            let found = self.objects.config_map(namespace, &source.name).await;
            if let Some(object) = optional(found, source.optional)? {
                let mode = source.default_mode.unwrap_or(DEFAULT_MODE);
                select(
                    "configmap",
                    config_map_data(object),
                    source.items.as_deref(),
                    source.optional,
                    mode,
                    &mut payload,
                )?;
            }
        } else if let Some(source) = &volume.secret {
            payload.secret = true;
            let found = self.objects.secret(namespace, source.secret_name.as_deref().unwrap_or_default()).await;
            if let Some(object) = optional(found, source.optional)? {
                let mode = source.default_mode.unwrap_or(DEFAULT_MODE);
                select("secret", secret_data(object), source.items.as_deref(), source.optional, mode, &mut payload)?;
            }
        } else if let Some(source) = &volume.downward_api {
            let mode = source.default_mode.unwrap_or(DEFAULT_MODE);
            for item in source.items.iter().flatten() {
                self.downward(pod, item, mode, addresses, &mut payload)?;
            }
        } else if let Some(source) = &volume.projected {
            payload.secret = true;
            let mode = source.default_mode.unwrap_or(DEFAULT_MODE);
            for (index, projection) in source.sources.iter().flatten().enumerate() {
                let place = Place { pod, volume: &volume.name, index, mode, addresses };
                self.project(&place, projection, &mut payload).await?;
            }
        } else {
            return Ok(None);
        }
        Ok(Some(payload))
    }

    async fn project(
        &self,
        place: &Place<'_>,
        projection: &VolumeProjection,
        payload: &mut Payload,
    ) -> Result<(), VolumeError> {
        let Place { pod, volume, index, mode, addresses } = *place;
        let namespace = pod.metadata.namespace.as_deref().unwrap_or_default();
        if let Some(source) = &projection.config_map {
            let found = self.objects.config_map(namespace, &source.name).await;
            if let Some(object) = optional(found, source.optional)? {
                select("configmap", config_map_data(object), source.items.as_deref(), source.optional, mode, payload)?;
            }
        }
        if let Some(source) = &projection.secret {
            let found = self.objects.secret(namespace, &source.name).await;
            if let Some(object) = optional(found, source.optional)? {
                select("secret", secret_data(object), source.items.as_deref(), source.optional, mode, payload)?;
            }
        }
        if let Some(source) = &projection.cluster_trust_bundle {
            payload.put_credential(
                pod,
                &source.path,
                trust_bundle::read(self.objects.client(), source).await?,
                mode,
            )?;
        }
        if let Some(source) = &projection.pod_certificate {
            let slot = (PodKey::of(pod).uid, volume.to_owned(), index);
            let issued = Box::pin(self.certificates.current(pod, slot, source)).await?;
            for (path, text) in [
                (&source.credential_bundle_path, issued.key.clone() + &issued.chain),
                (&source.key_path, issued.key),
                (&source.certificate_chain_path, issued.chain),
            ] {
                if let Some(path) = path {
                    payload.put_credential(pod, path, text, mode)?;
                }
            }
        }
        for item in projection.downward_api.iter().flat_map(|source| source.items.iter().flatten()) {
            self.downward(pod, item, mode, addresses, payload)?;
        }
        if let Some(source) = &projection.service_account_token {
            let token = self.token(pod, volume, source).await?;
            payload.put_credential(pod, &source.path, token, mode)?;
        }
        Ok(())
    }

    fn downward(
        &self,
        pod: &Pod,
        item: &DownwardAPIVolumeFile,
        mode: i32,
        addresses: &Addresses,
        payload: &mut Payload,
    ) -> Result<(), VolumeError> {
        let text = match (&item.field_ref, &item.resource_field_ref) {
            (Some(reference), _) => fields::field(pod, &reference.field_path, addresses)?,
            (None, Some(selector)) => fields::resource(pod, "", selector, &self.node)?,
            (None, None) => String::new(),
        };
        payload.put(&item.path, text.into_bytes(), item.mode.unwrap_or(mode))?;
        Ok(())
    }

    /// The token in use, renewed before it expires.
    async fn token(
        &self,
        pod: &Pod,
        volume: &str,
        source: &ServiceAccountTokenProjection,
    ) -> Result<String, VolumeError> {
        let key = (PodKey::of(pod).uid, volume.to_owned(), source.path.clone());
        let seconds = source.expiration_seconds.unwrap_or(DEFAULT_TOKEN_SECONDS);
        let (kept, now) = (self.tokens.lock().get(&key).cloned(), self.env.clock.wall());
        if let Some(kept) = kept.as_ref().filter(|kept| (kept.asked_at..kept.renew_at).contains(&now)) {
            return Ok(kept.token.token.clone());
        }
        let audience = source.audience.as_deref().filter(|audience| !audience.is_empty());
        let token = match (self.objects.token(pod, audience, seconds).await, kept) {
            (Ok(token), _) => token,
            // The old one is good for a while yet; and whatever the reason, nobody asks again at once.
            (Err(error), Some(kept)) => {
                let renew_at = now.saturating_add(RENEW_RETRY).unwrap_or(Timestamp::MAX);
                self.tokens.lock().insert(key, KeptToken { renew_at, asked_at: now, ..kept.clone() });
                return if now < kept.token.expires { Ok(kept.token.token) } else { Err(error.into()) };
            }
            (Err(error), None) => return Err(error.into()),
        };
        let text = token.token.clone();
        let renew_at = renew_at(token.expires, SignedDuration::from_secs(seconds), self.env.clock.wall());
        self.tokens.lock().insert(key, KeptToken { token, renew_at, asked_at: now });
        Ok(text)
    }
}

/// A token that is due at once, or not yet valid, shows that the node's clock differs from the member's. Either may be
/// corrected at any time, so such a token is replaced often.
fn renew_at(expires: Timestamp, life: SignedDuration, now: Timestamp) -> Timestamp {
    let began = expires.saturating_sub(life).unwrap_or(now);
    let due = began.saturating_add((life / 100 * RENEW_AT_PERCENT).min(RENEW_AT_MOST)).unwrap_or(Timestamp::MAX);
    let soon = now.saturating_add(RENEW_RETRY).unwrap_or(Timestamp::MAX);
    if began > soon { soon } else { due.max(soon) }
}

fn optional<T>(found: Result<T, ObjectError>, optional: Option<bool>) -> Result<Option<T>, VolumeError> {
    match found {
        Ok(object) => Ok(Some(object)),
        Err(ObjectError::NotFound { .. }) if optional == Some(true) => Ok(None),
        Err(error) => Err(error.into()),
    }
}

fn config_map_data(object: ConfigMap) -> BTreeMap<String, Vec<u8>> {
    let text = object.data.unwrap_or_default().into_iter().map(|(key, value)| (key, value.into_bytes()));
    text.chain(object.binary_data.unwrap_or_default().into_iter().map(|(key, value)| (key, value.0))).collect()
}

fn secret_data(object: Secret) -> BTreeMap<String, Vec<u8>> {
    object.data.unwrap_or_default().into_iter().map(|(key, value)| (key, value.0)).collect()
}

/// All keys as files of their own name, or the listed ones under the paths they name.
fn select(
    kind: &'static str,
    data: BTreeMap<String, Vec<u8>>,
    items: Option<&[KeyToPath]>,
    optional: Option<bool>,
    mode: i32,
    payload: &mut Payload,
) -> Result<(), VolumeError> {
    let Some(items) = items.filter(|items| !items.is_empty()) else {
        for (key, bytes) in data {
            payload.put(&key, bytes, mode)?;
        }
        return Ok(());
    };
    for item in items {
        match data.get(&item.key) {
            Some(bytes) => payload.put(&item.path, bytes.clone(), item.mode.unwrap_or(mode))?,
            None if optional == Some(true) => {}
            None => return Err(VolumeError::Key { kind, key: item.key.clone() }),
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_volumes_of_a_pod_share_one_bound() {
        let fits = |shares| Payload { shares, ..Payload::default() }.put("", vec![0; 1 << 20], 0).is_ok();
        assert_eq!([1, 512, 513].map(fits), [true, true, false]);
    }

    #[test]
    fn tokens_are_renewed_late_in_their_life_and_at_least_daily() {
        let began: Timestamp = "2026-01-01T00:00:00Z".parse().unwrap();
        let due = |seconds: i64| {
            let life = SignedDuration::from_secs(seconds);
            renew_at(began + life, life, began).as_second() - began.as_second()
        };
        assert_eq!([due(600), due(3600), due(365 * 24 * 3600)], [480, 2880, 24 * 3600]);
        let hour = SignedDuration::from_hours(1);
        for skewed in [began - hour * 2, began + hour * 2] {
            assert_eq!(renew_at(began + hour, hour, skewed), skewed + RENEW_RETRY);
        }
    }

    #[test]
    fn one_key_under_many_paths_is_bounded() {
        let data = BTreeMap::from([("k".to_owned(), vec![0; 1 << 20])]);
        let item = |number: u8| KeyToPath { key: "k".to_owned(), path: number.to_string(), ..Default::default() };
        let items: Vec<KeyToPath> = (0..65).map(item).collect();
        let outcome = select("secret", data, Some(&items), None, DEFAULT_MODE, &mut Payload::default());
        assert_eq!(outcome.unwrap_err().to_string(), "its content is larger than 67108864 bytes");
    }
}

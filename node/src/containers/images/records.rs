//! Which credentials have pulled each image on the node. Pure; `verifier.rs` stores it.
//!
//! Records are keyed by image id, so another name of the same image opens nothing. A pull with a secret is recorded before
//! it starts: else its image would count as preloaded until the pull has returned, and for good after a crash.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::policy::{VerificationPolicy, repository};
use crate::runtime::Image;

/// For one repository of an image. The oldest is forgotten, and its pods pull again.
const SECRETS_MAX: usize = 100;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Records {
    images: BTreeMap<String, Record>,
    /// The repositories of pulls with a secret whose outcome is not recorded, by a number.
    pulls: BTreeMap<u64, String>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
struct Record {
    /// It came to the node by a pod's secret. Pulling an image that is already there never takes it from other pods.
    private: bool,
    repositories: BTreeMap<String, Access>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Access {
    /// It was pulled without credentials, or with the node's.
    all_pods: bool,
    secrets: Vec<SecretId>,
}

/// One login in a pull secret.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct SecretId {
    pub(super) uid: String,
    /// Of the login.
    pub(super) digest: String,
}

impl Records {
    /// In place of lost records: any of these images may have come by a secret.
    pub(super) fn closing(images: impl IntoIterator<Item = Image>) -> Self {
        let closed = |image: Image| (image.id, Record { private: true, ..Record::default() });
        Self { images: images.into_iter().map(closed).collect(), ..Self::default() }
    }

    fn is_being_pulled(&self, image: &Image) -> bool {
        let mut names = image.tags.iter().chain(&image.digests);
        !self.pulls.is_empty() && names.any(|name| self.pulls.values().any(|pulled| *pulled == repository(name)))
    }

    fn access(&self, name: &str, image: &Image) -> Option<&Access> {
        self.images.get(&image.id)?.repositories.get(&repository(name))
    }

    /// Whether every pod may use `image` under `name`.
    pub(super) fn is_open(&self, policy: &VerificationPolicy, name: &str, image: &Image) -> bool {
        let is_private = self.images.get(&image.id).map_or_else(|| self.is_being_pulled(image), |own| own.private);
        policy.exempts(&repository(name), is_private) || self.access(name, image).is_some_and(|access| access.all_pods)
    }

    /// Whether `secret` has pulled the image: the same login in any Secret, or the same Secret with a rotated login.
    pub(super) fn knows(&self, name: &str, image: &Image, secret: &SecretId) -> bool {
        let is_same =
            |known: &SecretId| known.digest == secret.digest || (known.uid == secret.uid && !known.uid.is_empty());
        self.access(name, image).is_some_and(|access| access.secrets.iter().any(is_same))
    }

    /// Before a pull with a secret. The images that are `present` now are not that pull's. Returns its number.
    pub(super) fn begin(&mut self, name: &str, present: &[Image]) -> u64 {
        for image in present {
            if !self.is_being_pulled(image) {
                self.images.entry(image.id.clone()).or_default();
            }
        }
        let number = self.pulls.last_key_value().map_or(0, |(last, _)| last + 1);
        self.pulls.insert(number, repository(name));
        number
    }

    /// Ends a pull that failed, or whose image is recorded.
    pub(super) fn end(&mut self, number: u64) {
        self.pulls.remove(&number);
    }

    /// Ends a pull whose outcome is unknown: whatever it may have brought needs verification.
    pub(super) fn abandon(&mut self, number: u64, present: &[Image]) {
        let Some(pulled) = self.pulls.remove(&number) else { return };
        for image in present {
            if image.tags.iter().chain(&image.digests).any(|name| repository(name) == pulled) {
                self.images.entry(image.id.clone()).or_insert_with(|| Record { private: true, ..Record::default() });
            }
        }
    }

    pub(super) fn pulls(&self) -> Vec<u64> {
        self.pulls.keys().copied().collect()
    }

    /// `secret`, or without one any pod, has access to `image` under `name`.
    pub(super) fn grant(&mut self, name: &str, image: &Image, secret: Option<&SecretId>) {
        let private = secret.is_some() || self.is_being_pulled(image);
        let record = self.images.entry(image.id.clone()).or_insert_with(|| Record { private, ..Record::default() });
        let access = record.repositories.entry(repository(name)).or_default();
        match secret {
            None => *access = Access { all_pods: true, secrets: Vec::new() },
            Some(secret) if access.all_pods || access.secrets.contains(secret) => {}
            Some(secret) => {
                access.secrets.drain(..access.secrets.len().saturating_sub(SECRETS_MAX - 1));
                access.secrets.push(secret.clone());
            }
        }
    }

    /// Forgets the images that were removed, so that one imported later counts as preloaded.
    pub(super) fn prune(&mut self, present: &[Image]) {
        self.images.retain(|id, _| present.iter().any(|image| image.id == *id));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NAME: &str = "r.example/a:1";

    fn image(id: &str) -> Image {
        Image { id: id.to_owned(), tags: vec![NAME.to_owned()], ..Image::default() }
    }

    fn secret(uid: &str, digest: &str) -> SecretId {
        SecretId { uid: uid.to_owned(), digest: digest.to_owned() }
    }

    fn is_open(records: &Records, name: &str, id: &str) -> bool {
        records.is_open(&VerificationPolicy::default(), name, &image(id))
    }

    #[test]
    fn a_secrets_image_is_closed_under_every_name_from_the_start_of_its_pull() {
        let mut records = Records::default();
        let pull = records.begin(NAME, &[image("old")]);
        let open = |records: &Records| {
            [(NAME, "old"), (NAME, "new"), ("sha256:new", "new")].map(|(name, id)| is_open(records, name, id))
        };
        assert_eq!(open(&records), [true, false, false]);
        let mut crashed = records.clone();
        crashed.abandon(pull, &[image("old"), image("new")]);
        assert_eq!((open(&crashed), crashed.pulls()), ([true, false, false], Vec::new()));
        records.grant(NAME, &image("new"), Some(&secret("u", "d")));
        records.end(pull);
        assert_eq!(open(&records), [true, false, false]);
        let known = [("u", "rotated"), ("copy", "d"), ("other", "other")];
        let known = known.map(|(uid, digest)| records.knows(NAME, &image("new"), &secret(uid, digest)));
        assert_eq!(known, [true, true, false]);
        records.grant(NAME, &image("new"), None);
        assert_eq!(open(&records), [true, true, false]);
    }

    #[test]
    fn no_pull_takes_a_preloaded_image_from_other_pods() {
        let mut records = Records::default();
        let pull = records.begin("other.example/copy", &[image("old")]);
        records.grant("other.example/copy", &image("old"), Some(&secret("u", "d")));
        records.end(pull);
        let failed = records.begin(NAME, &[image("old")]);
        records.end(failed);
        assert!(is_open(&records, NAME, "old") && is_open(&records, NAME, "imported"));
    }

    #[test]
    fn the_stored_form_is_stable_and_bounded() {
        const STORED: &str = r#"{"images":{"i":{"private":true,"repositories":{"r.example/a":{"allPods":false,"secrets":[{"uid":"u","digest":"d"}]}}}},"pulls":{"0":"r.example/b"}}"#;
        let mut records: Records = serde_json::from_str(STORED).unwrap();
        assert_eq!(serde_json::to_string(&records).unwrap(), STORED);
        assert!(records.knows(NAME, &image("i"), &secret("u", "d")) && !is_open(&records, NAME, "i"));
        for number in 0..SECRETS_MAX {
            records.grant(NAME, &image("i"), Some(&secret(&number.to_string(), &number.to_string())));
        }
        assert!(!records.knows(NAME, &image("i"), &secret("u", "d")));
        records.prune(&[]);
        assert!(is_open(&records, NAME, "i"));
    }
}

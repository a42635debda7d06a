//! One ConfigMap in `kube-system` for each file: which version is in force, which each member has, and how applying went.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use k8s_openapi::api::core::v1::ObjectReference;
use quorate_reflector::client::{Client, Error, Resource, text};
use quorate_reflector::events::{self, Event, Recorder, Severity};
use ring::digest::SHA256;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

const CONFIG_MAPS: Resource = Resource::new("v1", "configmaps", "ConfigMap");
const NAMESPACE: &str = "kube-system";
const LABEL: &str = "quorate.io/manifest";
const APPLIED: &str = "Applied";
/// Earlier versions that are recognised on a new member.
const SUPERSEDED_MAX: usize = 64;
const MESSAGE_BYTES_MAX: usize = 4096;

/// The first 64 bits of the SHA-256, in hexadecimal.
pub(super) fn digest(bytes: &[u8]) -> String {
    let hash = ring::digest::digest(&SHA256, bytes);
    hex::encode(&hash.as_ref()[..8])
}

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Verdict {
    Apply,
    /// Another member may still be writing an earlier version, so this one must be applied again afterwards.
    Contested,
    Outdated {
        newer_on: String,
    },
}

/// The digests of a file's versions.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Versions {
    current: String,
    /// The member on which the current version appeared first.
    current_from: String,
    /// What each member has read last.
    members: BTreeMap<String, String>,
    superseded: Vec<String>,
    /// The members that have claimed their version and not concluded it.
    applying: BTreeSet<String>,
}

impl Versions {
    /// A file that has changed on its member is applied, even if that is a rollback. One that has not changed, or that a new
    /// member brings, does not replace a later version.
    fn note(&mut self, member: &str, digest: &str) -> Verdict {
        let before = self.members.insert(member.to_owned(), digest.to_owned());
        if self.current == digest {
            return self.begin(member);
        }
        if before.map_or_else(|| self.superseded.iter().any(|old| old == digest), |before| before == digest) {
            self.applying.remove(member);
            return Verdict::Outdated { newer_on: self.current_from.clone() };
        }
        let replaced = std::mem::replace(&mut self.current, digest.to_owned());
        self.superseded.splice(..0, Some(replaced).filter(|old| !old.is_empty()));
        self.superseded.truncate(SUPERSEDED_MAX);
        member.clone_into(&mut self.current_from);
        self.begin(member)
    }

    fn begin(&mut self, member: &str) -> Verdict {
        self.applying.insert(member.to_owned());
        let is_contested = self.applying.iter().any(|other| self.members.get(other) != Some(&self.current));
        if is_contested { Verdict::Contested } else { Verdict::Apply }
    }
}

pub(super) struct Records {
    api: Client,
    events: Recorder,
    member: String,
}

fn name(file: &Path) -> String {
    format!("manifest-{}", digest(file.as_os_str().as_encoded_bytes()))
}

impl Records {
    pub(super) fn new(api: Client, member: String) -> Self {
        let events = Recorder::core(api.clone(), "quorate-manifests").host(&member);
        Self { api, events, member }
    }

    /// Records that this member has this version of the file, before anything of it is applied. With `others_expired`, the
    /// claims of earlier versions are taken for those of members that are gone.
    pub(super) async fn claim(
        &self,
        file: &Path,
        digest: &str,
        others_expired: bool,
    ) -> Result<(Value, Verdict), Error> {
        let path = CONFIG_MAPS.path(NAMESPACE, &name(file));
        let stored = self.api.get(&path).await?;
        let mut record = stored.clone().unwrap_or_else(|| {
            let metadata = json!({"name": name(file), "namespace": NAMESPACE, "labels": {LABEL: ""}});
            json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": metadata})
        });
        let mut versions: Versions = serde_json::from_str(text(&record, "/data/versions")).unwrap_or_default();
        if versions.current != digest {
            record["data"]["status"] = json!("Pending");
        }
        if others_expired && versions.current == digest {
            versions.applying.retain(|member| versions.members.get(member).is_some_and(|own| own == digest));
        }
        let verdict = versions.note(&self.member, digest);
        if let (Verdict::Outdated { .. }, Some(stored)) = (&verdict, &stored) {
            record["data"] = stored["data"].clone();
        }
        record["data"]["file"] = json!(file.to_string_lossy());
        record["data"]["versions"] = json!(json!(versions).to_string());
        let record = match stored {
            Some(stored) if stored == record => stored,
            Some(_) => self.api.update(&path, &record).await?,
            None => self.api.create(&CONFIG_MAPS.collection(NAMESPACE), &record).await?,
        };
        Ok((record, verdict))
    }

    /// Ends the claim, stores the outcome, and reports it if it is new.
    pub(super) async fn conclude(&self, mut record: Value, file: &Path, refusal: Option<String>) -> Result<(), Error> {
        let (severity, reason, mut status) = match refusal {
            Some(why) => (Severity::Warning, "ManifestRefused", format!("Refused: {why}")),
            None => (Severity::Normal, "ManifestApplied", APPLIED.to_owned()),
        };
        status.truncate(status.floor_char_boundary(MESSAGE_BYTES_MAX));
        let is_news = text(&record, "/data/status") != status;
        let mut versions: Versions = serde_json::from_str(text(&record, "/data/versions")).unwrap_or_default();
        versions.applying.remove(&self.member);
        record["data"]["versions"] = json!(json!(versions).to_string());
        record["data"]["status"] = json!(status);
        self.api.update(&CONFIG_MAPS.path(NAMESPACE, &name(file)), &record).await?;
        if is_news {
            self.report(&record, severity, reason, format!("{}: {status}", file.display())).await;
        }
        Ok(())
    }

    pub(super) async fn report_removed(&self, file: &Path) {
        if let Ok(Some(record)) = self.api.get(&CONFIG_MAPS.path(NAMESPACE, &name(file))).await {
            let message = format!("{} is gone; its objects stay until you delete them", file.display());
            self.report(&record, Severity::Normal, "ManifestRemoved", message).await;
        }
    }

    pub(super) async fn report_directory(&self, problem: &str) {
        let namespace = json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": NAMESPACE}});
        let about = ObjectReference { namespace: Some(NAMESPACE.to_owned()), ..events::reference(&namespace) };
        self.publish(about, Severity::Warning, "ManifestUnreadable", problem.to_owned()).await;
    }

    pub(super) async fn report(&self, record: &Value, severity: Severity, reason: &'static str, message: String) {
        self.publish(events::reference(record), severity, reason, message).await;
    }

    async fn publish(&self, about: ObjectReference, severity: Severity, reason: &'static str, message: String) {
        if severity == Severity::Warning {
            tracing::warn!(reason, "{message}");
        } else {
            tracing::info!(reason, "{message}");
        }
        let message = format!("member {}: {message}", self.member);
        self.events.publish(Event::new(about, severity, reason, message)).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_change_of_a_file_replaces_the_current_version() {
        let mut versions = Versions::default();
        for (member, digest, is_applied, why) in [
            ("a", "1", true, "the first"),
            ("b", "1", true, "the same on another member"),
            ("a", "2", true, "a change"),
            ("b", "1", false, "a restart with the old file"),
            ("c", "1", false, "a new member with the old file"),
            ("a", "2", true, "a restart with the current file"),
            ("b", "2", true, "the member catches up"),
            ("b", "1", true, "a rollback"),
            ("a", "2", false, "a restart after the rollback"),
        ] {
            assert_eq!(versions.note(member, digest) == Verdict::Apply, is_applied, "{why}");
            versions.applying.clear();
        }
    }

    #[test]
    fn a_version_is_contested_until_the_member_with_an_earlier_one_has_stopped_writing() {
        let mut versions = Versions::default();
        assert_eq!([versions.note("a", "1"), versions.note("b", "1")], [Verdict::Apply, Verdict::Apply]);
        assert_eq!([versions.note("b", "2"), versions.note("b", "2")], [Verdict::Contested, Verdict::Contested]);
        assert_eq!(versions.note("a", "1"), Verdict::Outdated { newer_on: "b".to_owned() });
        assert_eq!(versions.note("b", "2"), Verdict::Apply);
    }

    #[test]
    fn a_stored_record_keeps_its_name_and_meaning() {
        assert_eq!(name("abc".as_ref()), "manifest-ba7816bf8f01cfea");
        let stored = r#"{"current":"2","currentFrom":"a","members":{"a":"2","b":"0"},"superseded":["1"]}"#;
        let mut versions: Versions = serde_json::from_str(stored).unwrap();
        let outdated = || Verdict::Outdated { newer_on: "a".to_owned() };
        assert_eq!([versions.note("b", "0"), versions.note("c", "1")], [outdated(), outdated()]);
    }
}

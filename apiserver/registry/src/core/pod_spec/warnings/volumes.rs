//! Kinds of volumes that are gone, and files of volumes that are in each other's way.

use std::rc::Rc;

use quorate_api::quote::quote;

use super::super::super::super::rules::At;
use super::super::super::persistent_volume_claim::spec_warnings;
use super::{MAX_COMPARED, has_room};

const OLD_KINDS: [(&str, &str); 9] = [
    ("photonPersistentDisk", "deprecated in v1.11, non-functional in v1.16+"),
    ("gitRepo", "deprecated in v1.11, and disabled by default in v1.33+"),
    ("scaleIO", "deprecated in v1.16, non-functional in v1.22+"),
    ("flocker", "deprecated in v1.22, non-functional in v1.25+"),
    ("storageos", "deprecated in v1.22, non-functional in v1.25+"),
    ("quobyte", "deprecated in v1.22, non-functional in v1.25+"),
    ("glusterfs", "deprecated in v1.25, non-functional in v1.26+"),
    ("cephfs", "deprecated in v1.28, non-functional in v1.31+"),
    ("rbd", "deprecated in v1.28, non-functional in v1.31+"),
];

/// A file's path and where it comes from, which may be nowhere in particular.
#[derive(Clone, PartialEq, Eq)]
struct File {
    path: String,
    source: Rc<str>,
}

impl File {
    fn shown(&self) -> String {
        let path = quote(&self.path);
        if self.source.is_empty() { path } else { format!("{path} ({})", self.source) }
    }

    /// Whether one is the other, or would be a folder on the other's way.
    fn meets(&self, other: &Self) -> bool {
        let within = |one: &Self, other: &Self| {
            one.path.strip_prefix(other.path.as_str()).is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
        };
        !other.path.is_empty() && (within(self, other) || within(other, self))
    }
}

pub(super) fn warn(spec: &At<'_>, warnings: &mut Vec<String>) {
    for volume in spec.field("volumes").items() {
        warnings.extend(deprecated_source(&volume, &[]));
        warnings.extend(spec_warnings(&volume.field("ephemeral").field("volumeClaimTemplate").field("spec")));
    }
    for volume in spec.field("volumes").items() {
        overlaps(&volume, warnings);
    }
}

/// The warning for a volume whose source no longer works, unless that is one of `except`.
pub(crate) fn deprecated_source(volume: &At<'_>, except: &[&str]) -> Option<String> {
    let has = |kind: &str| volume.value().is_some_and(|volume| volume[kind].is_object());
    let (kind, message) = OLD_KINDS.into_iter().find(|(kind, _)| has(kind) && !except.contains(kind))?;
    // Upstream's path is by the name in Go here.
    Some(format!("{}: {message}", volume.path().child(if kind == "storageos" { "storageOS" } else { kind })))
}

fn overlaps(volume: &At<'_>, warnings: &mut Vec<String>) {
    let name = quote(volume.field("name").text());
    for (field, kind, by) in [("configMap", "ConfigMap", "name"), ("secret", "Secret", "secretName")] {
        let source = volume.field(field);
        if source.is_set() {
            meet(&name, &format!("{kind} {}", quote(source.field(by).text())), items(&source, ""), warnings);
        }
    }
    meet(&name, "DownwardAPI", items(&volume.field("downwardAPI"), ""), warnings);
    let mut files = Vec::new();
    for source in volume.field("projected").field("sources").items() {
        match projection(&source) {
            Some(found) => files.extend(found),
            None => warnings.push(format!("volume {name} (Projected) has no sources provided")),
        }
    }
    meet(&name, "Projected", files, warnings);
}

fn items(source: &At<'_>, from: &str) -> Vec<File> {
    let from = Rc::<str>::from(from);
    source.field("items").items().map(|item| file(&item.field("path"), Rc::clone(&from))).collect()
}

fn file(path: &At<'_>, from: impl Into<Rc<str>>) -> File {
    File { path: path.text().trim_end_matches('/').to_owned(), source: from.into() }
}

/// The files of one source of a projected volume; `None` if it is no source at all.
fn projection(source: &At<'_>) -> Option<Vec<File>> {
    let (kind, at) = source.entries().find(|(_, at)| at.value().is_some_and(|value| !value.is_null()))?;
    let named = |kind: &str, field: &str| format!("{kind} {}", quote(at.field(field).text()));
    Some(match kind {
        "configMap" => items(&at, &named("ConfigMap", "name")),
        "secret" => items(&at, &named("Secret", "name")),
        "downwardAPI" => items(&at, "DownwardAPI"),
        "serviceAccountToken" => vec![file(&at.field("path"), "ServiceAccountToken")],
        "clusterTrustBundle" => {
            let by = if at.field("name").is_set() { "name" } else { "signerName" };
            vec![file(&at.field("path"), named("ClusterTrustBundle", by))]
        }
        "podCertificate" => {
            [("certificateChainPath", "chain"), ("keyPath", "key"), ("credentialBundlePath", "credential bundle")]
                .map(|(field, what)| file(&at.field(field), format!("PodCertificate {what}")))
                .into_iter()
                .filter(|file| !file.path.is_empty())
                .collect()
        }
        _ => Vec::new(),
    })
}

fn meet(volume: &str, what: &str, files: Vec<File>, warnings: &mut Vec<String>) {
    let mut before: Vec<File> = Vec::new();
    for file in files {
        if !file.path.is_empty() {
            for other in before.iter().take(MAX_COMPARED).filter(|other| file.meets(other)) {
                if !has_room(warnings) {
                    return;
                }
                let (file, other) = (file.shown(), other.shown());
                warnings.push(format!("volume {volume} ({what}): overlapping paths: {file} with {other}"));
            }
        }
        before.push(file);
    }
}

//! What backups need to know of a PersistentVolume, its claim and its class.

use std::time::Duration;

use jiff::Timestamp;
use quorate_api::quorate::volumes::volume::{BACKUP_REQUEST, Fill, PROVISIONER, generation, newer_generation, owner};
use quorate_reflector::client::text;
use quorate_restic::record::{Condition, ENABLED, INTERVAL, Record};
use serde_json::Value;

const MIN_INTERVAL: Duration = Duration::from_secs(10);
const MAX_INTERVAL: Duration = Duration::from_hours(31 * 24);
const EXPECTED_INTERVAL: &str = "expected 10s to 744h, such as 1h";
/// For a class whose interval is invalid: it asks for backups, so it gets some.
const FALLBACK_INTERVAL: Duration = Duration::from_hours(24);

#[derive(Clone, Debug, Default)]
pub(crate) struct Volume {
    pub(crate) name: String,
    pub(crate) version: String,
    pub(crate) created: Timestamp,
    /// None unless the built-in provisioner made it.
    pub(crate) node: Option<String>,
    pub(crate) generation: u64,
    /// Its node has yet to restore or clone its data.
    pub(crate) is_filling: bool,
    pub(crate) newer_generation: Option<u64>,
    pub(crate) class: String,
    pub(crate) claim_namespace: String,
    pub(crate) claim_name: String,
    pub(crate) claim_uid: String,
    pub(crate) request: String,
    pub(crate) record: Record,
}

#[derive(Clone, Debug, Default)]
pub(crate) struct Claim {
    pub(crate) uid: String,
    pub(crate) enabled: Option<String>,
    pub(crate) condition: Option<Condition>,
}

/// What the class and the claim ask for.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Policy {
    /// None: only on request.
    pub(crate) interval: Option<Duration>,
    pub(crate) problem: Option<String>,
}

pub(crate) fn annotation<'a>(object: &'a Value, key: &str) -> Option<&'a str> {
    object["metadata"]["annotations"][key].as_str()
}

fn parse_interval(text: &str) -> Option<Duration> {
    quorate_api::duration::non_negative(text).ok().filter(|interval| (MIN_INTERVAL..=MAX_INTERVAL).contains(interval))
}

/// Validates a class's interval, or a claim's opt-out.
pub fn validate_annotation(key: &str, value: &str) -> Result<(), String> {
    match key {
        INTERVAL if parse_interval(value).is_none() => Err(EXPECTED_INTERVAL.to_owned()),
        ENABLED if !matches!(value, "true" | "false") => Err("expected \"true\" or \"false\"".to_owned()),
        _ => Ok(()),
    }
}

impl Volume {
    pub(crate) fn read(object: &Value) -> Self {
        let field = |pointer| text(object, pointer).to_owned();
        let annotations = quorate_api::quorate::volumes::annotations(object);

        Self {
            name: field("/metadata/name"),
            version: field("/metadata/resourceVersion"),
            created: field("/metadata/creationTimestamp").parse().unwrap_or_default(),
            node: owner(&annotations).cloned(),
            generation: generation(&annotations),
            is_filling: Fill::of(&annotations).is_some_and(|fill| fill != Fill::Done),
            newer_generation: newer_generation(&annotations),
            class: field("/spec/storageClassName"),
            claim_namespace: field("/spec/claimRef/namespace"),
            claim_name: field("/spec/claimRef/name"),
            claim_uid: field("/spec/claimRef/uid"),
            request: annotation(object, BACKUP_REQUEST).unwrap_or_default().to_owned(),
            record: Record::of(object),
        }
    }

    /// Newer data is known, so a backup of the owner's would pass for the newest.
    pub(crate) fn is_superseded(&self) -> bool {
        self.newer_generation.is_some()
    }

    pub(crate) fn has_open_request(&self) -> bool {
        !self.request.is_empty() && self.record.last.as_ref().is_none_or(|last| last.request != self.request)
    }

    /// An upload from before the volume changed nodes does not count, nor does one of outdated data.
    pub(crate) fn is_uploading(&self) -> bool {
        !self.is_superseded() && self.record.upload.as_ref().is_some_and(|upload| upload.generation == self.generation)
    }
}

impl Claim {
    pub(crate) fn read(object: &Value) -> Self {
        Self {
            uid: text(object, "/metadata/uid").to_owned(),
            enabled: annotation(object, ENABLED).map(str::to_owned),
            condition: Condition::of(object),
        }
    }
}

impl Policy {
    /// `interval` is the annotation of the volume's class.
    pub(crate) fn of(volume: &Volume, claim: Option<&Claim>, interval: Option<&str>) -> Self {
        let Some(claim) = claim.filter(|claim| claim.uid == volume.claim_uid) else { return Self::default() };
        let enabled = claim.enabled.as_deref();
        let off = |problem| Self { interval: None, problem: Some(problem) };
        let class = &volume.class;

        let interval = match (enabled, interval) {
            (Some("false"), _) | (None, None) => return Self::default(),
            _ if volume.node.is_none() => {
                return off(format!("only volumes of the provisioner {PROVISIONER} are backed up"));
            }
            (Some(_), None) => return off(format!("class {class} has no backups; annotate it with {INTERVAL}=1h")),
            (_, Some(interval)) => interval,
        };

        let Some(parsed) = parse_interval(interval) else {
            let problem = format!(
                "class {class} has an invalid {INTERVAL} {interval:?}, so backups are daily; {EXPECTED_INTERVAL}"
            );
            return Self { interval: Some(FALLBACK_INTERVAL), problem: Some(problem) };
        };

        // A mistyped opt-out errs on the side of the data.
        let problem = enabled.is_some_and(|enabled| enabled != "true");
        Self { interval: Some(parsed), problem: problem.then(|| format!("{ENABLED} must be \"true\" or \"false\"")) }
    }
}

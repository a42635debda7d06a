//! Which standard holds in a namespace, by its labels and the server's defaults.

use std::collections::BTreeMap;
use std::fmt;

use quorate_api::field::{FieldError, FieldPath};
use serde::Deserialize;

/// Of labels and of audit annotations.
pub(super) const PREFIX: &str = "pod-security.kubernetes.io/";
pub(super) const MODES: [(&str, &str); 3] =
    [("enforce", "enforce-version"), ("audit", "audit-version"), ("warn", "warn-version")];

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Level {
    #[default]
    Privileged,
    Baseline,
    Restricted,
}

impl Level {
    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Privileged => "privileged",
            Self::Baseline => "baseline",
            Self::Restricted => "restricted",
        }
    }
}

/// A level as one release of Kubernetes defined it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Standard {
    pub(super) level: Level,
    /// None for the latest.
    pub(super) minor: Option<i64>,
}

impl Standard {
    pub(super) fn since(self, minor: i64) -> bool {
        self.minor.is_none_or(|own| own >= minor)
    }

    pub(super) fn restricts(self) -> bool {
        self.level != Level::Privileged
    }
}

impl fmt::Display for Standard {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.minor {
            Some(minor) => write!(f, "{}:v1.{minor}", self.level.name()),
            None => write!(f, "{}:latest", self.level.name()),
        }
    }
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(try_from = "BTreeMap<String, String>")]
pub(super) struct Policy {
    pub(super) enforce: Standard,
    pub(super) audit: Standard,
    pub(super) warn: Standard,
    /// Labels that cannot be read.
    pub(super) faults: Vec<FieldError>,
}

/// Labels without their prefix.
type Words<'a> = BTreeMap<&'a str, &'a str>;

impl Policy {
    /// In the order of [`MODES`].
    pub(super) fn standards(&self) -> [Standard; 3] {
        [self.enforce, self.audit, self.warn]
    }

    /// These defaults, under a namespace's labels.
    pub(super) fn under(&self, labels: &mut dyn Iterator<Item = (&str, &str)>) -> Self {
        let words: Words<'_> = labels.filter_map(|(key, value)| Some((key.strip_prefix(PREFIX)?, value))).collect();
        let mut policy = self.with(&words);
        // Whose pods will be refused is to hear of it when the workload is written.
        let enforces = words.get("enforce") == Some(&policy.enforce.level.name());
        if enforces && policy.enforce.level > policy.warn.level && !words.contains_key("warn") {
            let minor = if words.contains_key("warn-version") { policy.warn.minor } else { policy.enforce.minor };
            policy.warn = Standard { minor, ..policy.enforce };
        }
        policy
    }

    fn with(&self, words: &Words<'_>) -> Self {
        let (mut standards, mut faults) = (self.standards(), Vec::new());
        let mut fault = |key: &str, value: &str, why: &str| {
            let path = FieldPath::new("metadata").child("labels").key(&format!("{PREFIX}{key}"));
            faults.push(FieldError::invalid(&path, value, why));
        };
        for (standard, (mode, version)) in standards.iter_mut().zip(MODES) {
            if let Some(text) = words.get(mode) {
                let mut levels = [Level::Privileged, Level::Baseline, Level::Restricted].into_iter();
                standard.level = levels.find(|level| level.name() == *text).unwrap_or_else(|| {
                    fault(mode, text, "must be one of privileged, baseline, restricted");
                    if mode == "enforce" { Level::Restricted } else { Level::Privileged }
                });
            }
            if let Some(text) = words.get(version) {
                let minor = text.strip_prefix("v1.").and_then(|minor| minor.parse::<i64>().ok());
                standard.minor = minor.filter(|minor| *minor >= 0 && format!("v1.{minor}") == *text);
                if standard.minor.is_none() && *text != "latest" {
                    fault(version, text, r#"must be "latest" or "v1.x""#);
                }
            }
        }
        let [enforce, audit, warn] = standards;
        Self { enforce, audit, warn, faults }
    }
}

impl TryFrom<BTreeMap<String, String>> for Policy {
    type Error = String;

    fn try_from(defaults: BTreeMap<String, String>) -> Result<Self, String> {
        if let Some(key) =
            defaults.keys().find(|key| !MODES.iter().any(|(mode, version)| key == mode || key == version))
        {
            return Err(format!("defaults: unknown field `{key}`"));
        }
        let given = defaults.iter().filter(|(_, value)| !value.is_empty());
        let policy = Self::default().with(&given.map(|(key, value)| (key.as_str(), value.as_str())).collect());
        match policy.faults.first() {
            Some(fault) => Err(format!("defaults: {}", fault.body())),
            None => Ok(policy),
        }
    }
}

/// A `PodSecurityConfiguration`.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct Settings {
    pub(super) defaults: Policy,
    pub(super) exemptions: Exemptions,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default, deny_unknown_fields)]
pub(super) struct Exemptions {
    pub(super) usernames: Vec<String>,
    pub(super) namespaces: Vec<String>,
    pub(super) runtime_classes: Vec<String>,
}

pub(super) fn lists(exempt: &[String], name: &str) -> bool {
    !name.is_empty() && exempt.iter().any(|own| own == name)
}

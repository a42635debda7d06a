//! From what the members report to warnings, each with its remedy. Pure.

use std::collections::BTreeMap;

use jiff::{SignedDuration, Timestamp};
use serde_json::{Value, json};

use crate::backup_age::Survey;
use crate::settings::names::Sans;
use crate::settings::{Fingerprint, compare};

pub(crate) const REASONS: [&str; 8] =
    [EXPIRING, DISK, SKEW, VERSIONS, UNFINISHED, SETTINGS, CLUSTER_LOST, VOLUME_BACKUP];
const EXPIRING: &str = "CredentialExpiring";
const DISK: &str = "LowDiskSpace";
const SKEW: &str = "ClockSkew";
const VERSIONS: &str = "VersionsDiffer";
const UNFINISHED: &str = "UpgradeUnfinished";
const SETTINGS: &str = "SettingsDiffer";
const CLUSTER_LOST: &str = "MemberClusterNotReady";
const VOLUME_BACKUP: &str = "VolumeBackupFailing";

const EXPIRY_NOTICE: SignedDuration = SignedDuration::from_hours(30 * 24);
const MAX_SKEW_MS: i64 = 2000;
/// Free space is low below a twentieth of the disk, but within these bounds.
const LOW_DISK_BYTES: (u64, u64) = (256 << 20, 10 << 30);
/// Lost member clusters that are named; the others are counted.
const MAX_NAMED: usize = 5;

/// What a member says of itself.
#[derive(Clone, Debug, Default)]
pub(super) struct Report {
    pub(super) version: String,
    /// The free and the total bytes of its data directory's file system.
    pub(super) disk: Option<[u64; 2]>,
    pub(super) settings: Fingerprint,
    pub(super) tls_sans: Sans,
    /// It is new, and does not have the cluster's settings.
    pub(super) is_withheld: bool,
    /// How far its clock is at least ahead of this member's.
    pub(super) skew_ms: i64,
    /// The users whose client certificates are in their last month, with the Unix second of their expiry.
    pub(super) expiring: BTreeMap<String, i64>,
}

#[derive(Clone, Debug)]
pub(super) struct Expiry {
    pub(super) what: String,
    pub(super) at: Timestamp,
    pub(super) remedy: &'static str,
    /// Its renewal is automatic, and works.
    pub(super) is_renewed: bool,
}

#[derive(Debug, Default)]
pub(super) struct Facts {
    /// This member's name.
    pub(super) own: String,
    pub(super) reports: BTreeMap<String, Report>,
    pub(super) expiries: Vec<Expiry>,
    /// Each with the cause.
    pub(super) lost_clusters: Vec<(String, String)>,
    /// The nodes that run another release than this member, by their version.
    pub(super) other_nodes: BTreeMap<String, Vec<String>>,
    pub(super) is_level_held: bool,
    pub(super) claims: Survey,
    /// By flag.
    pub(super) lasting_differences: Vec<String>,
}

#[derive(Debug)]
pub(crate) struct Finding {
    pub(crate) reason: &'static str,
    subject: String,
    pub(super) message: String,
}

#[derive(Debug, Default)]
pub struct Summary {
    facts: Facts,
    pub(crate) findings: Vec<Finding>,
}

impl Report {
    /// From another member's status, which was asked for and answered at these Unix milliseconds. None if it has no report yet.
    pub(super) fn read(status: &Value, sent: i64, answered: i64) -> Option<Self> {
        let own = &status["own"];
        let time = own["timeMs"].as_i64()?;
        Some(Self {
            version: own["version"].as_str()?.to_owned(),
            disk: serde_json::from_value(own["disk"].clone()).ok(),
            settings: Fingerprint {
                values: serde_json::from_value(own["settings"].clone()).unwrap_or_default(),
                digests: serde_json::from_value(own["digests"].clone()).unwrap_or_default(),
            },
            tls_sans: serde_json::from_value(own["tlsSans"].clone()).unwrap_or_default(),
            is_withheld: own["withheld"] == true,
            expiring: serde_json::from_value(own["expiring"].clone()).unwrap_or_default(),
            skew_ms: time.saturating_sub(time.max(sent).min(answered)),
        })
    }
}

impl Finding {
    /// Stays the same while the figures in its message change.
    pub(super) fn identity(&self) -> (&'static str, String) {
        (self.reason, self.subject.clone())
    }
}

impl Facts {
    pub(super) fn summary(mut self, now: Timestamp) -> Summary {
        let users: BTreeMap<&String, &i64> = self.reports.values().flat_map(|report| &report.expiring).collect();
        self.expiries.extend(users.into_iter().filter_map(|(user, at)| {
            let (what, at) = (format!("a client certificate of user {user:?}"), Timestamp::from_second(*at).ok()?);
            Some(Expiry { what, at, remedy: "write a new kubeconfig with `quorate kubeconfig`", is_renewed: false })
        }));
        let mut findings = self.of_upgrades();
        let mut find =
            |reason, subject: &str, message| findings.push(Finding { reason, subject: subject.to_owned(), message });
        for Expiry { what, at, remedy, .. } in
            self.expiries.iter().filter(|own| !own.is_renewed && own.at.duration_since(now) < EXPIRY_NOTICE)
        {
            find(
                EXPIRING,
                what,
                format!("{what} {} at {at}; {remedy}", if *at < now { "has expired" } else { "expires" }),
            );
        }
        for (name, Report { disk, skew_ms, .. }) in &self.reports {
            if let Some([free, _]) =
                disk.filter(|[free, total]| *free < (total / 20).clamp(LOW_DISK_BYTES.0, LOW_DISK_BYTES.1))
            {
                find(
                    DISK,
                    name,
                    format!(
                        "member {name} has {} MB of disk space left; free some, or enlarge the disk",
                        free / 1_000_000
                    ),
                );
            }
            if skew_ms.saturating_abs() > MAX_SKEW_MS {
                let (seconds, side) =
                    (skew_ms.saturating_abs() / 1000, if *skew_ms > 0 { "ahead of" } else { "behind" });
                find(
                    SKEW,
                    name,
                    format!("the clock of member {name} is {seconds} s {side} that of {}; run NTP on both", self.own),
                );
            }
        }
        for (flag, message) in self.differences() {
            find(SETTINGS, &flag, message);
        }
        for (name, why) in self.lost_clusters.iter().take(MAX_NAMED) {
            find(CLUSTER_LOST, name, format!("member cluster {name} is not ready: {why}"));
        }
        if let Some(more) = self.lost_clusters.len().checked_sub(MAX_NAMED).filter(|more| *more > 0) {
            find(CLUSTER_LOST, "", format!("{more} more member clusters are not ready; see `kubectl get clusters`"));
        }
        if let Some(warning) = self.claims.warning() {
            find(VOLUME_BACKUP, "", warning);
        }
        Summary { facts: self, findings }
    }

    /// Each flag in which the members differ, with its message.
    pub(super) fn differences(&self) -> Vec<(String, String)> {
        compare::differences(&self.reports.iter().map(|(name, report)| (name.as_str(), &report.settings)).collect())
    }

    fn of_upgrades(&self) -> Vec<Finding> {
        let finding = |reason, subject: &str, message| Finding { reason, subject: subject.to_owned(), message };
        let members = self.differing(|report| Some(&report.version)).map(|each| {
            finding(VERSIONS, "", format!("the members' versions differ: {each}; finish the upgrade, or go back"))
        });
        let nodes = self.other_nodes.iter().take(MAX_NAMED).map(|(version, names)| {
            let (count, some) = (names.len(), names[..names.len().min(MAX_NAMED)].join(", "));
            finding(
                VERSIONS,
                version,
                format!("{count} nodes run {version}, unlike member {} ({some}); upgrade them", self.own),
            )
        });
        let held =
            "the feature level is held for an upgrade; when you will not go back, run `quorate upgrade --finish`";
        members
            .into_iter()
            .chain(nodes)
            .chain(self.is_level_held.then(|| finding(UNFINISHED, "", held.to_owned())))
            .collect()
    }

    /// Which member has which value, unless all that have one agree.
    fn differing<'a>(&'a self, value: impl Fn(&'a Report) -> Option<&'a String>) -> Option<String> {
        let mut members: BTreeMap<&String, Vec<&str>> = BTreeMap::new();
        for (name, value) in self.reports.iter().filter_map(|(name, report)| Some((name, value(report)?))) {
            members.entry(value).or_default().push(name);
        }
        let each: Vec<String> =
            members.iter().map(|(value, names)| format!("{value:?} on {}", names.join(", "))).collect();
        (each.len() > 1).then(|| each.join("; "))
    }
}

impl Summary {
    /// Adds to the answer of the status route.
    pub(super) fn describe(&self, status: &mut Value, now: Timestamp) {
        let Facts { own, reports, expiries, .. } = &self.facts;
        status["own"] = json!(reports.get(own).map(|own| {
            json!({
                "version": own.version, "timeMs": now.as_millisecond(), "disk": own.disk,
                "settings": own.settings.values, "expiring": own.expiring,
            })
        }));
        status["lastingDifferences"] = json!(self.facts.lasting_differences);
        let nearest = expiries.iter().min_by_key(|own| own.at);
        status["nearestExpiry"] = json!(nearest.map(|own| json!({"what": own.what, "at": own.at.to_string()})));
        if let Some(overview) = self.facts.claims.overview(now) {
            status["volumeBackups"] = json!(overview);
        }
        for member in status["members"].as_array_mut().into_iter().flatten() {
            if let Some(Report { version, disk, skew_ms, .. }) =
                member["name"].as_str().and_then(|name| reports.get(name))
            {
                member["machine"] =
                    json!({"version": version, "freeBytes": disk.map(|[free, _]| free), "clockSkewMs": skew_ms});
            }
        }
        if let Some(warnings) = status["warnings"].as_array_mut() {
            warnings.extend(self.findings.iter().map(|finding| json!(finding.message)));
        }
    }

    /// Adds what only the other members get.
    pub(super) fn describe_to_member(&self, status: &mut Value) {
        let Some(own) = self.facts.reports.get(&self.facts.own) else { return };

        status["own"]["digests"] = json!(own.settings.digests);
        status["own"]["tlsSans"] = json!(own.tls_sans);
        status["own"]["withheld"] = own.is_withheld.into();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: Timestamp = Timestamp::constant(1_800_000_000, 0);

    fn after(change: impl FnOnce(&mut Facts)) -> Vec<String> {
        let settings = Fingerprint { values: [("hub".into(), "false".into())].into(), ..Fingerprint::default() };
        let report = Report { version: "1".to_owned(), disk: Some([11 << 30, 1 << 40]), settings, ..Report::default() };
        let reports = ["a", "b"].map(|name| (name.to_owned(), report.clone())).into();
        let mut facts = Facts { own: "a".to_owned(), reports, ..Facts::default() };
        change(&mut facts);
        facts.summary(NOW).findings.into_iter().map(|finding| finding.message).collect()
    }

    fn of_b(change: impl FnOnce(&mut Report)) -> String {
        after(|facts| change(facts.reports.get_mut("b").unwrap())).concat()
    }

    #[test]
    fn a_member_is_named_with_its_trouble() {
        assert_eq!(of_b(|_| {}), "");
        assert!(of_b(|b| b.disk = Some([9 << 30, 1 << 40])).starts_with("member b has 9663 MB"));
        assert!(of_b(|b| b.skew_ms = -61_000).starts_with("the clock of member b is 61 s behind that of a"));
        assert!(
            of_b(|b| b.settings.values.extend([("hub".into(), "true".into())]))
                .contains(r#""false" on a; "true" on b"#)
        );
        let differing = of_b(|b| b.version = "2".to_owned());
        assert_eq!(differing, r#"the members' versions differ: "1" on a; "2" on b; finish the upgrade, or go back"#);
    }

    #[test]
    fn kubeconfigs_nodes_and_a_held_level_are_reported() {
        let expiring = of_b(|b| b.expiring = [("ann".to_owned(), NOW.as_second() + 60)].into());
        assert!(expiring.starts_with(r#"a client certificate of user "ann" expires at"#), "{expiring}");
        let all =
            after(|facts| (facts.other_nodes, facts.is_level_held) = ([("v0".into(), vec!["n1".into()])].into(), true));
        assert_eq!(all[0], "1 nodes run v0, unlike member a (n1); upgrade them");
        assert!(all[1].ends_with("`quorate upgrade --finish`"));
    }

    #[test]
    fn a_slow_answer_is_no_skew() {
        let skew =
            |time: i64| Report::read(&json!({"own": {"version": "1", "timeMs": time}}), 1000, 3000).unwrap().skew_ms;
        assert_eq!([skew(1000), skew(2999), skew(9000), skew(0)], [0, 0, 6000, -1000]);
    }

    #[test]
    fn what_is_not_renewed_warns_a_month_ahead() {
        let warnings = |days: i64, is_renewed| {
            let at = NOW + SignedDuration::from_hours(24 * days);
            after(|facts| facts.expiries.push(Expiry { what: "it".to_owned(), at, remedy: "renew it", is_renewed }))
                .len()
        };
        assert_eq!([warnings(31, false), warnings(29, false), warnings(-1, false), warnings(1, true)], [0, 1, 1, 0]);
    }

    #[test]
    fn many_lost_clusters_are_counted() {
        let all =
            after(|facts| facts.lost_clusters = (0..9).map(|at| (at.to_string(), "no answer".to_owned())).collect());
        assert_eq!((all.len(), all[0].as_str()), (6, "member cluster 0 is not ready: no answer"));
    }
}

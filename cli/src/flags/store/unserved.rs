//! Flags that etcd has and this store does not serve. They are taken, so that what starts an etcd starts this store; at the start
//! each is told whose wish is not met. Those stop it without which it would be less safe than its operator believes.

use anyhow::bail;
use clap::{Arg, ArgAction, ArgMatches, Command};

use crate::flags::yaml_file::boolean;

/// What becomes of a wish.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Fate {
    /// It is about something that is not here, or that needs no flag.
    Moot,
    /// The store does something else.
    Unmet,
    /// The store does not start.
    Refused,
}

use Fate::{Moot, Refused, Unmet};

/// A flag, and the values which ask for nothing but what is so anyway.
type Row = (&'static str, &'static [&'static str]);
/// Flags with one fate, and why.
type Group = (Fate, &'static str, &'static [Row]);

/// A switch is one that may stand without a value.
const SWITCH: &[&str] = &["false"];
const SWITCH_ON: &[&str] = &["true"];
const SWITCH_OF_NO_MATTER: &[&str] = &["false", "true"];
const NEVER: &[&str] = &[];

const GROUPS: &[Group] = &[
    (
        Refused,
        "certificates that it excludes would be let in",
        &[
            ("client-crl-file", NEVER),
            ("peer-crl-file", NEVER),
            ("client-cert-allowed-hostname", NEVER),
            ("peer-cert-allowed-cn", NEVER),
            ("peer-cert-allowed-hostname", NEVER),
        ],
    ),
    (
        Refused,
        "requests that name other hosts would be served; listen with https:// instead",
        &[("host-whitelist", &["*"])],
    ),
    (Refused, "TLS 1.2 cannot be disabled", &[("tls-min-version", &["TLS1.2"])]),
    (
        Refused,
        "members are not looked up; name them with --initial-cluster",
        &[("discovery", NEVER), ("discovery-srv", NEVER), ("discovery-endpoints", NEVER), ("discovery-token", NEVER)],
    ),
    (Refused, "a member is not a proxy; use `quorate balancer`", &[("proxy", &["off"])]),
    (
        Unmet,
        "certificates are not made here; give their files",
        &[("auto-tls", SWITCH), ("peer-auto-tls", SWITCH), ("self-signed-cert-validity", &["1"])],
    ),
    (
        Unmet,
        "members present the certificate of --peer-cert-file",
        &[("peer-client-cert-file", NEVER), ("peer-client-key-file", NEVER)],
    ),
    (
        Unmet,
        "suites with forward secrecy and authenticated encryption are used, with TLS 1.2 and 1.3",
        &[("cipher-suites", NEVER), ("tls-max-version", &["TLS1.3"])],
    ),
    (Unmet, "log and state are both stored under --data-dir", &[("wal-dir", NEVER)]),
    (Unmet, "there is no quota: the store may grow until the disk is full", &[("quota-backend-bytes", &["0"])]),
    (Unmet, "every write is on the disk before it is acknowledged", &[("unsafe-no-fsync", SWITCH)]),
    (Unmet, "pre-vote is always enabled", &[("pre-vote", SWITCH_ON)]),
    (Unmet, "there is no API of version 2", &[("enable-v2", SWITCH), ("experimental-enable-v2v3", NEVER)]),
    (Unmet, "the JSON gateway is always served", &[("enable-grpc-gateway", SWITCH_ON)]),
    (Unmet, "no CORS headers are sent", &[("cors", NEVER)]),
    (Unmet, "tokens are the store's own, signed with a key that all members share", &[("auth-token", &["simple"])]),
    (
        Unmet,
        "logs go to standard error",
        &[
            ("log-outputs", &["default", "stderr"]),
            ("enable-log-rotation", SWITCH),
            ("log-package-levels", NEVER),
            ("debug", SWITCH),
        ],
    ),
    (
        Unmet,
        "there are neither profiles nor traces; metrics report latencies",
        &[
            ("enable-pprof", SWITCH),
            ("enable-distributed-tracing", SWITCH),
            ("experimental-enable-distributed-tracing", SWITCH),
        ],
    ),
    (
        Unmet,
        "clients may ping as they like, are pinged every 30 s, and may open 100,000 streams each",
        &[
            ("grpc-keepalive-min-time", NEVER),
            ("grpc-keepalive-interval", NEVER),
            ("grpc-keepalive-timeout", NEVER),
            ("max-concurrent-streams", NEVER),
            ("socket-reuse-port", SWITCH),
            ("socket-reuse-address", SWITCH),
        ],
    ),
    (
        Moot,
        "the log is cut by its size, and state is kept without snapshots in between",
        &[
            ("snapshot-count", NEVER),
            ("max-snapshots", NEVER),
            ("max-wals", NEVER),
            ("snapshot-catchup-entries", NEVER),
            ("experimental-snapshot-catchup-entries", NEVER),
        ],
    ),
    (
        Moot,
        "it is about etcd's database, which is not this store's",
        &[
            ("backend-bbolt-freelist-type", NEVER),
            ("backend-batch-interval", NEVER),
            ("backend-batch-limit", NEVER),
            ("bootstrap-defrag-threshold-megabytes", NEVER),
            ("experimental-bootstrap-defrag-threshold-megabytes", NEVER),
            ("compaction-batch-limit", NEVER),
            ("experimental-compaction-batch-limit", NEVER),
            ("compaction-sleep-interval", NEVER),
            ("experimental-compaction-sleep-interval", NEVER),
            ("memory-mlock", SWITCH),
            ("experimental-memory-mlock", SWITCH),
            ("experimental-txn-mode-write-with-shared-buffer", SWITCH_OF_NO_MATTER),
            ("experimental-stop-grpc-service-on-defrag", SWITCH_OF_NO_MATTER),
        ],
    ),
    (
        Moot,
        "members always check for corruption and compare their applied state",
        &[
            ("experimental-initial-corrupt-check", SWITCH_ON),
            ("corrupt-check-time", NEVER),
            ("experimental-corrupt-check-time", NEVER),
            ("experimental-compact-hash-check-enabled", SWITCH_ON),
            ("compact-hash-check-time", NEVER),
            ("experimental-compact-hash-check-time", NEVER),
        ],
    ),
    (
        Moot,
        "the behavior behind these etcd feature gates is fixed here",
        &[("feature-gates", &["InitialCorruptCheck=true", "CompactHashCheck=true"])],
    ),
    (
        Moot,
        "a new leader resets each lease to its full TTL",
        &[("experimental-enable-lease-checkpoint", SWITCH), ("experimental-enable-lease-checkpoint-persist", SWITCH)],
    ),
    (
        Moot,
        "members find out by themselves how they are connected",
        &[
            ("raft-read-timeout", NEVER),
            ("raft-write-timeout", NEVER),
            ("initial-election-tick-advance", SWITCH_OF_NO_MATTER),
            ("peer-skip-client-san-verification", SWITCH_OF_NO_MATTER),
            ("experimental-peer-skip-client-san-verification", SWITCH_OF_NO_MATTER),
        ],
    ),
    (
        Moot,
        "all metrics are always on, and they cover slow requests",
        &[
            ("metrics", &["basic", "extensive"]),
            ("warning-apply-duration", NEVER),
            ("experimental-warning-apply-duration", NEVER),
            ("warning-unary-request-duration", NEVER),
            ("experimental-warning-unary-request-duration", NEVER),
        ],
    ),
    (
        Moot,
        "it only says how to do what another flag asks for",
        &[
            ("discovery-proxy", NEVER),
            ("discovery-fallback", &["exit", "proxy"]),
            ("discovery-srv-name", NEVER),
            ("discovery-dial-timeout", NEVER),
            ("discovery-request-timeout", NEVER),
            ("discovery-keepalive-time", NEVER),
            ("discovery-keepalive-timeout", NEVER),
            ("discovery-insecure-transport", SWITCH_OF_NO_MATTER),
            ("discovery-insecure-skip-tls-verify", SWITCH),
            ("discovery-cert", NEVER),
            ("discovery-key", NEVER),
            ("discovery-cacert", NEVER),
            ("discovery-user", NEVER),
            ("discovery-password", NEVER),
            ("proxy-failure-wait", NEVER),
            ("proxy-refresh-interval", NEVER),
            ("proxy-dial-timeout", NEVER),
            ("proxy-write-timeout", NEVER),
            ("proxy-read-timeout", NEVER),
            ("log-rotation-config-json", NEVER),
            ("distributed-tracing-address", NEVER),
            ("experimental-distributed-tracing-address", NEVER),
            ("distributed-tracing-service-name", NEVER),
            ("experimental-distributed-tracing-service-name", NEVER),
            ("distributed-tracing-instance-id", NEVER),
            ("experimental-distributed-tracing-instance-id", NEVER),
            ("distributed-tracing-sampling-rate", &["0"]),
            ("experimental-distributed-tracing-sampling-rate", &["0"]),
        ],
    ),
    (
        Moot,
        "there is no need for it",
        &[
            ("initial-cluster-token", &["etcd-cluster"]),
            ("client-cert-file", NEVER),
            ("client-key-file", NEVER),
            ("bcrypt-cost", NEVER),
            ("downgrade-check-time", NEVER),
            ("experimental-downgrade-check-time", NEVER),
            ("v2-deprecation", NEVER),
            ("logger", &["zap"]),
        ],
    ),
];

/// Those that were given, with their values.
#[derive(Debug, Clone, Default)]
pub(crate) struct Unserved {
    given: Vec<(Fate, &'static str, String)>,
}

impl Unserved {
    /// For wishes that must not be passed over.
    pub(crate) fn check(&self) -> anyhow::Result<()> {
        match self.given.iter().find(|(fate, ..)| *fate == Refused) {
            Some((_, reason, flag)) => bail!("{flag} is not served: {reason}"),
            None => Ok(()),
        }
    }

    /// For all others.
    pub(crate) fn tell(&self) {
        for (fate, reason, flag) in &self.given {
            match fate {
                Moot => tracing::info!("{flag} has no effect: {reason}"),
                Unmet | Refused => tracing::warn!("{flag} is ignored: {reason}"),
            }
        }
    }
}

impl clap::Args for Unserved {
    fn augment_args(command: Command) -> Command {
        let rows = GROUPS.iter().flat_map(|(_, _, rows)| rows.iter());
        command.args(rows.map(|(name, met)| {
            let arg = Arg::new(*name).long(*name).action(ArgAction::Set).hide(true);
            if met.iter().any(|value| ["true", "false"].contains(value)) {
                arg.num_args(0..=1).require_equals(true).default_missing_value("true")
            } else {
                arg.num_args(1).allow_hyphen_values(true)
            }
        }))
    }

    fn augment_args_for_update(command: Command) -> Command {
        Self::augment_args(command)
    }
}

impl clap::FromArgMatches for Unserved {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, clap::Error> {
        let mut given = Vec::new();
        for (fate, reason, rows) in GROUPS {
            for (name, met) in *rows {
                let value = matches.get_one::<String>(name).filter(|value| !value.is_empty());
                let is_met = |value: &str| {
                    met.contains(&value)
                        || boolean(value).is_some_and(|is_on| met.contains(&is_on.to_string().as_str()))
                };
                if let Some(value) = value.filter(|value| !is_met(value)) {
                    given.push((*fate, *reason, format!("--{name}={value}")));
                }
            }
        }
        Ok(Self { given })
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        *self = Self::from_arg_matches(matches)?;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use clap::{Args, FromArgMatches};

    use super::*;

    fn given(words: &[&str]) -> Unserved {
        let command = Unserved::augment_args(Command::new("store").no_binary_name(true));
        Unserved::from_arg_matches(&command.try_get_matches_from(words).unwrap()).unwrap()
    }

    fn told(words: &[&str]) -> Vec<(Fate, String)> {
        given(words).given.into_iter().map(|(fate, _, flag)| (fate, flag)).collect()
    }

    #[test]
    fn only_wishes_that_are_not_met_are_told() {
        let met = ["--pre-vote", "--logger=zap", "--auth-token", "simple", "--auto-tls=false", "--discovery="];
        assert_eq!(told(&met), []);
        assert_eq!(told(&["--auto-tls=0", "--pre-vote=True"]), []);
        let unmet = ["--pre-vote=false", "--snapshot-count", "10000", "--quota-backend-bytes", "-1"];
        let flag = |fate, text: &str| (fate, text.to_owned());
        assert_eq!(
            told(&unmet),
            [
                flag(Unmet, "--quota-backend-bytes=-1"),
                flag(Unmet, "--pre-vote=false"),
                flag(Moot, "--snapshot-count=10000")
            ]
        );
        given(&unmet).check().unwrap();
    }

    #[test]
    fn what_makes_the_store_safer_is_not_passed_over() {
        let refused = given(&["--client-crl-file", "revoked"]).check().unwrap_err().to_string();
        assert_eq!(refused, "--client-crl-file=revoked is not served: certificates that it excludes would be let in");
    }
}

//! Which flags of a member are the cluster's. Every flag is, unless it is declared local here.

use std::ffi::OsStr;

use clap::parser::ValueSource;
use clap::{Arg, ArgMatches, Command};
use quorate_operations::settings::{Flag, Format, Kind};

use crate::flags::tilde;

/// The flags that describe one machine or one start.
const LOCAL: &[&str] = &[
    // Who the member is, and where.
    "advertise",
    "ignore-cluster",
    "initial-members",
    "join",
    "listen",
    "listen-peer",
    "name",
    "witness",
    "zone",
    // Its process and its disk. The content of the PKI directory is shared; each member applies its own manifests.
    "allow-upgrades",
    "backup-disk-percent",
    "config",
    "data-dir",
    "kubeconfig",
    "log-format",
    "log-level",
    "manifests",
    "pki-dir",
    "replace-pki",
    // Its own listener for etcd's API.
    "etcd-advertise",
    "etcd-cert-file",
    "etcd-key-file",
    "etcd-listen",
    "etcd-trusted-ca-file",
    // The bucket of backups, which the other members learn from the store.
    "backup-keep-daily",
    "backup-keep-weekly",
    "backup-upload-interval",
    "backup-url",
    "recovery-key-file",
    "s3-addressing",
    "s3-ca-file",
    "s3-credentials-file",
    "s3-endpoint",
    "s3-region",
    "s3-sse",
    "s3-sse-kms-key-id",
];
/// The values of `--without` that change what the cluster does. The others concern one machine's network.
const CLUSTER_PARTS: [&str; 4] = ["controllers", "local-storage", "metrics", "scheduler"];
const STANDARD_OUTPUT: &str = "-";

pub(crate) fn is_local(flag: &str) -> bool {
    LOCAL.contains(&flag)
}

fn kind(flag: &Arg, reloads_encryption: bool) -> Option<Kind> {
    let names_file = flag.get_value_names().is_some_and(|names| names.iter().any(|name| name == "FILE"));

    Some(match flag.get_long().filter(|name| !is_local(name))? {
        "tls-san" => Kind::Merged,
        "seal-key-file" => Kind::OwnKeys,
        "archive-dir" | "audit-log-path" | "snapshot-dir" => Kind::Destination,
        "admission-control-config-file" => Kind::File(Format::Admission),
        "audit-policy-file" | "scheduler-config" => Kind::File(Format::Yaml),
        "audit-webhook-config-file"
        | "authentication-token-webhook-config-file"
        | "authorization-webhook-config-file" => Kind::File(Format::Kubeconfig),
        "authentication-config" => Kind::ReloadedFile(Format::Yaml),
        "authorization-config" => Kind::ReloadedFile(Format::Authorization),
        "client-ca-file" | "requestheader-client-ca-file" => Kind::ReloadedFile(Format::Plain),
        "encryption-provider-config" if reloads_encryption => Kind::ReloadedFile(Format::Encryption),
        "encryption-provider-config" => Kind::File(Format::Encryption),
        _ if names_file => Kind::File(Format::Plain),
        _ => Kind::Value,
    })
}

/// The shared flags of `server`, the definition of `quorate server`, with their values in `matches`. Those may be of
/// `quorate up`, whose other flags are its node's.
pub(crate) fn shared(server: &Command, matches: &ArgMatches) -> Vec<Flag> {
    let reloads_encryption = matches.get_flag("encryption_provider_config_automatic_reload");
    let read = |flag: &Arg| {
        let (name, kind, id) = (flag.get_long()?, kind(flag, reloads_encryption)?, flag.get_id().as_str());
        let values: Vec<&OsStr> = matches.try_get_raw(id).ok()?.into_iter().flatten().collect();

        let is_given = !values.is_empty() && matches.value_source(id) == Some(ValueSource::CommandLine);
        let given = values.iter().filter(|_| is_given).map(|value| portable(value, kind)).collect();
        Some(Flag { name: name.to_owned(), kind, text: text(flag, values), given })
    };

    // `--help` and `--version` are no settings.
    let has_value =
        |flag: &&Arg| flag.get_action().takes_values() || matches!(flag.get_action(), clap::ArgAction::SetTrue);
    server.get_arguments().filter(has_value).filter_map(read).collect()
}

/// As `/flagz` shows it, which is what members of 0.3.0 compare.
fn text(flag: &Arg, mut values: Vec<&OsStr>) -> String {
    if flag.get_long() == Some("without") {
        values = CLUSTER_PARTS.into_iter().map(OsStr::new).filter(|part| values.contains(part)).collect();
    }

    let text = values.into_iter().map(OsStr::to_string_lossy).collect::<Vec<_>>().join(",");
    if matches!(flag.get_action(), clap::ArgAction::Append) { format!("[{text}]") } else { text }
}

/// The value without what it owes to this process's home and working directory.
fn portable(value: &OsStr, kind: Kind) -> String {
    let is_path = !matches!(kind, Kind::Value | Kind::Merged) && value != STANDARD_OUTPUT;
    let path = is_path.then(|| std::path::absolute(tilde::expand(value.into()).ok()?).ok()).flatten();

    path.as_ref().map_or(value, |path| path.as_os_str()).to_string_lossy().into_owned()
}

#[cfg(test)]
mod tests;

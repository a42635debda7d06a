//! kube-apiserver's command line as a member's. Most flags have the same name in both, and pass through.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};

use anyhow::{Context, bail};

use super::feature_gates;

/// Turn off what kube-apiserver lacks. The suite's own flags come later, and win.
const LIKE_UPSTREAM: [&str; 5] = [
    "--without=scheduler,metrics",
    "--legacy-apis=false",
    "--binding-guards=off",
    "--shutdown-delay-duration=0",
    "--backup-disk-percent=0",
];
const ALLOW_PRIVILEGED: &str = "allow-privileged";
const NODE_RESTRICTION: &str = "NodeRestriction";
/// kube-apiserver logs every request from this `--v` on.
const DEBUG_VERBOSITY: u8 = 3;

#[derive(Debug, Default, PartialEq, Eq)]
pub struct Translation {
    pub etcd_url: String,
    pub certificate: PathBuf,
    pub key: PathBuf,
    pub advertise: Option<IpAddr>,
    pub is_verbose: bool,
    /// The group-versions that `--runtime-config` turns on or off. The caller checks that they are so.
    pub apis: Vec<(String, bool)>,
    pub member_flags: Vec<String>,
}

/// What a member's flag takes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Takes {
    Boolean,
    Text,
}

/// The spellings of Go's `strconv.ParseBool`.
pub(super) fn parse_bool(text: &str) -> Option<bool> {
    match text {
        "1" | "t" | "T" | "true" | "True" | "TRUE" => Some(true),
        "0" | "f" | "F" | "false" | "False" | "FALSE" => Some(false),
        _ => None,
    }
}

/// Each flag's name, with dashes for underscores, and its value. Only a switch can stand without a value, so the next
/// word of any other flag may begin with a dash.
pub(super) fn split(words: &[String], is_switch: impl Fn(&str) -> bool) -> anyhow::Result<Vec<(String, &str)>> {
    let mut words = words.iter().map(String::as_str).peekable();
    let mut flags = Vec::new();

    // envtest's templates leave empty words.
    while let Some(word) = words.find(|word| !word.is_empty()) {
        let flag = word.strip_prefix('-').with_context(|| format!("expected a flag, not {word:?}"))?;
        let (name, value) = match flag.split_once('=') {
            Some((name, value)) => (name, Some(value)),
            // The only short flag can be joined to its value, as in `-v4`.
            None if flag.strip_prefix('v').is_some_and(|level| level.parse::<u8>().is_ok()) => ("v", Some(&flag[1..])),
            None => (flag, None),
        };

        let name = name.trim_start_matches('-').replace('_', "-");
        let is_value = |next: &&str| !is_switch(&name) || parse_bool(next).is_some();
        let value = value.or_else(|| words.next_if(is_value)).unwrap_or("true");
        flags.push((name, value));
    }

    Ok(flags)
}

/// `shared` says what a member's flag of this name takes, if it has one.
pub fn translate(words: &[String], shared: impl Fn(&str) -> Option<Takes>) -> anyhow::Result<Translation> {
    let is_switch = |name: &str| name == ALLOW_PRIVILEGED || shared(name) == Some(Takes::Boolean);
    let flags = split(words, is_switch)?;
    let values = |wanted: &'static str| flags.iter().filter(move |(name, _)| name == wanted).map(|(_, value)| *value);
    let last = |wanted| values(wanted).next_back();
    let cert_dir = Path::new(last("cert-dir").unwrap_or_default());

    let mut listen = SocketAddr::from((Ipv4Addr::LOCALHOST, 6443));
    let mut out = Translation {
        etcd_url: last("etcd-servers").context("--etcd-servers is missing")?.to_owned(),
        certificate: cert_dir.join("apiserver.crt"),
        key: cert_dir.join("apiserver.key"),
        member_flags: LIKE_UPSTREAM.map(str::to_owned).into(),
        ..Translation::default()
    };

    feature_gates::check(values("feature-gates"))?;
    for (name, value) in &flags {
        let name = name.as_str();
        let invalid = || format!("--{name}: invalid value {value:?}");
        let value = match is_switch(name).then(|| parse_bool(value).with_context(invalid)).transpose()? {
            Some(true) => "true",
            Some(false) => "false",
            None => value,
        };

        match (name, value) {
            ("cert-dir" | "etcd-servers" | "feature-gates", _)
            | (ALLOW_PRIVILEGED, "true")
            | ("insecure-port", "0") => {}
            // An empty list.
            ("runtime-config" | "enable-admission-plugins" | "disable-admission-plugins", "") => {}
            ("bind-address", _) => listen.set_ip(value.parse().with_context(invalid)?),
            ("secure-port", _) => listen.set_port(value.parse().with_context(invalid)?),
            ("advertise-address", _) => out.advertise = Some(value.parse().with_context(invalid)?),
            ("tls-cert-file", _) => out.certificate = value.into(),
            ("tls-private-key-file", _) => out.key = value.into(),
            ("v", _) => out.is_verbose = value.parse::<u8>().with_context(invalid)? >= DEBUG_VERBOSITY,
            ("runtime-config", _) => out.apis.extend(runtime_config(value)?),
            ("service-cluster-ip-range", _) => out.member_flags.push(format!("--service-cidr={value}")),
            _ if shared(name).is_some() => out.member_flags.push(format!("--{name}={value}")),
            _ => {
                bail!("--{name}={value} is not supported by the stand-in for kube-apiserver; remove it from the suite")
            }
        }
    }

    out.member_flags.push(format!("--listen={listen}"));
    if last("controllers").is_none() {
        out.member_flags.push("--without=controllers".to_owned());
    }
    if !flags.iter().any(|(name, value)| name.ends_with("-admission-plugins") && value.contains(NODE_RESTRICTION)) {
        out.member_flags.push(format!("--disable-admission-plugins={NODE_RESTRICTION}"));
    }

    Ok(out)
}

fn runtime_config(list: &str) -> anyhow::Result<Vec<(String, bool)>> {
    let entry = |text: &str| {
        let (name, value) = text.trim().split_once('=').unwrap_or((text.trim(), "true"));

        match (name.split_once('/'), parse_bool(value)) {
            (Some((group, version)), Some(is_on)) if group != "api" && !version.contains('/') => {
                Ok((name.to_owned(), is_on))
            }
            _ => bail!("--runtime-config={text} is not supported by the stand-in; write GROUP/VERSION=true"),
        }
    };

    list.split(',').map(entry).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn translated(line: &str) -> Translation {
        let words: Vec<_> = format!("--etcd-servers=x {line}").split(' ').map(str::to_owned).collect();
        let shared = |name: &str| match name {
            "anonymous-auth" => Some(Takes::Boolean),
            "oidc-username-prefix" => Some(Takes::Text),
            _ => None,
        };
        translate(&words, shared).unwrap()
    }

    #[test]
    fn every_spelling_of_a_flag_means_the_same() {
        let plain = translated("--anonymous-auth=true --oidc-username-prefix=- --v=4 --allow-privileged=true");
        assert!(plain.is_verbose && plain.member_flags.contains(&"--oidc-username-prefix=-".to_owned()));

        for line in [
            "--anonymous_auth --oidc_username-prefix - -v4 --allow_privileged",
            "--anonymous-auth=T --oidc-username-prefix=- -v 4  --allow-privileged=1",
            "--anonymous-auth true --oidc-username-prefix=- -v=4 --feature_gates WatchList=t",
        ] {
            assert_eq!(translated(line), plain, "{line}");
        }
    }
}

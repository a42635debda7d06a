//! kube-apiserver's command line as a member's. Most flags have the same name in both, and pass through.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};

use anyhow::{Context, bail};

/// Turn off what kube-apiserver lacks. The suite's own flags come later, and win.
const LIKE_UPSTREAM: [&str; 5] = [
    "--without=scheduler,metrics",
    "--legacy-apis=false",
    "--binding-guards=off",
    "--shutdown-delay-duration=0",
    "--backup-disk-percent=0",
];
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

/// Each flag's name and value. A flag without a value is a switch.
pub(super) fn split(words: &[String]) -> anyhow::Result<Vec<(&str, &str)>> {
    // envtest's templates leave empty words.
    let mut words = words.iter().map(String::as_str).filter(|word| !word.is_empty()).peekable();
    let mut flags = Vec::new();

    while let Some(word) = words.next() {
        let flag = word.strip_prefix('-').with_context(|| format!("expected a flag, not {word:?}"))?;
        let flag = flag.trim_start_matches('-');
        let with_next = || (flag, words.next_if(|next| !next.starts_with('-')).unwrap_or("true"));
        flags.push(flag.split_once('=').unwrap_or_else(with_next));
    }

    Ok(flags)
}

/// `is_shared` says whether a member has a flag of this name.
pub fn translate(words: &[String], is_shared: impl Fn(&str) -> bool) -> anyhow::Result<Translation> {
    let flags = split(words)?;
    let last = |wanted: &str| flags.iter().rfind(|(name, _)| *name == wanted).map(|(_, value)| *value);
    let cert_dir = Path::new(last("cert-dir").unwrap_or_default());

    let mut listen = SocketAddr::from((Ipv4Addr::LOCALHOST, 6443));
    let mut out = Translation {
        etcd_url: last("etcd-servers").context("--etcd-servers is missing")?.to_owned(),
        certificate: cert_dir.join("apiserver.crt"),
        key: cert_dir.join("apiserver.key"),
        member_flags: LIKE_UPSTREAM.map(str::to_owned).into(),
        ..Translation::default()
    };

    for &(name, value) in &flags {
        let invalid = || format!("--{name}: invalid value {value:?}");
        match (name, value) {
            ("cert-dir" | "etcd-servers", _) | ("allow-privileged", "true") | ("insecure-port", "0") => {}
            // An empty list.
            ("feature-gates" | "runtime-config" | "enable-admission-plugins" | "disable-admission-plugins", "") => {}
            ("bind-address", _) => listen.set_ip(value.parse().with_context(invalid)?),
            ("secure-port", _) => listen.set_port(value.parse().with_context(invalid)?),
            ("advertise-address", _) => out.advertise = Some(value.parse().with_context(invalid)?),
            ("tls-cert-file", _) => out.certificate = value.into(),
            ("tls-private-key-file", _) => out.key = value.into(),
            ("v", _) => out.is_verbose = value.parse::<u8>().with_context(invalid)? >= DEBUG_VERBOSITY,
            ("runtime-config", _) => out.apis.extend(runtime_config(value)?),
            ("service-cluster-ip-range", _) => out.member_flags.push(format!("--service-cidr={value}")),
            _ if is_shared(name) => out.member_flags.push(format!("--{name}={value}")),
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

        match (name.split_once('/'), value.parse()) {
            (Some((group, version)), Ok(is_on)) if group != "api" && !version.contains('/') => {
                Ok((name.to_owned(), is_on))
            }
            _ => bail!("--runtime-config={text} is not supported by the stand-in; write GROUP/VERSION=true"),
        }
    };

    list.split(',').map(entry).collect()
}

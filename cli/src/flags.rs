//! The groups of flags, and the reader of files of flags.
//!
//! This file has what flags must look like, judged before anything is touched: each refusal names the flag, its value and what is
//! wanted instead. Nothing here looks at the machine or at a store.

mod access;
mod admission;
mod audit;
pub(crate) mod backup;
pub(crate) mod commands;
pub(crate) mod default_paths;
pub(crate) mod encryption;
pub(crate) mod endpoints;
pub(crate) mod etcd_api;
pub(crate) mod ignored_clusters;
pub(crate) mod kubeconfig;
pub(crate) mod listen;
mod node_fleet;
mod node_network;
mod node_paths;
mod node_pods;
pub(crate) mod origins;
mod pod;
pub(crate) mod pod_ranges;
mod raft_timers;
pub(crate) mod scheduler;
pub(crate) mod sharing;
pub(crate) mod store;
pub(crate) mod tilde;
pub(crate) mod yaml_file;

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use anyhow::{Context, bail};
use ipnet::{IpNet, Ipv4Net};
use quorate_api::validate;
use quorate_apiserver_admission::node_may_label;

const HTTPS: &str = "https://";
/// Nobody waits or keeps anything longer, and clocks can still add it.
const DURATION_MAX: Duration = Duration::from_hours(10 * 365 * 24);

/// Adds what all commands share to their derived definitions.
pub(crate) fn complete(command: clap::Command) -> clap::Command {
    kubeconfig::with_context(listen::in_addresses(command))
}

pub(crate) fn refuse(flag: &str, value: &str, wrong: &[String]) -> anyhow::Result<()> {
    match wrong {
        [] => Ok(()),
        wrong => bail!("{flag} {value:?}: {}", wrong.join("; ")),
    }
}

/// A duration in Go's syntax, as the flags of Kubernetes and etcd take it.
pub(crate) fn duration(text: &str) -> Result<Duration, String> {
    let nanoseconds = quorate_api::duration::nanoseconds(text)
        .map_err(|_syntax| format!("invalid duration {text:?} (examples: 30s, 1m30s, 1.5h, 0)"))?;
    let duration = u64::try_from(nanoseconds).ok().map(Duration::from_nanos).filter(|span| *span <= DURATION_MAX);
    duration.ok_or_else(|| format!("duration {text:?} must be between 0 and 87600h"))
}

/// The name of a node or a member; a node's is also the value of its label `kubernetes.io/hostname`.
pub(crate) fn name(flag: &str, name: &str) -> anyhow::Result<()> {
    let mut wrong = validate::name_is_dns_subdomain(name, false);
    if wrong.is_empty() {
        wrong = validate::label_value(name);
    }
    refuse(flag, name, &wrong)
}

pub(crate) fn zone(zone: &str) -> anyhow::Result<()> {
    refuse("--zone", zone, &validate::label_value(zone))
}

/// `KEY=VALUE` each, by upstream's rules for what a node may say about itself.
pub(crate) fn labels(texts: &[String]) -> anyhow::Result<BTreeMap<String, String>> {
    let mut labels = BTreeMap::new();
    for text in texts {
        let (key, value) = text.split_once('=').with_context(|| format!("--labels {text:?}: expected KEY=VALUE"))?;
        let mut wrong = validate::label_key(key);
        wrong.extend(validate::label_value(value));
        refuse("--labels", text, &wrong)?;
        if !node_may_label(key) {
            bail!(
                "--labels {text:?}: a node may not give itself this label of the kubernetes.io or k8s.io domain; set it \
                 with `kubectl label node`"
            );
        }
        if labels.insert(key.to_owned(), value.to_owned()).is_some_and(|before| before != value) {
            bail!("--labels {text:?}: {key} is given twice with different values");
        }
    }
    Ok(labels)
}

/// The first that was given, of flags that would do nothing.
pub(crate) fn first_given(flags: impl IntoIterator<Item = (&'static str, bool)>) -> Option<&'static str> {
    flags.into_iter().find_map(|(flag, is_given)| is_given.then_some(flag))
}

/// Names and addresses for a certificate.
pub(crate) fn tls_sans(names: &[String]) -> anyhow::Result<()> {
    for name in names {
        let is_name = name.parse::<IpAddr>().is_ok()
            || validate::dns1123_subdomain(name).is_empty()
            || validate::wildcard_dns1123_subdomain(name).is_empty();
        if !is_name {
            bail!("--tls-san {name:?}: expected a DNS name such as api.example.com or *.example.com, or an IP address");
        }
    }
    Ok(())
}

/// `HOST:PORT`; a leading `https://` is taken away.
pub(crate) fn address(flag: &str, text: &str) -> anyhow::Result<String> {
    let bare = text.strip_prefix(HTTPS).unwrap_or(text);
    if !is_address(bare) {
        bail!("{flag} {text:?}: expected ADDR:PORT, such as 10.0.0.1:6443 or api.example.com:6443");
    }
    Ok(bare.to_owned())
}

fn is_address(text: &str) -> bool {
    if let Ok(address) = text.parse::<SocketAddr>() {
        return address.port() != 0 && !address.ip().is_unspecified();
    }
    let Some((host, port)) = text.rsplit_once(':') else { return false };
    // A host of digits and dots only is an IP address that is wrong.
    let is_name = host.bytes().any(|byte| byte.is_ascii_alphabetic());
    is_name && validate::dns1123_subdomain(host).is_empty() && port.parse::<u16>().is_ok_and(|port| port != 0)
}

pub(crate) fn addresses(flag: &str, texts: &[String]) -> anyhow::Result<Vec<String>> {
    texts.iter().map(|text| address(flag, text)).collect()
}

/// `NAME=ADDR:PORT` each: every name and every address once.
pub(crate) fn members(texts: &[String]) -> anyhow::Result<BTreeMap<String, String>> {
    const FLAG: &str = "--initial-members";
    let mut members = BTreeMap::new();
    for text in texts {
        let (name, address) =
            text.split_once('=').with_context(|| format!("{FLAG} {text:?}: expected NAME=ADDR:PORT"))?;
        self::name(FLAG, name)?;
        if !is_address(address) {
            bail!("{FLAG} {text:?}: expected NAME=ADDR:PORT, such as a=10.0.0.1:2380");
        }
        if let Some((other, _)) = members.iter().find(|(other, known)| *known == address && *other != name) {
            bail!("{FLAG}: {other} and {name} have the same address {address}; each member needs one of its own");
        }
        if members.insert(name.to_owned(), address.to_owned()).is_some() {
            bail!("{FLAG} names {name} twice");
        }
    }
    Ok(members)
}

/// The other members must be able to reach what this one listens on.
pub(crate) fn listen_peer(listen: SocketAddr, own: &str) -> anyhow::Result<()> {
    let Ok(told) = own.parse::<SocketAddr>() else { return Ok(()) };
    if listen.ip().is_loopback() && !told.ip().is_loopback() {
        bail!(
            "--listen-peer {listen} is reached from this machine only, but --initial-members sends the others to {told}: \
             use --listen-peer {told}"
        );
    }
    Ok(())
}

/// An address to tell others must be one.
pub(crate) fn told_address(flag: &str, address: IpAddr) -> anyhow::Result<()> {
    if address.is_unspecified() {
        bail!("{flag} {address}: this address is not connectable; use one of the machine's addresses");
    }
    Ok(())
}

/// A range of addresses; what an address within it says beyond the range is dropped.
pub(crate) fn range(flag: &str, text: &str) -> anyhow::Result<Ipv4Net> {
    const WANTED: &str = "expected an IPv4 range such as 10.96.0.0/16";
    if let Ok(range) = text.parse::<Ipv4Net>() {
        return Ok(range.trunc());
    }
    if text.parse::<ipnet::Ipv6Net>().is_ok() {
        bail!("{flag} {text:?}: IPv6 ranges are not supported; {WANTED}");
    }
    match text.split_once('/') {
        Some((address, prefix)) if address.parse::<std::net::Ipv4Addr>().is_ok() => {
            bail!("{flag} {text:?}: the prefix {prefix} is not a number from 0 to 32; {WANTED}")
        }
        _ => bail!("{flag} {text:?}: {WANTED}"),
    }
}

/// `--service-cidr`: a range, and after a comma one of the other family.
pub(crate) fn service_ranges(text: &str) -> anyhow::Result<(IpNet, Option<IpNet>)> {
    const FLAG: &str = "--service-cidr";
    const PREFIXES: std::ops::RangeInclusive<u8> = 64..=124;
    let one = |part: &str| match part.parse::<ipnet::Ipv6Net>() {
        Ok(range) if PREFIXES.contains(&range.prefix_len()) => Ok(IpNet::V6(range.trunc())),
        _ if part.contains(':') => {
            bail!("{FLAG} {part:?}: expected an IPv6 range from /64 to /124, such as fd00:10:96::/112")
        }
        _ => range(FLAG, part).map(IpNet::V4),
    };
    match text.split(',').map(one).collect::<anyhow::Result<Vec<_>>>()?[..] {
        [only] => Ok((only, None)),
        [first, second] if first.addr().is_ipv4() != second.addr().is_ipv4() => Ok((first, Some(second))),
        _ => bail!("{FLAG} {text:?}: one range of each IP family at most; further ones are ServiceCIDR objects"),
    }
}

pub(crate) fn node_ports(text: &str) -> anyhow::Result<std::ops::RangeInclusive<u16>> {
    let (first, second) = text.split_once(['-', '+']).unwrap_or((text, text));
    let read = || {
        let (first, second) = (first.trim().parse::<u16>().ok()?, second.trim().parse().ok()?);
        let last = if text.contains('+') { first.checked_add(second)? } else { second };
        (1..=last).contains(&first).then_some(first..=last)
    };
    read().ok_or_else(|| {
        anyhow::anyhow!("--service-node-port-range {text:?}: expected ports from 1 to 65535, as in 30000-32767")
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn words(words: &[&str]) -> Vec<String> {
        words.iter().map(|word| (*word).to_owned()).collect()
    }

    fn refusal<T: std::fmt::Debug>(outcome: anyhow::Result<T>) -> String {
        format!("{:#}", outcome.unwrap_err())
    }

    #[test]
    fn services_may_have_a_second_family() {
        let both = ("10.96.0.0/16".parse().unwrap(), "fd00::/112".parse().ok());
        assert_eq!(service_ranges("10.96.0.0/16,fd00::7/112").unwrap(), both);
        assert_eq!(service_ranges("fd00::/112,10.96.0.0/16").unwrap(), (both.1.unwrap(), Some(both.0)));
        for bad in ["10.96.0.0/16,10.97.0.0/16", "fd00::/112,fd01::/112", "10.96.0.0/16,fd00::/112,fd01::/112"] {
            let why = "one range of each IP family at most; further ones are ServiceCIDR objects";
            assert_eq!(refusal(service_ranges(bad)), format!("--service-cidr {bad:?}: {why}"));
        }
    }

    #[test]
    fn node_ports_are_read_as_upstream_writes_them() {
        assert_eq!(["80-90", "80+10", "80"].map(|text| node_ports(text).unwrap()), [80..=90, 80..=90, 80..=80]);
        for bad in ["", "0-9", "90-80", "1-65536", "65535+1"] {
            let why = "expected ports from 1 to 65535, as in 30000-32767";
            assert_eq!(refusal(node_ports(bad)), format!("--service-node-port-range {bad:?}: {why}"));
        }
    }

    #[test]
    fn times_are_read_as_go_writes_them() {
        let seconds = |text: &str| duration(text).map(|span| span.as_secs_f64());
        assert_eq!([seconds("0"), seconds("30s"), seconds("1m30s")], [Ok(0.0), Ok(30.0), Ok(90.0)]);
        assert_eq!([seconds("1500ms"), seconds("2h")], [Ok(1.5), Ok(7200.0)]);
        assert_eq!([seconds("1.5s"), seconds("500us"), seconds(".5h")], [Ok(1.5), Ok(0.0005), Ok(1800.0)]);
        for bad in ["", "30", "s", "1d", "99999999999s", "1 m"] {
            assert_eq!(duration(bad).unwrap_err(), format!("invalid duration {bad:?} (examples: 30s, 1m30s, 1.5h, 0)"));
        }
        for bad in ["-5s", "87601h"] {
            assert_eq!(duration(bad).unwrap_err(), format!("duration {bad:?} must be between 0 and 87600h"));
        }
    }

    #[test]
    fn names_are_those_of_nodes() {
        for good in ["a", "node-1", "n1.example.com"] {
            name("--name", good).unwrap();
        }
        assert_eq!(
            refusal(name("--name", "Bad_Name")),
            "--name \"Bad_Name\": a lowercase RFC 1123 subdomain must consist of lower case alphanumeric characters, '-' \
             or '.', and must start and end with an alphanumeric character (e.g. 'example.com', regex used for validation \
             is '[a-z0-9]([-a-z0-9]*[a-z0-9])?(\\.[a-z0-9]([-a-z0-9]*[a-z0-9])?)*')"
        );
        let long = "a".repeat(64);
        assert_eq!(refusal(name("--name", &long)), format!("--name {long:?}: must be no more than 63 bytes"));
    }

    #[test]
    fn labels_are_those_that_a_node_may_give_itself() {
        let told = labels(&words(&["pool=gpu", "node.kubernetes.io/x=", "example.com/a=b", "pool=gpu"])).unwrap();
        assert_eq!(told.len(), 3);
        assert_eq!(refusal(labels(&words(&["pool"]))), "--labels \"pool\": expected KEY=VALUE");
        assert_eq!(
            refusal(labels(&words(&["bad key!=x"]))),
            "--labels \"bad key!=x\": name part must consist of alphanumeric characters, '-', '_' or '.', and must start \
             and end with an alphanumeric character (e.g. 'MyName',  or 'my.name',  or '123-abc', regex used for \
             validation is '([A-Za-z0-9][-A-Za-z0-9_.]*)?[A-Za-z0-9]')"
        );
        assert_eq!(
            refusal(labels(&words(&["a=b c"]))),
            "--labels \"a=b c\": a valid label must be an empty string or consist of alphanumeric characters, '-', '_' or \
             '.', and must start and end with an alphanumeric character (e.g. 'MyValue',  or 'my_value',  or '12345', \
             regex used for validation is '(([A-Za-z0-9][-A-Za-z0-9_.]*)?[A-Za-z0-9])?')"
        );
        assert_eq!(
            refusal(labels(&words(&["node-role.kubernetes.io/worker="]))),
            "--labels \"node-role.kubernetes.io/worker=\": a node may not give itself this label of the kubernetes.io or \
             k8s.io domain; set it with `kubectl label node`"
        );
        assert_eq!(
            refusal(labels(&words(&["a=b", "a=c"]))),
            "--labels \"a=c\": a is given twice with different values"
        );
    }

    #[test]
    fn zones_are_label_values() {
        zone("eu-west-1.a").unwrap();
        zone("").unwrap();
        assert!(
            refusal(zone("bad zone!")).starts_with("--zone \"bad zone!\": a valid label must be an empty string or")
        );
    }

    #[test]
    fn certificates_are_for_names_and_addresses() {
        tls_sans(&words(&["api.example.com", "*.example.com", "10.0.0.1", "::1"])).unwrap();
        assert_eq!(
            refusal(tls_sans(&words(&["good", "bad name!"]))),
            "--tls-san \"bad name!\": expected a DNS name such as api.example.com or *.example.com, or an IP address"
        );
    }

    #[test]
    fn addresses_have_a_host_and_a_port() {
        for (text, bare) in [
            ("10.0.0.1:6443", "10.0.0.1:6443"),
            ("[::1]:6443", "[::1]:6443"),
            ("api.example.com:443", "api.example.com:443"),
            ("https://a:6443", "a:6443"),
        ] {
            assert_eq!(address("--join", text).unwrap(), bare);
        }
        for bad in ["foo", "", "10.0.0.1", "10.0.0:6443", "10.0.0.1:0", "a:70000", "0.0.0.0:6443", "bad host:1", ":1"] {
            assert_eq!(
                refusal(address("--members", bad)),
                format!("--members {bad:?}: expected ADDR:PORT, such as 10.0.0.1:6443 or api.example.com:6443")
            );
        }
    }

    #[test]
    fn members_are_named_once_with_an_address_each() {
        let told = members(&words(&["a=10.0.0.1:2380", "b=10.0.0.2:2380"])).unwrap();
        assert_eq!(told.get("b").map(String::as_str), Some("10.0.0.2:2380"));
        for (bad, refused) in [
            (vec!["10.0.0.1:2380"], "--initial-members \"10.0.0.1:2380\": expected NAME=ADDR:PORT"),
            (vec!["a=10.0.0.1"], "--initial-members \"a=10.0.0.1\": expected NAME=ADDR:PORT, such as a=10.0.0.1:2380"),
            (vec!["a=h:1", "a=h:2"], "--initial-members names a twice"),
            (vec!["a=h:1", "a=h:1"], "--initial-members names a twice"),
            (
                vec!["a=h:1", "b=h:1"],
                "--initial-members: a and b have the same address h:1; each member needs one of its own",
            ),
        ] {
            assert_eq!(refusal(members(&words(&bad))), refused);
        }
        assert!(refusal(members(&words(&["A=h:1"]))).starts_with("--initial-members \"A\": a lowercase RFC 1123"));
    }

    #[test]
    fn members_listen_where_the_others_are_sent() {
        let listen = |text: &str, own| listen_peer(text.parse().unwrap(), own);
        for own in ["127.0.0.1:2380", "a.example.com:2380"] {
            listen("127.0.0.1:2380", own).unwrap();
        }
        listen("0.0.0.0:2380", "10.0.0.1:2380").unwrap();
        assert_eq!(
            refusal(listen("127.0.0.1:2380", "10.0.0.1:2380")),
            "--listen-peer 127.0.0.1:2380 is reached from this machine only, but --initial-members sends the others to \
             10.0.0.1:2380: use --listen-peer 10.0.0.1:2380"
        );
    }

    #[test]
    fn all_addresses_are_none_to_tell() {
        told_address("--node-address", "10.0.0.1".parse().unwrap()).unwrap();
        assert_eq!(
            refusal(told_address("--advertise", "0.0.0.0".parse().unwrap())),
            "--advertise 0.0.0.0: this address is not connectable; use one of the machine's addresses"
        );
    }

    #[test]
    fn ranges_are_of_ipv4() {
        assert_eq!(range("--service-cidr", "10.96.7.1/16").unwrap().to_string(), "10.96.0.0/16");
        for (bad, refused) in [
            ("10.0.0.0/33", "the prefix 33 is not a number from 0 to 32; expected an IPv4 range such as 10.96.0.0/16"),
            ("10.0.0.0/x", "the prefix x is not a number from 0 to 32; expected an IPv4 range such as 10.96.0.0/16"),
            ("fd00::/108", "IPv6 ranges are not supported; expected an IPv4 range such as 10.96.0.0/16"),
            ("10.0.0.0", "expected an IPv4 range such as 10.96.0.0/16"),
            ("here", "expected an IPv4 range such as 10.96.0.0/16"),
        ] {
            assert_eq!(refusal(range("--service-cidr", bad)), format!("--service-cidr {bad:?}: {refused}"));
        }
    }
}

//! The settings in the ConfigMap `kube-system/quorate-dns`. Pure.
//!
//! Every value has the syntax of a hosts file: words, one entry to a line, and `#` comments. One error rejects the whole
//! ConfigMap, since half of it could send a company's names to a public resolver. A node that has no earlier settings to
//! keep uses [`Config::salvage`].

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};

use hickory_proto::rr::rdata::PTR;
use hickory_proto::rr::{Name, RData, RecordType};

use super::PORT;
use super::upstream::MAX_UPSTREAMS;
use super::zone::Zone;

/// Aliases that are followed for one query.
pub(super) const MAX_ALIASES: usize = 8;
/// The resolvers of all stub domains are probed at once, each with a socket.
const MAX_STUB_DOMAINS: usize = 128;
/// As in the Corefiles of kubeadm and k3s.
const DEFAULT_CACHE_SECONDS: u32 = 30;
const DEFAULT_STALE_SECONDS: u32 = 86_400;
const MAX_SECONDS: u32 = 7 * 86_400;
/// Longer words are not quoted in an error, which must fit into an event.
const MAX_WORD_BYTES: usize = 256;

/// The `data` of the ConfigMap.
pub(super) type Data = BTreeMap<String, String>;

#[derive(Debug, Clone, Default, PartialEq)]
pub(super) struct Config {
    /// Empty for the machine's resolvers.
    pub(super) upstreams: Vec<SocketAddr>,
    pub(super) stub_domains: BTreeMap<Name, Vec<SocketAddr>>,
    hosts: BTreeMap<Name, BTreeSet<IpAddr>>,
    /// The first host name of each address, by the address's reverse name.
    pointers: BTreeMap<Name, Name>,
    /// Either side may be a wildcard.
    rewrites: BTreeMap<Name, Name>,
    cache_seconds: Option<u32>,
    stale_seconds: Option<u32>,
    /// Whether names outside the stub domains get no resolver: an invalid line may have been meant for any of them.
    pub(super) is_closed: bool,
}

type LineParser = fn(&mut Config, &[&str], &Zone) -> Result<(), String>;

impl Config {
    /// The error is for the user, and names the key and the line.
    pub(super) fn parse(data: &Data, zone: &Zone) -> Result<Self, String> {
        let (config, error) = Self::salvage(data, zone);
        error.map_or(Ok(config), Err)
    }

    /// In place of settings that are lost, and may have named a resolver for any outside name.
    pub(super) fn closed() -> Self {
        Self { is_closed: true, ..Self::default() }
    }

    /// The valid lines, and the first error.
    pub(super) fn salvage(data: &Data, zone: &Zone) -> (Self, Option<String>) {
        let mut config = Self::default();
        let mut first_error = None;

        for (key, text) in data {
            if let Err(error) = config.add_key(key, text, zone) {
                config.is_closed |= !matches!(key.as_str(), "cacheSeconds" | "staleSeconds");
                first_error.get_or_insert(error);
            }
        }

        if let Err(error) = config.check_rewrites() {
            config.rewrites.clear();
            config.is_closed = true;
            first_error.get_or_insert(error);
        }
        (config, first_error)
    }

    /// Adds every valid line, and returns the first error.
    fn add_key(&mut self, key: &str, text: &str, zone: &Zone) -> Result<(), String> {
        let parse_line = line_parser(key)?;
        let text = text.trim_start_matches('\u{feff}').replace("\r\n", "\n");
        let mut outcome = Ok(());

        for (index, line) in text.split(['\n', '\r']).enumerate() {
            let added =
                words(line).and_then(|words| if words.is_empty() { Ok(()) } else { parse_line(self, &words, zone) });
            outcome = outcome.and(added.map_err(|error| format!("{key}, line {}: {error}", index + 1)));
        }
        outcome
    }

    pub(super) fn cache_seconds(&self) -> u32 {
        self.cache_seconds.unwrap_or(DEFAULT_CACHE_SECONDS)
    }

    pub(super) fn stale_seconds(&self) -> u32 {
        self.stale_seconds.unwrap_or(DEFAULT_STALE_SECONDS)
    }

    /// The longest stub domain that contains `name`, with its resolvers.
    pub(super) fn stub_domain(&self, name: &Name) -> Option<(&Name, &Vec<SocketAddr>)> {
        suffixes(name).find_map(|suffix| self.stub_domains.get_key_value(&suffix))
    }

    /// Empty for a host with addresses of the other family only. `None` for types such as TXT, which are forwarded.
    pub(super) fn host_records(&self, name: &Name, kind: RecordType) -> Option<Vec<RData>> {
        match kind {
            RecordType::A | RecordType::AAAA => {
                let records = self.hosts.get(name)?.iter().map(|address| RData::from(*address));
                Some(records.filter(|data| data.record_type() == kind).collect())
            }
            RecordType::PTR => Some(vec![RData::PTR(PTR(self.pointers.get(name)?.clone()))]),
            _ => None,
        }
    }

    /// The name that `name` is an alias of. An exact rule wins, and then the longest wildcard.
    pub(super) fn rewrite(&self, name: &Name) -> Option<Name> {
        if self.rewrites.is_empty() || self.hosts.contains_key(name) {
            return None;
        }

        let mut patterns = std::iter::once(name.clone()).chain(suffixes(name).map(Name::into_wildcard));
        let (from, to) = patterns.find_map(|pattern| self.rewrites.get_key_value(&pattern))?;

        // A rule does not apply to its own results.
        if !to.is_wildcard() {
            return (to != name).then(|| to.clone());
        }
        let old_suffix = from.base_name();
        let new_suffix = to.base_name();
        if old_suffix.zone_of(&new_suffix) && new_suffix.zone_of(name) {
            return None;
        }

        strip_suffix(name, &old_suffix)?.append_domain(&new_suffix).ok()
    }

    fn add_stub_domain(&mut self, words: &[&str], zone: &Zone) -> Result<(), String> {
        let [domain, _, ..] = words else {
            return Err("expected a domain and its resolvers (example: corp.example 10.0.0.53)".into());
        };
        let domain = outside(parse_name(domain)?, zone)?;
        if self.stub_domains.len() == MAX_STUB_DOMAINS && !self.stub_domains.contains_key(&domain) {
            return Err(format!("more than {MAX_STUB_DOMAINS} stub domains"));
        }

        add_resolvers(self.stub_domains.entry(domain).or_default(), &words[1..], zone)
    }

    fn add_host(&mut self, words: &[&str], zone: &Zone) -> Result<(), String> {
        const SYNTAX: &str = "expected an address and its names (example: 10.0.0.7 db.corp.example)";
        let [address, _, ..] = words else { return Err(SYNTAX.into()) };
        let address: IpAddr = address.parse().map_err(|_syntax| format!("invalid address {address:?}; {SYNTAX}"))?;

        for word in &words[1..] {
            let name = outside(parse_name(word)?, zone)?;
            self.pointers.entry(address.into()).or_insert_with(|| name.clone());
            self.hosts.entry(name).or_default().insert(address);
        }
        Ok(())
    }

    fn add_rewrite(&mut self, words: &[&str], zone: &Zone) -> Result<(), String> {
        let [from, to] = words else {
            return Err("expected two names (example: git.example.com git.tools.svc.cluster.local)".into());
        };
        let pattern = outside(parse_pattern(from)?, zone)?;
        let target = parse_pattern(to)?;

        if target.is_wildcard() && !pattern.is_wildcard() {
            return Err(format!("{to:?} is a wildcard, so {from:?} must be one too"));
        }
        if self.rewrites.insert(pattern, target).is_some() {
            return Err(format!("{from:?} has a rule already; remove one"));
        }
        Ok(())
    }

    fn check_rewrites(&self) -> Result<(), String> {
        for from in self.rewrites.keys() {
            if self.hosts.contains_key(from) {
                return Err(format!("rewrites: {from} is in hosts too; remove one"));
            }
            if std::iter::successors(self.rewrite(from), |name| self.rewrite(name)).nth(MAX_ALIASES).is_some() {
                return Err(format!("rewrites: {from} starts a loop, or a chain of more than {MAX_ALIASES} rules"));
            }
        }
        Ok(())
    }
}

fn line_parser(key: &str) -> Result<LineParser, String> {
    match key {
        "upstreams" => Ok(|config, words, zone| add_resolvers(&mut config.upstreams, words, zone)),
        "stubDomains" => Ok(Config::add_stub_domain),
        "hosts" => Ok(Config::add_host),
        "rewrites" => Ok(Config::add_rewrite),
        "cacheSeconds" => Ok(|config, words, _| set_seconds(&mut config.cache_seconds, words)),
        "staleSeconds" => Ok(|config, words, _| set_seconds(&mut config.stale_seconds, words)),
        _ => Err(format!(
            "unknown key {key:?} (known: upstreams, stubDomains, hosts, rewrites, cacheSeconds, staleSeconds)"
        )),
    }
}

/// A comment starts only at a word: dnsmasq's `10.0.0.1#5353` must not be read as port 53.
fn words(line: &str) -> Result<Vec<&str>, String> {
    let words = line.split(|letter: char| letter.is_whitespace() || letter == ',').filter(|word| !word.is_empty());
    let words: Vec<&str> = words.take_while(|word| !word.starts_with('#')).collect();

    if words.iter().any(|word| word.len() > MAX_WORD_BYTES) {
        return Err(format!("a word is longer than {MAX_WORD_BYTES} bytes"));
    }
    Ok(words)
}

fn set_seconds(setting: &mut Option<u32>, words: &[&str]) -> Result<(), String> {
    let seconds = words.join(" ").parse().ok().filter(|seconds| *seconds <= MAX_SECONDS && setting.is_none());
    *setting = Some(seconds.ok_or_else(|| format!("expected one number from 0 to {MAX_SECONDS}, without a unit"))?);
    Ok(())
}

fn add_resolvers(resolvers: &mut Vec<SocketAddr>, words: &[&str], zone: &Zone) -> Result<(), String> {
    for word in words {
        let parsed = word.parse().or_else(|_no_port| word.parse().map(|address| SocketAddr::new(address, PORT)));
        let usable = parsed.ok().filter(|it| it.port() != 0 && !it.ip().is_unspecified() && !it.ip().is_multicast());
        let resolver = usable
            .ok_or_else(|| format!("invalid resolver {word:?} (examples: 10.0.0.53, 10.0.0.53:5353, [fd00::53]:53)"))?;

        if resolver == SocketAddr::new(zone.server(), PORT) {
            return Err(format!("{word} is the cluster's own DNS address, which would be a forwarding loop"));
        }
        if resolvers.len() == MAX_UPSTREAMS {
            return Err(format!("more than {MAX_UPSTREAMS} resolvers"));
        }
        resolvers.push(resolver);
    }
    Ok(())
}

/// Fully qualified and in lower case.
pub(super) fn parse_name(word: &str) -> Result<Name, String> {
    if word.parse::<IpAddr>().is_ok() {
        return Err(format!("expected a name, but {word} is an address"));
    }

    let is_plain = word.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte));
    let labels = word.strip_suffix('.').unwrap_or(word).split('.').map(str::as_bytes);
    let name = Name::from_labels(labels).ok().filter(|_| is_plain).map(|name| name.to_lowercase());
    name.ok_or_else(|| format!("invalid name {word:?}; use ASCII letters, digits, - and _ between the dots"))
}

fn parse_pattern(word: &str) -> Result<Name, String> {
    let Some(suffix) = word.strip_prefix("*.") else { return parse_name(word) };
    parse_name(suffix)?.prepend_label("*").map_err(|error| format!("invalid name {word:?}: {error}"))
}

fn outside(name: Name, zone: &Zone) -> Result<Name, String> {
    if zone.contains(&name) {
        return Err(format!("{name} is a cluster name, which cannot be overridden; create a Service instead"));
    }
    Ok(name)
}

/// `name` and its parents, the longest first.
fn suffixes(name: &Name) -> impl Iterator<Item = Name> {
    (1..=name.iter().len()).rev().map(|labels| name.trim_to(labels))
}

pub(super) fn strip_suffix(name: &Name, suffix: &Name) -> Option<Name> {
    let kept = suffix.zone_of(name).then(|| name.iter().len() - suffix.iter().len())?;
    Name::from_labels(name.iter().take(kept)).ok()
}

#[cfg(test)]
mod tests;

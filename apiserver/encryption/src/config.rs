//! Upstream's `EncryptionConfiguration`: which resources are sealed with whose keys. Pure.

use std::collections::BTreeSet;
use std::time::Duration;

use anyhow::{Context, anyhow, bail, ensure};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use quorate_api::config_file;
use quorate_raft_store::{KeySource, SealKey};
use serde::Deserialize;

use super::kms::Service;

const DEFAULT_TIMEOUT: Duration = Duration::from_secs(3);

/// One item of `resources`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Group {
    /// Of the store's keys.
    pub(crate) prefixes: Vec<Vec<u8>>,
    /// The first seals, all open.
    pub(crate) providers: Vec<Provider>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Provider {
    /// The first seals; `identity` has none. Whichever cipher is named, the store's is used (docs/decisions/0020).
    Keys(Vec<SealKey>),
    Service(Service),
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
struct File {
    api_version: String,
    kind: String,
    resources: Vec<WrittenGroup>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct WrittenGroup {
    resources: Vec<String>,
    providers: Vec<WrittenProvider>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase", rename_all_fields = "camelCase", deny_unknown_fields)]
enum WrittenProvider {
    Identity {},
    Aescbc { keys: Vec<WrittenKey> },
    Aesgcm { keys: Vec<WrittenKey> },
    Secretbox { keys: Vec<WrittenKey> },
    Kms { api_version: Option<String>, name: String, endpoint: String, timeout: Option<String> },
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct WrittenKey {
    name: String,
    secret: String,
}

pub(crate) fn parse(text: &str) -> anyhow::Result<Vec<Group>> {
    // The error of serde quotes the value, which may be a key.
    let masked = |error: serde_json::Error| error.to_string().split('"').step_by(2).collect::<Vec<_>>().join("…");
    let file = config_file::load(text, |text| File::deserialize(config_file::document(text)?).map_err(masked));
    let file = file.map_err(anyhow::Error::msg)?;
    let is_known = file.api_version == "apiserver.config.k8s.io/v1" && file.kind == "EncryptionConfiguration";
    ensure!(is_known, "expected an EncryptionConfiguration of apiserver.config.k8s.io/v1");
    ensure!(!file.resources.is_empty(), "it names no resources");
    let mut groups = Vec::new();
    for (index, written) in file.resources.into_iter().enumerate() {
        groups.push(group(written, &groups).with_context(|| format!("resources[{index}]"))?);
    }
    let mut names = BTreeSet::new();
    for (service, _) in services(&groups) {
        ensure!(names.insert(&service.name), "two kms providers are called {}", service.name);
    }
    Ok(groups)
}

/// With whether each is to seal.
pub(crate) fn services(groups: &[Group]) -> Vec<(&Service, bool)> {
    let providers = groups.iter().flat_map(|group| group.providers.iter().enumerate());
    let services = providers.filter_map(|(index, provider)| match provider {
        Provider::Service(service) => Some((service, index == 0)),
        Provider::Keys(_) => None,
    });
    services.collect()
}

fn group(written: WrittenGroup, earlier: &[Group]) -> anyhow::Result<Group> {
    ensure!(!written.resources.is_empty() && !written.providers.is_empty(), "resources and providers are required");
    let mut prefixes = Vec::new();
    for resource in &written.resources {
        let own = prefix(resource)?;
        let is_masked =
            earlier.iter().flat_map(|group| &group.prefixes).any(|wide| *wide != own && own.starts_with(wide));
        ensure!(!is_masked, "{resource} is masked by an earlier wildcard: put it before that");
        prefixes.push(own);
    }
    Ok(Group { prefixes, providers: written.providers.into_iter().map(provider).collect::<anyhow::Result<_>>()? })
}

fn prefix(resource: &str) -> anyhow::Result<Vec<u8>> {
    if resource == "*.*" {
        return Ok(Vec::new());
    }
    let mut named = resource.strip_prefix("*.").unwrap_or(resource).bytes();
    let is_name = !resource.is_empty() && named.all(|byte| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'.' | b'-'));
    ensure!(is_name, "invalid resource {resource:?}: write secrets, widgets.example.com, *.apps, *. or *.*");
    let is_alias = matches!(resource.split_once('.'), Some((_, "events.k8s.io" | "extensions")));
    ensure!(!is_alias, "nothing is stored as {resource}: name the group that it is stored in");
    let prefix = crate::settings::prefix(resource);
    Ok(prefix.strip_suffix(b"*/").unwrap_or(&prefix).to_vec())
}

fn provider(written: WrittenProvider) -> anyhow::Result<Provider> {
    match written {
        WrittenProvider::Identity {} => Ok(Provider::Keys(Vec::new())),
        WrittenProvider::Aescbc { keys } | WrittenProvider::Aesgcm { keys } => with_keys(&keys, &[16, 24, 32]),
        WrittenProvider::Secretbox { keys } => with_keys(&keys, &[32]),
        WrittenProvider::Kms { api_version, name, endpoint, timeout } => {
            ensure!(api_version.as_deref() == Some("v2"), "kms provider {name}: only apiVersion v2 is supported");
            let Some(path) = endpoint.strip_prefix("unix://").filter(|path| path.starts_with('/')) else {
                bail!("kms provider {name}: expected an endpoint such as unix:///run/kms.sock");
            };
            let socket = path.strip_prefix("/@").map_or_else(|| path.to_owned(), |name| format!("\0{name}"));
            let timeout = timeout.map_or(Ok(DEFAULT_TIMEOUT), |text| quorate_api::duration::non_negative(&text));
            let timeout = timeout.map_err(|why| anyhow!("kms provider {name}: timeout: {why}"))?;
            ensure!(!name.is_empty() && !timeout.is_zero(), "a kms provider needs a name, and a timeout above 0");
            Ok(Provider::Service(Service { name, socket, timeout }))
        }
    }
}

fn with_keys(keys: &[WrittenKey], lengths: &[usize]) -> anyhow::Result<Provider> {
    ensure!(!keys.is_empty(), "a provider has no keys");
    let keys = keys.iter().map(|WrittenKey { name, secret }| {
        let secret = STANDARD.decode(secret.trim()).ok().filter(|secret| lengths.contains(&secret.len()));
        let secret = secret.with_context(|| format!("key {name}: expected {lengths:?} random bytes in base64"))?;
        Ok(SealKey::lasting(&secret, Vec::new())?.given_by(KeySource::Configuration))
    });
    keys.collect::<anyhow::Result<_>>().map(Provider::Keys)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn told(groups: &[(&str, &str)]) -> String {
        let groups =
            groups.iter().map(|(names, providers)| format!("{{resources: [{names}], providers: [{providers}]}}"));
        let groups = groups.collect::<Vec<_>>().join(", ");
        match parse(&format!(
            "apiVersion: apiserver.config.k8s.io/v1\nkind: EncryptionConfiguration\nresources: [{groups}]"
        )) {
            Ok(groups) => String::from_utf8(groups[0].prefixes.join(&b'|')).unwrap(),
            Err(error) => error.root_cause().to_string(),
        }
    }

    #[test]
    fn resources_become_prefixes_and_faults_show_no_key() {
        let clear = "{identity: {}}";
        assert_eq!(told(&[("secrets, '*.apps', '*.', '*.*'", clear)]), "local/core/secrets/|local/apps/|local/core/|");
        assert_eq!(
            told(&[("'*.'", clear), ("pods", clear)]),
            "pods is masked by an earlier wildcard: put it before that"
        );
        assert_eq!(
            told(&[("'*'", clear)]),
            r#"invalid resource "*": write secrets, widgets.example.com, *.apps, *. or *.*"#
        );
        for (provider, refusal) in [
            ("", "resources and providers are required"),
            ("{aescbc: {keys: [{name: a, secret: c2hvcnQ=}]}}", "key a: expected [16, 24, 32] random bytes in base64"),
            ("{aescbc: {keys: [c2hvcnQ=]}}", "invalid type: string …, expected struct WrittenKey"),
            ("{aescbc: {keys: [c2hvcnQ=}}", "invalid YAML at line 3, column 64"),
            ("{kms: {name: a, endpoint: 'unix:///a'}}", "kms provider a: only apiVersion v2 is supported"),
        ] {
            assert_eq!(told(&[("secrets", provider)]), refusal);
        }
    }
}

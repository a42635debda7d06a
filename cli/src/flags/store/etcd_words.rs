//! Where etcd finds its flags beside the command line: in variables named `ETCD_…`, or in a file of its own form. Either becomes
//! flags, so that there is one definition of them.

use std::path::Path;

use serde_json::Value;

use crate::flags::origins::Origins;

/// The file's sections, and where their keys are flags by another name.
const SECTIONS: [(&str, &[(&str, &str)]); 4] = [
    ("client-transport-security", &[("allowed-hostname", "client-cert-allowed-hostname")]),
    (
        "peer-transport-security",
        &[
            ("cert-file", "peer-cert-file"),
            ("key-file", "peer-key-file"),
            ("client-cert-file", "peer-client-cert-file"),
            ("client-key-file", "peer-client-key-file"),
            ("client-cert-auth", "peer-client-cert-auth"),
            ("trusted-ca-file", "peer-trusted-ca-file"),
            ("auto-tls", "peer-auto-tls"),
            ("allowed-cn", "peer-cert-allowed-cn"),
            ("allowed-hostname", "peer-cert-allowed-hostname"),
            ("skip-client-san-verification", "peer-skip-client-san-verification"),
        ],
    ),
    ("discovery-config", &[("endpoints", "discovery-endpoints"), ("token", "discovery-token")]),
    ("socket-options", &[("reuse-port", "socket-reuse-port"), ("reuse-address", "socket-reuse-address")]),
];
/// A number that is one of these is one of nanoseconds there.
const TIMES: [&str; 2] = ["watch-progress-notify-interval", "experimental-watch-progress-notify-interval"];
const PREFIX: &str = "ETCD_";
pub(crate) const FILE_VARIABLE: &str = "ETCD_CONFIG_FILE";

/// Names and values of flags, and what was found beside them.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Found {
    pub(crate) flags: Vec<(String, String)>,
    pub(crate) notes: Vec<String>,
    pub(crate) origins: Origins,
}

/// From variables of the process. `is_known` says which flags there are, `is_named` which the command line has.
pub(crate) fn of_variables(
    variables: impl Iterator<Item = (String, String)>,
    is_known: impl Fn(&str) -> bool,
    is_named: impl Fn(&str) -> bool,
) -> Found {
    let mut found = Found::default();
    for (variable, value) in variables.filter(|(_, value)| !value.is_empty()) {
        let Some(name) = variable.strip_prefix(PREFIX) else { continue };
        let name = name.to_lowercase().replace('_', "-");
        if name == "config" {
            found.notes.push(format!("{variable} is ignored: name the file with --config or {FILE_VARIABLE}"));
        } else if !is_known(&name) {
            found.notes.push(format!("{variable}: there is no flag --{name}"));
        } else if is_named(&name) {
            found.notes.push(format!("{variable} is ignored: the command line has --{name}"));
        } else {
            found.origins.insert(&name, &value, variable);
            found.flags.push((name, value));
        }
    }
    found.flags.sort();
    found.notes.sort();
    found
}

/// As for etcd, variables count only without a file.
pub(crate) fn ignored_beside(path: &Path, variables: &[(String, String)]) -> Vec<String> {
    let given = variables.iter().filter(|(name, value)| name.starts_with(PREFIX) && !value.is_empty());
    let ignored = given.filter(|(name, _)| name != FILE_VARIABLE);
    ignored.map(|(name, _)| format!("{name} is ignored: flags are read from {}", path.display())).collect()
}

/// From a file for `--config-file`. Keys that there are not are passed over there, and told here.
pub(crate) fn of_file(path: &Path, text: &str, is_known: impl Fn(&str) -> bool) -> Result<Found, String> {
    let file = crate::flags::yaml_file::flags(text)?;
    let mut found = Found::default();
    for (key, value) in file.values {
        let section = SECTIONS.iter().find(|(section, _)| *section == key);
        let entries = match (section, value) {
            (Some((_, names)), Value::Object(entries)) => {
                let named = |key: String| names.iter().find(|(own, _)| *own == key).map(|(_, flag)| (*flag).to_owned());
                let line = |inner: &str| file.lines[&format!("{key}.{inner}")];
                entries.into_iter().map(|(key, value)| (line(&key), named(key.clone()).unwrap_or(key), value)).collect()
            }
            (Some(_), Value::Null) => Vec::new(),
            (_, value) => vec![(file.lines[&key], key, value)],
        };
        for (line, name, value) in entries {
            let Some(text) = text_of(&name, &value).map_err(|why| format!("line {line}: {why}"))? else { continue };
            if is_known(&name) && name != "config" {
                found.origins.insert(&name, &text, format!("{}, line {line}", path.display()));
                found.flags.push((name, text));
            } else {
                found.notes.push(format!("{}: there is no flag for {name}", path.display()));
            }
        }
    }
    Ok(found)
}

/// Nothing for what is left empty.
fn text_of(name: &str, value: &Value) -> Result<Option<String>, String> {
    let text = match value {
        Value::Null => return Ok(None),
        // etcd's file gives these in nanoseconds.
        Value::String(number) if TIMES.contains(&name) && number.parse::<u64>().is_ok() => {
            format!("{}ms", number.parse::<u64>().unwrap_or_default() / 1_000_000)
        }
        value => crate::flags::yaml_file::scalar_text(value).ok_or_else(|| format!("{name}: expected a value"))?,
    };
    Ok(Some(text).filter(|text| !text.is_empty()))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn pairs(pairs: &[(&str, &str)]) -> Vec<(String, String)> {
        pairs.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect()
    }

    #[test]
    fn variables_are_flags_that_the_command_line_does_not_have() {
        let variables = [
            ("PATH", "/bin"),
            ("ETCDCTL_API", "3"),
            ("ETCD_NAME", "a"),
            ("ETCD_DATA_DIR", "/var/lib/etcd"),
            ("ETCD_CORS", ""),
            ("ETCD_UNSUPPORTED_ARCH", "arm64"),
        ];
        let is_known = |name: &str| ["name", "data-dir", "cors"].contains(&name);
        let found = of_variables(pairs(&variables).into_iter(), is_known, |name| name == "data-dir");
        let notes = [
            "ETCD_DATA_DIR is ignored: the command line has --data-dir",
            "ETCD_UNSUPPORTED_ARCH: there is no flag --unsupported-arch",
        ];
        assert_eq!((found.flags, found.notes), (pairs(&[("name", "a")]), notes.map(str::to_owned).to_vec()));
    }

    #[test]
    fn files_have_sections_and_times_in_nanoseconds() {
        let text = "name: a\ndata-dir:\ncors: ''\nlog-outputs: [stderr]\nnonsense: 1\nwatch-progress-notify-interval: 5000000000\n\
                    client-transport-security:\n  cert-file: c\n  client-cert-auth: true\n\
                    peer-transport-security:\n  cert-file: p\n  allowed-cn:\n";
        let found = of_file(Path::new("f"), text, |name| name != "nonsense").unwrap();
        let flags = [
            ("cert-file", "c"),
            ("client-cert-auth", "true"),
            ("log-outputs", "stderr"),
            ("name", "a"),
            ("peer-cert-file", "p"),
            ("watch-progress-notify-interval", "5000ms"),
        ];
        assert_eq!(found.origins.of("peer-cert-file"), Some("f, line 11"));
        assert_eq!((found.flags, found.notes), (pairs(&flags), vec!["f: there is no flag for nonsense".to_owned()]));
        assert!(of_file(Path::new("f"), "name: {a: 1}", |_| true).is_err());
    }
}

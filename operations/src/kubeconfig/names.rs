//! Names by which the kubeconfigs of several clusters can be merged.
//!
//! kubectl keeps only the first cluster, user and context of each name, so all three carry the cluster's name. The
//! context `USER@quorate` of earlier releases stays, and stays the current one.

use std::path::Path;

use quorate_api::kubeconfig::{Kubeconfig, Section};
use serde_json::json;

use super::{CLUSTER, USER};

/// Whether Quorate gives a cluster entry this name.
pub fn is_ours(entry: &str) -> bool {
    entry.split('/').next() == Some(CLUSTER)
}

/// Whether `entry` is the second name that [`Naming::Aliased`] has given the file's cluster.
pub fn is_alias(file: &Kubeconfig, entry: &str) -> bool {
    let authority = |name| file.get(Section::Cluster, name).map(|fields| &fields["certificate-authority-data"]);

    // Users edit the address, and `--insecure-skip-tls-verify` removes the CA.
    name_of(entry).is_some() && authority(CLUSTER).is_some_and(|own| own.is_null() || Some(own) == authority(entry))
}

fn name_of(entry: &str) -> Option<&str> {
    entry.strip_prefix(CLUSTER)?.strip_prefix('/')
}

/// How a member names the entries of the kubeconfig that it writes.
#[derive(Debug, PartialEq, Eq)]
pub enum Naming {
    /// Only the names of earlier releases.
    Plain,
    /// Those, which scripts rely on, and a second name for each entry.
    Aliased(String),
    /// As by [`with_name`].
    Renamed(String),
}

impl Naming {
    /// An existing file keeps its form. Earlier releases refuse to replace one with a second cluster, so an upgrade that
    /// added it could not be rolled back.
    pub fn of(path: &Path, name: Option<&str>) -> Self {
        let file = Kubeconfig::parse(&std::fs::read(path).unwrap_or_default()).unwrap_or_default();
        let held = file.entries(Section::Cluster).find_map(|(entry, _)| name_of(entry));
        let has_plain = file.get(Section::Cluster, CLUSTER).is_some();

        match (held, has_plain) {
            (Some(held), true) => Self::Aliased(name.unwrap_or(held).to_owned()),
            (Some(held), false) => Self::Renamed(held.to_owned()),
            (None, true) => Self::Plain,
            (None, false) => name.map_or(Self::Plain, |name| Self::Aliased(name.to_owned())),
        }
    }

    pub(super) fn apply(&self, text: String) -> anyhow::Result<String> {
        match self {
            Self::Plain => Ok(text),
            Self::Aliased(name) => with_aliases(&text, name),
            Self::Renamed(name) => with_name(&text, name),
        }
    }
}

/// The second entries are YAML aliases, so that `grep` and `sed` still find one address, one CA and one key.
fn with_aliases(text: &str, name: &str) -> anyhow::Result<String> {
    let cluster = json!(format!("{CLUSTER}/{name}"));
    let user = json!(format!("{USER}/{name}"));

    let mut file = Kubeconfig::parse(text.as_bytes())?;
    file.add(Section::Context, name, json!({"cluster": cluster, "user": user}));

    let anchored = file
        .to_yaml()
        .replacen("\n- cluster:\n", "\n- cluster: &cluster\n", 1)
        .replacen("\n  user:\n", "\n  user: &user\n", 1)
        .replacen("\ncontexts:\n", &format!("\n- cluster: *cluster\n  name: {cluster}\ncontexts:\n"), 1);
    Ok(format!("{anchored}- name: {user}\n  user: *user\n"))
}

/// Gives a kubeconfig of one context the further context `name`.
pub fn with_name(text: &str, name: &str) -> anyhow::Result<String> {
    let original = Kubeconfig::parse(text.as_bytes())?;
    let suffix = if name == CLUSTER { String::new() } else { format!("/{name}") };
    let cluster = format!("{CLUSTER}{suffix}");
    let user = format!("{}{suffix}", original.current(Section::Context)["user"].as_str().unwrap_or_default());
    let context = json!({"cluster": cluster, "user": user});

    let mut named = Kubeconfig::default();
    named.add(Section::Cluster, &cluster, original.current(Section::Cluster).clone());
    named.add(Section::User, &user, original.current(Section::User).clone());
    named.add(Section::Context, original.current_context(), context.clone());
    if name != original.current_context() {
        named.add(Section::Context, name, context);
    }
    named.use_context(original.current_context());

    Ok(named.to_yaml())
}

//! Names by which the kubeconfigs of several clusters can be merged.
//!
//! kubectl keeps only the first cluster, user and context of each name, so all three carry the cluster's name. The
//! cluster `eu` has the entries `quorate/eu` and `USER/eu`, and the context `eu`. Without a name it has `quorate` and
//! `USER`. The current context is `USER@quorate` in either case.

use std::path::Path;

use quorate_api::kubeconfig::{Kubeconfig, Section};
use serde_json::json;

use super::CLUSTER;

/// Whether Quorate gives a cluster entry this name.
pub fn is_ours(entry: &str) -> bool {
    entry.split('/').next() == Some(CLUSTER)
}

/// Whether `entry` is a second name of the file's cluster `quorate`, as in the files that release 0.3.0 wrote.
pub fn is_alias(file: &Kubeconfig, entry: &str) -> bool {
    let authority = |name| file.get(Section::Cluster, name).map(|fields| &fields["certificate-authority-data"]);

    // Users edit the address, and `--insecure-skip-tls-verify` removes the CA.
    name_of(entry).is_some() && authority(CLUSTER).is_some_and(|own| own.is_null() || Some(own) == authority(entry))
}

fn name_of(entry: &str) -> Option<&str> {
    entry.strip_prefix(CLUSTER)?.strip_prefix('/')
}

/// The name of a cluster's entry.
pub fn cluster_entry(name: Option<&str>) -> String {
    name.map_or_else(|| CLUSTER.to_owned(), |name| format!("{CLUSTER}/{name}"))
}

/// The cluster entries to write to `path`. An existing file keeps those that it has, since scripts may name them.
pub(super) fn cluster_entries(path: &Path, name: Option<&str>) -> Vec<String> {
    let file = Kubeconfig::parse(&std::fs::read(path).unwrap_or_default()).unwrap_or_default();
    let entries = file.entries(Section::Cluster).map(|(entry, _)| entry);
    let held: Vec<String> = entries.filter(|entry| is_ours(entry)).map(str::to_owned).collect();

    if held.is_empty() { vec![cluster_entry(name)] } else { held }
}

/// Lists the cluster and the user of a kubeconfig under each of `cluster_entries`. The current context uses the first.
pub fn rename(text: &str, cluster_entries: &[String]) -> anyhow::Result<String> {
    let original = Kubeconfig::parse(text.as_bytes())?;
    let current = original.current_context();
    let user = original.current(Section::Context)["user"].as_str().unwrap_or_default();

    let mut renamed = Kubeconfig::default();
    for (index, cluster) in cluster_entries.iter().enumerate() {
        let name = name_of(cluster);
        let user = name.map_or_else(|| user.to_owned(), |name| format!("{user}/{name}"));
        renamed.add(Section::Cluster, cluster, original.current(Section::Cluster).clone());
        renamed.add(Section::User, &user, original.current(Section::User).clone());

        let context = json!({"cluster": cluster, "user": user});
        if index == 0 {
            renamed.add(Section::Context, current, context.clone());
        }
        if let Some(name) = name.filter(|name| *name != current) {
            renamed.add(Section::Context, name, context);
        }
    }
    renamed.use_context(current);

    Ok(renamed.to_yaml())
}

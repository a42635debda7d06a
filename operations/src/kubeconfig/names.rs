//! Names by which the kubeconfigs of several clusters can be merged.
//!
//! kubectl keeps only the first cluster, user and context of each name, so all three carry the cluster's name. The
//! context `USER@quorate` of earlier releases stays, and stays the current one.

use std::path::Path;

use quorate_api::kubeconfig::{Kubeconfig, Section};
use serde_json::json;

use super::CLUSTER;

/// Whether Quorate gives a cluster entry this name.
pub fn is_ours(entry: &str) -> bool {
    entry.split('/').next() == Some(CLUSTER)
}

/// The name that [`with_name`] has given the file's cluster.
pub fn name_in(path: &Path) -> Option<String> {
    let file = Kubeconfig::parse(&std::fs::read(path).ok()?).ok()?;
    let entry = file.entries(Section::Cluster).next()?.0;

    Some(entry.strip_prefix(CLUSTER)?.strip_prefix('/')?.to_owned())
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

//! The name server and search path that a node gives its pods.

use std::net::IpAddr;
use std::path::Path;

use anyhow::{Context, Result};
use serde::Deserialize;

/// A name with fewer dots is tried in the search path first.
const NDOTS: usize = 5;

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Resolver {
    pub(super) cluster_dns: IpAddr,
    cluster_domain: String,
}

impl Resolver {
    /// From what the node has learned when it joined, wherever the members' flags came from.
    pub(super) fn of_node(data_dir: &Path) -> Result<Self> {
        let path = data_dir.join("membership.json");
        let read = || anyhow::Ok(serde_json::from_slice(&std::fs::read(&path)?)?);

        read().with_context(|| format!("cannot read the cluster's DNS settings from {}", path.display()))
    }

    /// The absolute names that a pod of `namespace` asks for, in order.
    pub(super) fn candidates(&self, host: &str, namespace: &str) -> Vec<String> {
        if host.ends_with('.') {
            return vec![host.to_owned()];
        }

        let domain = &self.cluster_domain;
        let mut names = vec![
            format!("{host}.{namespace}.svc.{domain}."),
            format!("{host}.svc.{domain}."),
            format!("{host}.{domain}."),
        ];

        let position = if host.matches('.').count() < NDOTS { names.len() } else { 0 };
        names.insert(position, format!("{host}."));
        names
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_searched_as_in_a_pod() {
        let resolver = Resolver { cluster_dns: [10, 43, 0, 10].into(), cluster_domain: "corp".to_owned() };
        let names = |host| resolver.candidates(host, "shop");

        assert_eq!(names("db-0.db"), ["db-0.db.shop.svc.corp.", "db-0.db.svc.corp.", "db-0.db.corp.", "db-0.db."]);
        assert_eq!(names("web.example."), ["web.example."]);
        assert_eq!(names("a.b.c.d.e.f")[0], "a.b.c.d.e.f.");
    }
}

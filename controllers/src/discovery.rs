//! Which resources exist right now, built in or defined by users.

use kube::Discovery;
use kube::discovery::{Scope, verbs};

use crate::kind::ResourceType;

/// A resource and what can be done with it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Found {
    pub(crate) resource: ResourceType,
    pub(crate) listable: bool,
    pub(crate) watchable: bool,
    pub(crate) deletable: bool,
}

/// One reading of discovery.
#[derive(Debug)]
pub(crate) struct Catalog {
    /// Every kind in its most stable version. Subresources are left out.
    pub(crate) found: Vec<Found>,
    /// Groups and versions that list no resource, as those of an unavailable aggregated server do.
    pub(crate) empty_versions: Vec<(String, String)>,
}

pub(crate) async fn discover(client: &kube::Client) -> Result<Vec<Found>, kube::Error> {
    Ok(catalog(client).await?.found)
}

pub(crate) async fn catalog(client: &kube::Client) -> Result<Catalog, kube::Error> {
    let discovery = match Discovery::new(client.clone()).run_aggregated().await {
        Ok(discovery) => discovery,
        Err(error) => {
            tracing::debug!(%error, "no aggregated discovery, asking group by group");
            Discovery::new(client.clone()).run().await?
        }
    };
    let mut found: Vec<Found> = discovery
        .groups()
        .flat_map(|group| group.resources_by_stability())
        .map(|(resource, can)| Found {
            listable: can.supports_operation(verbs::LIST),
            watchable: can.supports_operation(verbs::WATCH),
            deletable: can.supports_operation(verbs::DELETE),
            resource: ResourceType {
                group: resource.group.into(),
                version: resource.version.into(),
                plural: resource.plural.into(),
                kind: resource.kind.into(),
                namespaced: can.scope == Scope::Namespaced,
            },
        })
        .collect();
    found.sort_by(|a, b| a.resource.cmp(&b.resource));

    let mut empty_versions = Vec::new();
    for group in discovery.groups_alphabetical() {
        let empty = group.versions().filter(|version| group.versioned_resources(version).is_empty());
        empty_versions.extend(empty.map(|version| (group.name().to_owned(), version.to_owned())));
    }

    Ok(Catalog { found, empty_versions })
}

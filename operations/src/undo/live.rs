//! Reads what a plan depends on from the running cluster.

use std::collections::BTreeSet;

use anyhow::Context;
use futures::future::BoxFuture;
use futures::{StreamExt, TryStreamExt, stream};
use quorate_reflector::client::{Client, Resource, text};

use super::kinds::Kinds;
use super::past::Item;
use super::plan::{Live, Wanted, owners};

/// Requests at a time.
pub(crate) const PARALLEL: usize = 16;
pub(crate) const VOLUMES: Resource = Resource::new("v1", "persistentvolumes", "PersistentVolume");
const NAMESPACES: Resource = Resource::new("v1", "namespaces", "Namespace");

pub fn read<'a>(
    client: &'a Client,
    kinds: &'a Kinds,
    items: Vec<Item>,
) -> BoxFuture<'a, anyhow::Result<(Vec<Wanted>, Live)>> {
    Box::pin(async move {
        let wanted: Vec<Wanted> = items.into_iter().filter(|item| !item.object.is_null()).map(Wanted::new).collect();
        let mut live = Live::default();
        let reads = wanted.iter().filter(|wanted| !wanted.is_transient()).map(|wanted| async move {
            let found = client.get(&wanted.path()).await.with_context(|| format!("cannot read {wanted}"))?;
            anyhow::Ok(found.map(|found| (wanted.uid().to_owned(), found)))
        });
        let found: Vec<_> = stream::iter(reads.collect::<Vec<_>>()).buffered(PARALLEL).try_collect().await?;
        live.objects = found.into_iter().flatten().collect();
        let mut seen: BTreeSet<&str> = wanted.iter().map(Wanted::uid).collect();
        // What the caller may not read stays unknown.
        for object in wanted.iter().filter(|wanted| !wanted.is_transient()) {
            for owner in owners(&object.object).iter().filter(|owner| seen.insert(text(owner, "/uid"))) {
                let found = match kinds.of_owner(owner) {
                    Some(kind) => {
                        let namespace = if kind.is_namespaced { object.namespace() } else { "" };
                        client.get(&kind.resource.path(namespace, text(owner, "/name"))).await
                    }
                    None => Ok(None),
                };
                live.owners.extend(found.ok().map(|found| (text(owner, "/uid").to_owned(), found)));
            }
            if let Some(volume) = object.volume() {
                live.volumes
                    .extend(client.get(&VOLUMES.path("", volume)).await.ok().map(|found| (volume.to_owned(), found)));
            }
        }
        if let Some(namespace) = wanted.iter().map(Wanted::namespace).find(|namespace| !namespace.is_empty()) {
            live.namespace = client.get(&NAMESPACES.path("", namespace)).await.ok();
        }
        Ok((wanted, live))
    })
}

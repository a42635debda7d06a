//! Reads what has the names of the wanted objects today.
//!
//! A kind with many or large objects is listed: that takes fewer requests, and a list bypasses the member's block cache,
//! which reading each object would fill. The others, and those whose list fails, are read one by one.

use std::collections::BTreeMap;

use anyhow::Context;
use futures::{StreamExt, stream};
use quorate_reflector::client::{Client, Pages};

use super::{Facts, Live, PARALLEL, is_unreadable};
use crate::undo::object::{Wanted, name};
use crate::undo::stash::{Stash, batch_len};

pub(super) async fn read(client: &Client, Facts { wanted, live, stash, .. }: &mut Facts) -> anyhow::Result<()> {
    let mut by_collection = BTreeMap::<String, Vec<&Wanted>>::new();
    for wanted in wanted.iter().filter(|wanted| !wanted.is_transient()) {
        by_collection.entry(wanted.resource.collection(wanted.namespace())).or_default().push(wanted);
    }

    let mut single = Vec::new();
    for (collection, all) in by_collection {
        let page_size = batch_len(all.iter().map(|wanted| &wanted.object));
        let pages = Pages::new(&collection, "", page_size);
        if page_size == all.len() || !list(client, pages, &all, live, stash).await? {
            single.extend(all);
        }
    }

    let mut rest = single.as_slice();
    while !rest.is_empty() {
        let batch;
        (batch, rest) = rest.split_at(batch_len(rest.iter().map(|wanted| &wanted.object)));
        get(client, batch, live, stash).await?;
    }
    Ok(())
}

/// Returns false, and leaves `live` as it is, if a page cannot be read.
async fn list(
    client: &Client,
    mut pages: Pages,
    all: &[&Wanted],
    live: &mut Live,
    stash: &Stash,
) -> anyhow::Result<bool> {
    let by_name: BTreeMap<&str, &Wanted> = all.iter().map(|wanted| (wanted.name(), *wanted)).collect();
    let mut found = BTreeMap::new();

    while let Some(request) = pages.request() {
        let Ok(page) = client.request(&request).await.and_then(|page| pages.advance(page)) else { return Ok(false) };
        for mut object in page {
            let Some(wanted) = by_name.get(name(&object)) else { continue };
            for key in ["apiVersion", "kind"] {
                object[key] = wanted.object[key].clone();
            }
            found.insert(wanted.uid().to_owned(), stash.stow(object)?);
        }
    }

    live.objects.append(&mut found);
    Ok(true)
}

async fn get(client: &Client, batch: &[&Wanted], live: &mut Live, stash: &Stash) -> anyhow::Result<()> {
    let paths: Vec<String> = batch.iter().map(|wanted| wanted.path()).collect();
    let reads: Vec<_> = paths.iter().map(|path| client.get(path)).collect();
    let answers: Vec<_> = stream::iter(reads).buffered(PARALLEL).collect().await;

    for (wanted, answer) in batch.iter().zip(answers) {
        let former = wanted.uid().to_owned();
        match answer {
            Ok(None) => {}
            Ok(Some(found)) => {
                live.objects.insert(former, stash.stow(found)?);
            }
            Err(error) if is_unreadable(&error) => {
                live.unreadable.insert(former, error.message().to_owned());
            }
            Err(error) => return Err(error).with_context(|| format!("cannot read {wanted}")),
        }
    }
    Ok(())
}

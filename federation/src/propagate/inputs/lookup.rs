//! Looks for a member's own object before the hub adopts it. The watches show only copies.

use std::time::Duration;

use super::claims::{self, Holdings};
use super::kinds::{Kind, ObjectKey};
use super::served;
use crate::client::Error;
use crate::propagate::link::{Link, Lookup, Observed};

/// How often a failed lookup is repeated, and one that found data, since a user may scale or delete that object.
const INTERVAL: Duration = Duration::from_secs(2);

/// What a member's object means for placement.
pub(crate) fn classify(
    kind: &Kind,
    key: &ObjectKey,
    object: &Observed,
    holdings: &Holdings,
    is_foreign: bool,
) -> Lookup {
    // Objects of built-in kinds are looked up only if their templates use claims.
    if kind.definition.is_none() || holdings.depend_on(key, true, object) {
        Lookup::Data { replicas: object.replicas, is_foreign }
    } else if is_foreign {
        Lookup::NoData
    } else {
        Lookup::Copy
    }
}

/// Answers the link's lookups until it is dropped.
pub(crate) async fn serve(link: &Link) {
    let due = || -> Vec<ObjectKey> {
        let copies = link.copies.lock();
        let open = copies.lookups.iter().filter(|(_, lookup)| !matches!(lookup, Lookup::NoData | Lookup::Copy));
        open.map(|(key, _)| key.clone()).collect()
    };

    loop {
        for key in due() {
            let found = Box::pin(look_up(link, &key)).await.unwrap_or_else(|error| Lookup::Failed(error.to_string()));
            let old = link.copies.lock().lookups.get_mut(&key).map(|known| std::mem::replace(known, found.clone()));
            if old.is_some_and(|old| old != found) {
                link.hub.mark(|dirty| dirty.site(&key.namespace, &link.name));
            }
        }

        let repeats = !due().is_empty();
        tokio::select! {
            () = link.look_up.notified() => {}
            () = link.rest.env().clock.sleep(INTERVAL), if repeats => {}
        }
    }
}

async fn look_up(link: &Link, key: &ObjectKey) -> Result<Lookup, Error> {
    let kind = link.hub.catalog.borrow().get(&key.kind).cloned();
    let Some(kind) = kind else { return Ok(Lookup::Pending) };
    let kind = served::negotiate(link, &kind).await?;
    let Some(live) = link.rest.get(&kind.path(key)).await? else { return Ok(Lookup::NoData) };

    let is_foreign = !link.is_source_of(key, &live);
    let holdings = Box::pin(claims::inspect(link, &key.namespace)).await?;
    Ok(classify(&kind, key, &Observed::new(&kind, live)?.0, &holdings, is_foreign))
}

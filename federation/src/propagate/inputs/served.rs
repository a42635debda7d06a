//! Finds a version of a custom kind for a member whose own definition lacks the one that the hub stores.

use std::sync::Arc;
use std::time::Duration;

use serde_json::Value;

use super::kinds::{DEFINITIONS, Kind};
use crate::client::{Error, items, text};
use crate::propagate::link::{Link, Listing};

/// How often the definitions are read again while a kind is not served.
const INTERVAL: Duration = Duration::from_secs(5);
/// A version that works is reviewed less often, in case the member has been upgraded.
const ROUNDS_PER_REVIEW: u32 = 60;

fn served(definition: &Value) -> impl Iterator<Item = &str> {
    items(definition, "/spec/versions").iter().filter(|version| version["served"] == true).map(|it| text(it, "/name"))
}

/// Without a conversion webhook, the versions of an object differ only in `apiVersion`.
fn common_version<'a>(hub: &'a Value, member: &Value) -> Option<&'a str> {
    let is_convertible = hub["spec"]["conversion"]["strategy"] != "Webhook";
    served(hub).find(|version| is_convertible && served(member).any(|own| own == *version))
}

/// The kind in a version that both serve, or else as it is.
pub(crate) async fn negotiate(link: &Link, kind: &Arc<Kind>) -> Result<Arc<Kind>, Error> {
    let Some(path) = kind.definition.as_ref().map(|name| DEFINITIONS.path("", name)) else {
        return Ok(Arc::clone(kind));
    };
    let qualified = |version: &str| format!("{}/{version}", kind.resource.group());

    let member = link.rest.get(&path).await?.unwrap_or_default();
    if member.is_null() || served(&member).any(|version| kind.resource.api_version == qualified(version)) {
        return Ok(Arc::clone(kind));
    }

    let hub = link.hub.rest.get(&path).await?.unwrap_or_default();
    Ok(common_version(&hub, &member).map_or_else(|| Arc::clone(kind), |version| kind.in_version(&qualified(version))))
}

/// Keeps the link's versions current until it is dropped.
pub(crate) async fn follow(link: &Link) {
    for round in (0..ROUNDS_PER_REVIEW).cycle() {
        link.rest.env().clock.sleep(INTERVAL).await;
        let catalog = Arc::clone(&link.hub.catalog.borrow());
        let unserved: Vec<_> = {
            let copies = link.copies.lock();
            let is_missing = |listing: &Listing| matches!(listing, Listing::Failed(error) if error.is_not_found());
            let kinds = copies
                .kinds
                .iter()
                .filter(|(id, listing)| is_missing(listing) || round == 0 && copies.versions.contains_key(*id));
            kinds.filter_map(|(id, _)| catalog.get(id).cloned()).collect()
        };

        for kind in unserved {
            // The copies report that their kind is not served, and the next round tries again.
            let Ok(chosen) = Box::pin(negotiate(link, &kind)).await else { continue };
            let versions = &mut link.copies.lock().versions;
            versions.remove(&kind.id);
            versions.extend((chosen != kind).then(|| (Arc::clone(&kind.id), chosen.resource.api_version.to_string())));
            link.wake.notify_one();
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_version_must_be_served_by_both_and_need_no_webhook() {
        let definition = |old: bool, new: bool| json!({"spec": {"versions": [{"name": "v1", "served": new}, {"name": "v1beta1", "served": old}]}});
        let member = definition(true, false);
        let mut hub = definition(true, true);
        assert_eq!(common_version(&hub, &member), Some("v1beta1"));
        assert_eq!(common_version(&definition(false, true), &member), None);

        hub["spec"]["conversion"] = json!({"strategy": "Webhook"});
        assert_eq!(common_version(&hub, &member), None);
    }
}

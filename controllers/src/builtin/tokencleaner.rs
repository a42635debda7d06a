//! Bootstrap tokens end with their time: an expired one opens nothing any more, and only lies about.

use std::time::Duration;

use jiff::{SignedDuration, Timestamp};
use quorate_api::name::ObjectKey;

use crate::control_loop::Pure;
use crate::informer::{Cache, Change};
use crate::kind::Kind;
use crate::objects::{Projected, Secret};
use crate::plan::{Action, Delete, Plan, Target};

pub(crate) fn controller() -> Pure {
    Pure {
        name: "token_cleaner",
        kind: Kind::Secret,
        account: "token-cleaner",
        component: "token-cleaner",
        wakes,
        plan: |pass, key| {
            let Some(secret) = pass.cache.secrets.get(key) else { return Plan::nothing() };
            // Steps of the wall clock are left out: a token that is deleted stays gone when the clock is corrected.
            let skipped = SignedDuration::from_secs(pass.grace.skipped_seconds(secret.created()));
            plan(&secret, pass.now.checked_sub(skipped).unwrap_or(pass.now))
        },
    }
}

fn wakes(_cache: &Cache, change: &Change) -> Vec<ObjectKey> {
    match change {
        Change::Secret(delta) if delta.new.is_some() => vec![delta.key.clone()],
        _ => Vec::new(),
    }
}

fn plan(secret: &Secret, now: Timestamp) -> Plan {
    let Some(expiration) = secret.data.expiration.as_ref().filter(|_| secret.kind == Secret::TYPE) else {
        return Plan::nothing();
    };
    let until = std::str::from_utf8(&expiration.0).ok().and_then(|text| text.parse::<Timestamp>().ok());
    match until {
        Some(until) if until > now => {
            let left = Duration::try_from(until.duration_since(now)).unwrap_or_default();
            Plan::waiting(left)
        }
        // An end that cannot be read counts as past, as it does where tokens are let in.
        Some(_) | None => {
            let target = Target::namespaced(Kind::Secret.resource(), secret.namespace(), secret.name());
            Plan::of(vec![Action::Delete(Delete::of(target, Some(secret.uid().to_owned())))])
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn secret(kind: &str, expiration: Option<&str>) -> Secret {
        let text = expiration.map(|text| k8s_openapi::ByteString(text.as_bytes().to_vec()));
        let metadata = json!({"name": "bootstrap-token-x", "namespace": "kube-system", "uid": "u"});
        serde_json::from_value(json!({"metadata": metadata, "type": kind, "data": {"expiration": text}})).unwrap()
    }

    #[test]
    fn a_token_goes_when_its_time_is_over() {
        let now: Timestamp = "2026-01-01T00:00:00Z".parse().unwrap();
        let planned = |kind: &str, expiration| plan(&secret(kind, expiration), now);
        let waiting = planned(Secret::TYPE, Some("2026-01-01T00:01:00Z"));
        assert_eq!(waiting, Plan::waiting(Duration::from_secs(60)));
        assert_eq!(planned(Secret::TYPE, None), Plan::nothing());
        assert_eq!(planned("Opaque", Some("2025-01-01T00:00:00Z")), Plan::nothing());
        for over in ["2026-01-01T00:00:00Z", "soon"] {
            let ended = planned(Secret::TYPE, Some(over));
            let [Action::Delete(delete)] = &ended.actions[..] else { panic!("{ended:?}") };
            assert_eq!((delete.target.name.as_str(), delete.uid.as_deref()), ("bootstrap-token-x", Some("u")));
        }
    }
}

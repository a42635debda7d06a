//! An annotation of a Node makes its agent delete or move the data of a `quorate-local` volume. Only a client that could have that
//! data deleted through the PersistentVolume may write one; the node itself answers in it. This is no plugin, and always on.

use quorate_api::object::Object;
use quorate_api::quorate::volumes::holdings::HOLDING_PREFIX;
use quorate_api::quorate::volumes::node::{DELETE_PREFIX, PURGE_PREFIX, REQUEST_PREFIX, TRASH_PREFIX};
use quorate_api::quote::quote;
use quorate_api::status::Status;
use quorate_apiserver_auth::authorize::Authorizer;
use quorate_apiserver_pki::attributes::{Attributes, Decision};

use super::{AdmissionRequest, forbidden};

/// What precedes the volume's name, and the annotation's effect on the volume's data.
const GUARDED: [(&str, &str); 5] = [
    (DELETE_PREFIX, "deletes"),
    (PURGE_PREFIX, "deletes"),
    (REQUEST_PREFIX, "moves"),
    (TRASH_PREFIX, "locates"),
    (HOLDING_PREFIX, "locates"),
];
/// Deleting the object alone leaves the data of a retained volume; with `patch` its reclaim policy can be changed.
const VERBS: [&str; 2] = ["delete", "patch"];

pub(super) async fn validate(
    request: &AdmissionRequest<'_>,
    node: &Object,
    authorizer: &Authorizer,
) -> Result<(), Status> {
    if request.identity.node_name() == Some(node.name()) {
        return Ok(());
    }
    let is_changed = |key: &str, value: &str| request.old.and_then(|old| old.annotation(key)) != Some(value);
    let annotations = node.annotations();
    let changed = annotations.iter().filter(|(key, value)| is_changed(key, value));
    let guarded: Vec<_> = changed
        .filter_map(|(key, _)| {
            GUARDED.into_iter().find_map(|(prefix, effect)| Some((key, key.strip_prefix(prefix)?, effect)))
        })
        .collect();
    for (key, name, effect) in guarded {
        for verb in VERBS {
            let right = Attributes { name, ..Attributes::resource(request.identity, verb, "", "persistentvolumes") };
            if authorizer.authorize(&right).await != Decision::Allow {
                let (user, volume) = (quote(&request.identity.user), quote(name));
                let why = format!(
                    "the annotation {key} {effect} a volume's data, and user {user} cannot {verb} \
                     PersistentVolume {volume}; leave the annotation as it is"
                );
                return Err(forbidden(request, Some(node), &why));
            }
        }
    }
    Ok(())
}

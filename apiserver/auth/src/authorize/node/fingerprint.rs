//! Recognises a later version of a pod that refers to the same objects, without decoding it.

use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};

use quorate_api::codec::scan;
use quorate_apiserver_storage::Stored;

/// Is part of the names of the status's only fields that refer to objects.
const CLAIM_STATUS: &str = "esourceClaimStatus";

/// A hash of a pod's uid and spec; the mirror annotation cannot change.
///
/// A client that forges a collision only keeps the node from reading what the new spec adds.
#[derive(Clone, Copy, Debug)]
pub(super) struct Fingerprint {
    spec_bytes: usize,
    hash: u64,
}

impl Fingerprint {
    /// None for a pod whose status names device claims.
    pub(super) fn of(pod: &Stored) -> Option<Self> {
        let spec_bytes = scan::find(pod.behind_metadata(), "spec")?.end;
        Some(Self { spec_bytes, hash: hash(pod, spec_bytes)? })
    }

    pub(super) fn matches(self, pod: &Stored) -> bool {
        hash(pod, self.spec_bytes) == Some(self.hash)
    }
}

fn hash(pod: &Stored, spec_bytes: usize) -> Option<u64> {
    let (spec, status) = pod.behind_metadata().split_at_checked(spec_bytes)?;
    if std::str::from_utf8(status).ok()?.contains(CLAIM_STATUS) {
        return None;
    }

    Some(BuildHasherDefault::<DefaultHasher>::default().hash_one((pod.uid()?, spec)))
}

#[cfg(test)]
mod tests {
    use quorate_api::object::Object;
    use quorate_apiserver_storage::stored::{HeaderFields, encode};
    use quorate_raft_store::Revision;
    use serde_json::{Value, json};

    use super::*;

    fn pod(pointer: &str, value: Value) -> Stored {
        let pod = json!({"metadata": {"name": "p", "uid": "u"}, "spec": {"nodeName": "n"}, "status": {}});
        let mut pod = Object::from_value(pod).unwrap();
        pod.set(pointer, value).unwrap();

        Stored::from_parts("k".into(), encode(&pod, &HeaderFields::default()).into(), Revision(1)).unwrap()
    }

    #[test]
    fn only_versions_with_the_same_references_match() {
        let known = Fingerprint::of(&pod("/status/phase", json!("Pending"))).unwrap();

        for (pointer, value, matches) in [
            ("/status/phase", json!("Running"), true),
            ("/metadata/labels/a", json!("b"), true),
            ("/metadata/uid", json!("v"), false),
            ("/spec/nodeName", json!("m"), false),
            ("/spec/volumes", json!([{"secret": {"secretName": "s"}}]), false),
            ("/status/resourceClaimStatuses", json!([{"resourceClaimName": "c"}]), false),
            ("/status/extendedResourceClaimStatus", json!({"resourceClaimName": "c"}), false),
        ] {
            assert_eq!(known.matches(&pod(pointer, value)), matches, "{pointer}");
        }
    }
}

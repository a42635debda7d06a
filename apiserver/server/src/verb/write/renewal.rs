//! The short path of a node's heartbeat: an update of its Lease that changes only `spec.renewTime`.
//!
//! The stored Lease is valid, so defaults, field managers and validation would change nothing but two times. Admission
//! runs as for any write, and the commit compares the revision that was read. Whatever is unusual takes the full path.

pub(crate) mod stream;

use bytes::Bytes;
use quorate_api::object::{MANAGED_FIELDS, Object};
use quorate_api::route::RequestInfo;
use quorate_api::status::Status;
use quorate_api::time::Time;
use quorate_apiserver_admission::Operation;
use quorate_apiserver_storage::Stored;
use quorate_raft_store::Consistency;
use serde_json::{Map, Value, json};

use super::{Writer, open};
use crate::fairness::Unseat;
use crate::renewals::repeat;
use crate::request::stages::Stage;

const RENEW_TIME: &str = "renewTime";
/// Keeps a full batch within one transaction.
const LEASE_BYTES_MAX: usize = 4 << 10;

/// What the request asks for.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Asked<'a> {
    MergePatch(&'a Value),
    Whole(&'a Object),
}

pub(crate) fn is_node_lease(info: &RequestInfo) -> bool {
    info.resource == "leases" && info.namespace == "kube-node-lease" && info.group == "coordination.k8s.io"
}

impl Writer<'_> {
    /// `None` if the write has not happened, and must take the full path.
    pub(crate) async fn renew(&self, asked: Asked<'_>) -> Result<Option<Stored>, Status> {
        let (call, server) = (self.call, &self.call.server);
        if !is_node_lease(&call.info) || !self.subresource.is_empty() || self.dry_run || call.fence.is_some() {
            return Ok(None);
        }
        let (manager, now, memory) = (call.manager(), server.env().clock.now(), &server.renewals().memory);
        let request = asked.without_time(&manager);
        let last = request.as_ref().and_then(|(request, time)| Some((memory.take(self.name, request, now)?, *time)));
        let prepared = match last {
            Some((stored, time)) => self.repeated(stored, time).await?,
            None => Box::pin(self.decoded(asked, &manager)).await?,
        };
        let renewed = self.commit_renewal(prepared).await?;
        if let Some(((request, _), renewed)) = request.zip(renewed.as_ref()) {
            memory.put(self.name, &request, renewed.clone(), now);
        }
        Ok(renewed)
    }

    /// Takes the Lease that was read, and its new value.
    async fn commit_renewal(&self, prepared: Option<(Stored, Bytes)>) -> Result<Option<Stored>, Status> {
        let (call, server) = (self.call, &self.call.server);
        let Some((stored, value)) = prepared else { return Ok(None) };
        call.stages.pass(Stage::Admitted);
        let Some(answered) = server.renewals().submit(&stored, value.clone(), None) else { return Ok(None) };
        let unknown = |_stopped| Err(Status::timeout("the member stopped while the Lease was being written", 0));
        let committed = async { answered.await.unwrap_or_else(unknown) };
        if let Some(unseat) = call.parts.extensions.get::<Unseat>() {
            unseat.now();
        }
        let _waiting = server.renewals().capacity.waiting(&server.env().clock);
        let Some(revision) = server.measured("update", self.row, committed).await? else { return Ok(None) };
        call.stages.pass(Stage::Committed);
        open(stored.key, value, revision).map(Some)
    }

    /// The Lease that was read, and its new value.
    async fn decoded(&self, asked: Asked<'_>, manager: &str) -> Result<Option<(Stored, Bytes)>, Status> {
        let stored =
            self.call.server.storage().get(&self.row.home, self.namespace, self.name, Consistency::Local).await?;
        let Some(stored) = stored.filter(|stored| stored.value().len() <= LEASE_BYTES_MAX && !stored.is_deleting())
        else {
            return Ok(None);
        };
        let mut old = self.at_this_level(&stored).await?;
        old.decode_managers();
        let Some(mut new) = renewed(&old, asked, manager, Time::from_timestamp(self.call.now())) else {
            return Ok(None);
        };
        // A copy, without the encoder's spare room.
        Ok(self.is_admitted(&old, &mut new).await?.then(|| (stored, Bytes::copy_from_slice(&self.encode(&new)))))
    }

    /// The same for a request that repeats the one that has written `stored`.
    async fn repeated(&self, stored: Stored, time: &str) -> Result<Option<(Stored, Bytes)>, Status> {
        let Some(value) = repeat::with_times(&stored, time, &format!("{:.0}", self.call.now())) else {
            return Ok(None);
        };
        let old = self.outline(&stored)?;
        Ok(self.is_admitted(&old, &mut old.clone()).await?.then_some((stored, value)))
    }

    /// Selectors and the built-in plugins read no more of a Lease whose other fields stay.
    fn outline(&self, stored: &Stored) -> Result<Object, Status> {
        let labels: Map<String, Value> = stored.labels().map(|(key, value)| (key.to_owned(), value.into())).collect();
        let outline = json!({"metadata": {"name": self.name, "namespace": self.namespace, "labels": labels}});
        Object::from_value(outline).map_err(Status::internal)
    }

    /// A refusal may be due to an outdated read, which the full path repeats.
    async fn is_admitted(&self, old: &Object, new: &mut Object) -> Result<bool, Status> {
        let (admission, request) =
            (self.call.server.admission(), self.admission(Operation::Update, self.name, Some(old)));
        Ok(!admission.has_webhook_or_policy(&request, new).await?
            && admission.admit(&request, Some(new)).await == Ok(false))
    }
}

impl<'a> Asked<'a> {
    /// A text that is equal for requests that differ only in their time, and that time.
    fn without_time(self, manager: &str) -> Option<(String, &'a str)> {
        let Self::MergePatch(patch) = self else { return None };
        let time = patch["spec"][RENEW_TIME].as_str().filter(|time| is_canonical(time))?;
        // A precondition holds only once.
        patch["metadata"]["resourceVersion"].is_null().then_some(())?;
        let text = serde_json::to_string(&(patch, manager)).ok()?;
        let (before, after) = text.split_once(time).filter(|(before, _)| before.ends_with("\"renewTime\":\""))?;
        (!after.contains(time)).then(|| ([before, after].concat(), time))
    }
}

/// What the full path would store, if the request only moves `renewTime` and its manager is the Lease's only one.
fn renewed(old: &Object, asked: Asked<'_>, manager: &str, now: Time) -> Option<Object> {
    let time = match asked {
        Asked::MergePatch(patch) => patch.pointer("/spec/renewTime")?,
        Asked::Whole(object) => object.get("/spec/renewTime")?,
    };
    let mut new = old.clone();
    let before = std::mem::replace(new.as_map_mut().get_mut("spec")?.get_mut(RENEW_TIME)?, time.clone());
    let is_all = match asked {
        Asked::MergePatch(patch) => patch
            .as_object()?
            .iter()
            .all(|(field, value)| new.as_map().get(field).is_some_and(|own| contains(own, value))),
        // This compares the resourceVersion too.
        Asked::Whole(object) => object.as_map() == new.as_map(),
    };
    if !is_all || before == *time || !time.as_str().is_some_and(is_canonical) {
        return None;
    }
    let [entry] = new.metadata_mut().get_mut(MANAGED_FIELDS)?.as_array_mut()?.as_mut_slice() else { return None };
    let manager = if manager.is_empty() { "unknown" } else { manager };
    let is_own = entry["manager"] == manager && entry["operation"] == "Update" && entry["subresource"].is_null();
    if !is_own || entry["fieldsV1"]["f:spec"]["f:renewTime"].is_null() {
        return None;
    }
    entry["time"] = serde_json::to_value(now).ok()?;
    Some(new)
}

/// Whether merging `patch` into `value` changes nothing.
fn contains(value: &Value, patch: &Value) -> bool {
    match (value, patch) {
        (Value::Object(value), Value::Object(patch)) => {
            patch.iter().all(|(field, patch)| value.get(field).is_some_and(|own| contains(own, patch)))
        }
        _ => !patch.is_null() && value == patch,
    }
}

/// A `MicroTime` as it is stored. Earlier years include the zero time, which is stored as absent.
fn is_canonical(text: &str) -> bool {
    text.parse::<jiff::Timestamp>().is_ok_and(|time| time.as_second() > 0 && format!("{time:.6}") == text)
}

#[cfg(test)]
mod tests {
    use super::*;

    const LATER: &str = "2026-01-01T00:00:10.000000Z";

    fn lease() -> Object {
        let entry = json!({"manager": "kubelet", "operation": "Update", "fieldsV1": {"f:spec": {"f:renewTime": {}}}});
        let metadata = json!({"name": "n", "resourceVersion": "5", "managedFields": [entry]});
        let spec = json!({"holderIdentity": "n", "renewTime": "2026-01-01T00:00:00.000000Z"});
        Object::from_value(json!({"metadata": metadata, "spec": spec})).unwrap()
    }

    #[test]
    fn anything_but_a_new_time_takes_the_full_path() {
        let now = Time::from_timestamp(LATER.parse().unwrap());
        let is_short = |patch: Value, manager| renewed(&lease(), Asked::MergePatch(&patch), manager, now).is_some();
        assert!(is_short(json!({"spec": {"holderIdentity": "n", "renewTime": LATER}}), "kubelet"));
        assert!(!is_short(json!({"spec": {"renewTime": LATER}}), "kubectl"));
        for patch in [
            json!({"spec": {"holderIdentity": "other", "renewTime": LATER}}),
            json!({"spec": {"holderIdentity": null, "renewTime": LATER}}),
            json!({"spec": {"renewTime": "2026-01-01T00:00:10Z"}}),
            json!({"spec": {"renewTime": "2026-01-01T00:00:00.000000Z"}}),
            json!({"spec": {"renewTime": LATER}, "metadata": {"resourceVersion": "4"}}),
            json!({"spec": {"renewTime": LATER}, "metadata": {"labels": {"a": "b"}}}),
        ] {
            assert!(!is_short(patch.clone(), "kubelet"), "{patch}");
        }
        let mut whole = lease();
        whole.set("/spec/renewTime", LATER).unwrap();
        assert!(renewed(&lease(), Asked::Whole(&whole), "kubelet", now).is_some());
        whole.set_resource_version(Some("4"));
        assert!(renewed(&lease(), Asked::Whole(&whole), "kubelet", now).is_none());
    }
}

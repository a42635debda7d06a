//! The proxy's state and decisions, without I/O: what the operator has done, and what the active fault does to a request.
//!
//! Every decision is one that an API server may take during a failover. In particular, a read is stale only if its
//! `resourceVersion` permits that, and a write is never acknowledged without being committed.

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};

use quorate_api::query::Query;
use quorate_api::resource::Verb;
use quorate_api::route::RequestInfo;
use quorate_reflector::client::{items, text};
use serde_json::Value;

use crate::spec::operator::{ApiFault, ApiFaultKind};
use crate::trace::{ObjectName, Write, resource_name};

/// Of writes, created objects and deleted objects, each.
const MAX_RECORDED: usize = 100_000;
const LEASES: &str = "leases.coordination.k8s.io";

/// A request of the operator.
pub(super) struct Call {
    info: RequestInfo,
    query: Query,
    resource: String,
}

impl Call {
    pub(super) fn new(method: &str, path: &str, query: &str) -> Self {
        let query = Query::parse(query);
        let info = RequestInfo::parse(&method, path, &query);
        Self { resource: resource_name(&info.resource, &info.group), info, query }
    }

    /// Leader election, events and access reviews go on in an idle operator, and are not part of its result.
    pub(super) fn is_background(&self) -> bool {
        matches!(self.resource.as_str(), LEASES | "events" | "events.events.k8s.io")
            || matches!(self.info.group.as_str(), "authentication.k8s.io" | "authorization.k8s.io")
    }

    pub(super) fn is_write(&self) -> bool {
        !matches!(self.verb(), None | Some(Verb::Get | Verb::List | Verb::Watch))
            && !matches!(self.info.subresource.as_str(), "exec" | "attach" | "portforward" | "proxy" | "token")
            && !self.query.has("dryRun")
    }

    pub(super) fn is_watch(&self) -> bool {
        self.verb() == Some(Verb::Watch) && !self.is_background()
    }

    fn verb(&self) -> Option<Verb> {
        self.info.action.verb()
    }

    fn title(&self) -> String {
        format!("{} {}", self.info.action.as_str(), self.info.path)
    }

    fn resource_version(&self) -> Option<u64> {
        self.query.get("resourceVersion").parse().ok()
    }

    /// The path of the resource's objects in all namespaces.
    fn collection(&self) -> String {
        let RequestInfo { group, version, resource, .. } = &self.info;
        if group.is_empty() {
            format!("/api/{version}/{resource}")
        } else {
            format!("/apis/{group}/{version}/{resource}")
        }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Decision {
    Forward,
    /// Note the current revision as that of the stale replica, then forward.
    FreezeReplica,
    ListAt(u64),
    /// As a server without the WatchList feature does. Clients then fall back to a list.
    RefuseStreamingList,
    Expired,
    Conflict,
    Throttle,
    Disconnect,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Phase {
    /// Its write has not come.
    Armed,
    Active,
    /// Of `staleReads`: the operator is connected to the stale replica.
    ServingStale,
    Healed,
}

pub(super) struct Injection {
    pub(super) fault: ApiFault,
    pub(super) phase: Phase,
    /// The successful writes that count towards `atWrite`.
    pub(super) writes: usize,
    /// The write at which it began.
    pub(super) trigger: Option<String>,
    /// Requests or watches that it has affected.
    pub(super) hits: usize,
    pub(super) stale_revision: Option<u64>,
}

struct Watch {
    path: String,
    resource: String,
}

#[derive(Default)]
pub(super) struct Traffic {
    pub(super) injection: Option<Injection>,
    /// The operator is about to be killed, and none of its requests may pass.
    pub(super) is_fenced: bool,
    /// The operator has been asked to retry after a delay.
    pub(super) is_throttled: bool,
    /// Rises with each request, reply and event.
    pub(super) activity: u64,
    pub(super) in_flight: usize,
    pub(super) last_request: String,
    watches: BTreeMap<u64, Watch>,
    /// The paths of watches that a fault has ended, until the operator opens them again.
    pub(super) awaited_watches: BTreeSet<String>,
    /// The paths whose watches cannot resume before a list.
    expired: BTreeSet<String>,
    /// By name: the collection of each resource that was watched or written.
    pub(super) resources: BTreeMap<String, String>,
    pub(super) writes: Vec<Write>,
    pub(super) created: BTreeMap<String, ObjectName>,
    pub(super) deleted: BTreeMap<String, ObjectName>,
    /// The paths of the Leases that the operator holds.
    pub(super) leases: BTreeSet<String>,
}

fn selects(filter: Option<&String>, resource: &str) -> bool {
    filter.is_none_or(|name| name == resource || resource.split('.').next() == Some(name))
}

impl Traffic {
    /// `revision` is the store's current one.
    pub(super) fn arm(&mut self, fault: &ApiFault, revision: u64) {
        let stale_revision = fault.at_write.is_none().then_some(revision);
        self.injection = Some(Injection {
            fault: fault.clone(),
            phase: Phase::Armed,
            writes: 0,
            trigger: None,
            hits: 0,
            stale_revision,
        });

        if fault.at_write.is_none() {
            self.activate(None);
        }
    }

    fn activate(&mut self, trigger: Option<&Call>) {
        let Some(injection) = &mut self.injection else { return };
        injection.phase = Phase::Active;
        injection.trigger = trigger.map(Call::title);
        injection.hits = usize::from(injection.fault.kind.targets_a_write());

        match injection.fault.kind {
            ApiFaultKind::KillOperator => self.is_fenced = true,
            ApiFaultKind::Throttle => self.is_throttled = true,
            ApiFaultKind::BreakWatches => {
                let paths = end_watches(&mut self.watches, injection.fault.watches.as_ref());
                injection.hits = paths.len();
                self.awaited_watches.extend(paths);
            }
            _ => {}
        }
    }

    pub(super) fn phase(&self) -> Option<Phase> {
        self.injection.as_ref().map(|injection| injection.phase)
    }

    /// Delivers the withheld events, or for `relist` discards them.
    pub(super) fn heal(&mut self) {
        let Some(injection) = &mut self.injection else { return };
        if injection.phase == Phase::Active && injection.fault.kind == ApiFaultKind::Relist {
            self.expired = end_watches(&mut self.watches, injection.fault.watches.as_ref());
            self.awaited_watches.extend(self.expired.iter().cloned());
        }

        injection.phase = Phase::Healed;
        self.activity += 1;
    }

    pub(super) fn disarm(&mut self) -> Option<Injection> {
        self.expired.clear();
        self.injection.take()
    }

    pub(super) fn decide(&mut self, call: &Call) -> Decision {
        if self.is_fenced {
            return Decision::Disconnect;
        }
        if call.is_background() {
            return Decision::Forward;
        }

        self.activity += 1;
        self.last_request = call.title();
        match call.verb() {
            Some(Verb::List | Verb::Watch) => self.decide_read(call),
            _ if call.is_write() => self.decide_write(call),
            _ => Decision::Forward,
        }
    }

    fn decide_read(&mut self, call: &Call) -> Decision {
        let is_streaming_list = call.query.flag("sendInitialEvents");
        let resumes = call.is_watch() && !is_streaming_list && call.resource_version().is_some_and(|it| it > 0);
        if resumes && self.expired.contains(&call.info.path) {
            return Decision::Expired;
        }
        self.expired.remove(&call.info.path);

        let is_stale =
            |it: &&mut Injection| it.phase == Phase::ServingStale && selects(it.fault.watches.as_ref(), &call.resource);
        let Some(injection) = self.injection.as_mut().filter(is_stale) else { return Decision::Forward };
        if call.is_watch() {
            return if is_streaming_list { Decision::RefuseStreamingList } else { Decision::Forward };
        }

        let Some((oldest, revision)) = call.resource_version().zip(injection.stale_revision) else {
            return Decision::Forward;
        };
        let is_exact = match call.query.get("resourceVersionMatch") {
            "" => oldest > 0 && call.query.has("limit"),
            other => other == "Exact",
        };
        if is_exact || oldest > revision || !call.query.get("continue").is_empty() {
            return Decision::Forward;
        }

        Decision::ListAt(revision)
    }

    fn decide_write(&mut self, call: &Call) -> Decision {
        let decision = match self.due(call) {
            None | Some(ApiFaultKind::KillOperator | ApiFaultKind::LoseReply) => return Decision::Forward,
            // To a create, 409 would say that the object exists.
            Some(ApiFaultKind::Conflict) if call.verb() == Some(Verb::Create) => return Decision::Forward,
            Some(ApiFaultKind::Conflict) => Decision::Conflict,
            Some(ApiFaultKind::Throttle) => Decision::Throttle,
            Some(ApiFaultKind::StaleReads) => Decision::FreezeReplica,
            Some(_) => Decision::Forward,
        };

        self.activate(Some(call));
        decision
    }

    /// The fault that has been waiting for this write.
    fn due(&self, call: &Call) -> Option<ApiFaultKind> {
        let Injection { fault, phase, writes, .. } = self.injection.as_ref()?;
        (*phase == Phase::Armed && selects(fault.to.as_ref(), &call.resource) && writes + 1 >= fault.at_write?)
            .then_some(fault.kind)
    }

    /// Records a successful write. Returns whether the operator may have the reply.
    pub(super) fn committed(&mut self, call: &Call, reply: &Value) -> bool {
        if call.resource == LEASES && !text(reply, "/spec/holderIdentity").is_empty() {
            let name = text(reply, "/metadata/name");
            self.leases
                .insert(format!("/apis/coordination.k8s.io/v1/namespaces/{}/leases/{name}", call.info.namespace));
        }
        if call.is_background() {
            return true;
        }

        self.record(call, reply);
        let is_lost = matches!(self.due(call), Some(ApiFaultKind::KillOperator | ApiFaultKind::LoseReply));
        if is_lost {
            self.activate(Some(call));
        }
        if let Some(injection) = self.injection.as_mut().filter(|it| selects(it.fault.to.as_ref(), &call.resource)) {
            injection.writes += 1;
        }

        !is_lost
    }

    fn record(&mut self, call: &Call, reply: &Value) {
        self.resources.entry(call.resource.clone()).or_insert_with(|| call.collection());
        if self.writes.len() < MAX_RECORDED {
            self.writes.push(Write { verb: call.info.action.as_str().to_owned(), resource: call.resource.clone() });
        }

        let journal = match call.verb() {
            Some(Verb::Create) if call.info.subresource.is_empty() => &mut self.created,
            Some(Verb::Delete | Verb::DeleteCollection) => &mut self.deleted,
            _ => return,
        };
        let namespace = if call.resource == "namespaces" { "" } else { &call.info.namespace };

        // The reply is the object, a Status with its details, or a list of objects.
        let listed = items(reply, "/items").iter().map(|object| &object["metadata"]);
        for identity in listed.chain([&reply["metadata"], &reply["details"]]) {
            let uid = text(identity, "/uid");
            if !uid.is_empty() && journal.len() < MAX_RECORDED {
                let name = text(identity, "/name").to_owned();
                journal.insert(
                    uid.to_owned(),
                    ObjectName { resource: call.resource.clone(), namespace: namespace.to_owned(), name },
                );
            }
        }
    }

    pub(super) fn count_hit(&mut self) {
        if let Some(injection) = &mut self.injection {
            injection.hits += 1;
        }
    }

    /// Returns the watch's id.
    pub(super) fn open_watch(&mut self, call: &Call) -> u64 {
        self.resources.entry(call.resource.clone()).or_insert_with(|| call.collection());
        self.awaited_watches.remove(&call.info.path);

        self.activity += 1;
        self.watches.insert(self.activity, Watch { path: call.info.path.clone(), resource: call.resource.clone() });
        self.activity
    }

    pub(super) fn close_watch(&mut self, id: u64) {
        self.watches.remove(&id);
    }

    pub(super) fn is_open(&self, id: u64) -> bool {
        self.watches.contains_key(&id)
    }

    pub(super) fn watched_paths(&self) -> BTreeSet<String> {
        self.watches.values().map(|watch| watch.path.clone()).collect()
    }

    pub(super) fn withholds(&self, id: u64) -> bool {
        let Some((Injection { fault, phase, .. }, watch)) = self.injection.as_ref().zip(self.watches.get(&id)) else {
            return false;
        };
        let is_stalled = *phase == Phase::ServingStale || *phase == Phase::Active && fault.kind.stalls();

        is_stalled && selects(fault.watches.as_ref(), &watch.resource)
    }
}

/// Whether a chunk of a watch, in JSON or protobuf, is one bookmark and nothing else.
pub(super) fn is_bookmark(chunk: &[u8]) -> bool {
    match chunk.split_first_chunk() {
        Some((length, event)) if u32::try_from(event.len()) == Ok(u32::from_be_bytes(*length)) => {
            event.starts_with(b"\x0a\x08BOOKMARK")
        }
        _ => serde_json::from_slice(chunk).is_ok_and(|event: Value| event["type"] == "BOOKMARK"),
    }
}

/// Returns their paths.
fn end_watches(watches: &mut BTreeMap<u64, Watch>, filter: Option<&String>) -> BTreeSet<String> {
    watches.extract_if(.., |_, watch| selects(filter, &watch.resource)).map(|(_, watch)| watch.path).collect()
}

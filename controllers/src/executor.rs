//! Carries out what a plan asked for. The only place that writes.

use std::collections::BTreeSet;
use std::iter::Peekable;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use futures::StreamExt;
use http::{Method, Request};
use kube::core::Status;
use quorate_api::name::ObjectKey;
use quorate_env::clock::Instant;
use quorate_env::{Env, Scope};
use quorate_reflector::client::{Client, typed};
use quorate_reflector::events::{Queue, Recorder};
use serde::Deserialize;
use serde_json::{Value, json};

use crate::informer::{Effect, Write, parse_revision};
use crate::kind::{Kind, ResourceType};
use crate::plan::{Action, Announce, Create, Delete, Event, Patch, PatchKind, Propagation, Target, Words};

/// Who the fields written here belong to.
const FIELD_MANAGER: &str = "kube-controller-manager";
/// Pods of one plan on their way at once.
pub(crate) const PODS_IN_FLIGHT: usize = 64;
/// Events whose repetitions are counted in a series instead of being created again.
const SERIES_MAX: usize = 1024;
/// How long the API may take to answer one call.
const ANSWER_LIMIT: Duration = Duration::from_secs(30);
/// After this long a request that was never answered is carried out no more, if it was not by then.
const FATE_LIMIT: Duration = Duration::from_secs(60);
/// Names tried for one object while they turn out to be taken.
const NAME_TRIES: usize = 8;
/// The random end of a generated name, and what may stand before it (upstream's `SimpleNameGenerator`).
const SUFFIX_LENGTH: usize = 5;
const PREFIX_LENGTH: usize = 63 - SUFFIX_LENGTH;

/// Why a pass ended early.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Failure {
    /// Somebody else wrote first; the cache will show it.
    #[error("conflict: {0}")]
    Conflict(String),
    /// There is an object of this name already.
    #[error("taken: {0}")]
    Taken(String),
    /// The owner is gone or going, or its namespace is: there is nothing left to do.
    #[error("{0}")]
    Moot(String),
    #[error("{message}")]
    Pods { reason: &'static str, message: String },
    #[error("refused: {0}")]
    Refused(String),
    /// Not carried out, but it may go better another time.
    #[error("put off: {0}")]
    Busy(String),
    /// No answer, or one that does not tell whether the write was carried out.
    #[error("no answer: {0}")]
    FateUnknown(String),
}

/// What became of a plan.
#[derive(Debug, Default)]
pub(crate) struct Report {
    /// What the cache must show before the next pass of the same key.
    pub(crate) pending: Vec<Write>,
    /// Creations whose fate is unknown: they must be settled, under the same names, before anything else is created.
    pub(crate) unsettled: Vec<Unsettled>,
    pub(crate) failure: Option<Failure>,
}

/// A creation without an answer.
#[derive(Debug)]
pub(crate) struct Unsettled {
    create: Create,
    since: Instant,
}

/// The metadata of an answer; a Status answers with none.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct Answer {
    metadata: AnswerMetadata,
}

/// The objects of a list.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct Found {
    items: Vec<Answer>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct AnswerMetadata {
    name: String,
    namespace: Option<String>,
    uid: String,
    resource_version: String,
}

/// What is told of on a pod's owner.
#[derive(Clone, Copy, Debug)]
enum Deed {
    Create,
    Delete,
}

/// Writes with the identity of one controller.
pub(crate) struct Executor {
    client: kube::Client,
    /// May list everything.
    reader: kube::Client,
    events: Queue,
    env: Env,
    /// The longest Retry-After that any of its requests was answered with.
    retry_after: Mutex<Duration>,
}

impl Executor {
    /// Starts the task that writes the events of `component`.
    pub(crate) fn start(client: kube::Client, reader: kube::Client, component: &str, env: &Env, scope: &Scope) -> Self {
        let recorder = Recorder::series(Client::new(client.clone(), env.clone()), component, component);
        let events = recorder.aggregating(SERIES_MAX).spawn(&format!("events-{component}"), scope).rate_limited();
        Self { client, reader, events, env: env.clone(), retry_after: Mutex::default() }
    }

    /// A copy whose [`Self::retry_after`] covers one pass.
    pub(crate) fn for_pass(&self) -> Self {
        Self {
            client: self.client.clone(),
            reader: self.reader.clone(),
            events: self.events.clone(),
            env: self.env.clone(),
            retry_after: Mutex::default(),
        }
    }

    pub(crate) fn retry_after(&self) -> MutexGuard<'_, Duration> {
        self.retry_after.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The caller owns the report, so that it knows of the writes so far even after a panic.
    pub(crate) async fn execute(&self, actions: Vec<Action>, report: &mut Report) {
        let mut actions = actions.into_iter().peekable();
        while let Some(action) = actions.next() {
            let creates_pods = matches!(action, Action::CreatePods { .. });
            let reported = matches!(action, Action::WarnOnRefusal { .. });
            let result = match action {
                Action::Patch(first) if Kind::Pod.is(&first.target.resource) => {
                    self.patch_all(pod_patches(first, &mut actions), &mut report.pending).await
                }
                action => self.perform(action, report).await,
            };
            match result {
                Ok(()) => {}
                // What follows says how things stand, refused pods or not.
                Err(failure @ Failure::Pods { .. }) if !reported => report.failure = Some(failure),
                Err(failure @ Failure::Taken(_)) if creates_pods => report.failure = Some(failure),
                Err(failure) => {
                    report.failure = Some(failure);
                    break;
                }
            }
        }
    }

    /// Records the warning of [`Action::WarnOnRefusal`] if the failure is a refusal.
    fn refused(&self, warning: Event, failure: Failure) -> Failure {
        if !matches!(failure, Failure::Refused(_) | Failure::Busy(_)) {
            return failure;
        }
        let (reason, message) = (warning.reason, bare(&failure));
        Event { text: format!("{}: {message}", warning.text), action: reason, ..warning }.record(&self.events);
        Failure::Pods { reason, message }
    }

    async fn patch_all(&self, patches: Vec<Patch>, pending: &mut Vec<Write>) -> Result<(), Failure> {
        let one = |patch: Patch| self.patch(patch);
        let sent = futures::stream::iter(patches.into_iter().map(one)).buffer_unordered(PODS_IN_FLIGHT);
        let mut result = Ok(());
        for outcome in sent.collect::<Vec<_>>().await {
            match outcome {
                Ok(written) => pending.extend(written),
                Err(failure) => result = Err(failure),
            }
        }
        result
    }

    async fn perform(&self, action: Action, report: &mut Report) -> Result<(), Failure> {
        let pending = &mut report.pending;
        match action {
            Action::Create(create) => self.create(create).await.enter(report).map(|_name| ()),
            Action::CreatePods { pods, announce } => self.create_pods(pods, &announce, report).await,
            Action::DeletePods { pods, announce } => self.delete_pods(pods, &announce, pending).await,
            Action::Patch(patch) => self.patch(patch).await.map(|made| pending.extend(made)),
            Action::Replace { target, subresource, body } => {
                self.replace(&target, subresource, &body).await.map(|made| pending.extend(made))
            }
            Action::Delete(delete) => self.delete(&delete).await.map(|made| pending.extend(made)),
            Action::DeleteCollection { resource, namespace } => {
                // Said, because some kinds orphan their dependents when nothing is: all of them go here.
                let options = json!({"propagationPolicy": "Background"});
                let body = Some(("application/json", &options));
                self.send::<Value>(Method::DELETE, &resource.path(Some(&namespace)), body).await.map(|_deleted| ())
            }
            Action::ConfirmOwner { target, uid } => self.confirm_owner(&target, &uid).await,
            Action::ConfirmAbsent { target } => self.confirm_absent(&target).await,
            Action::Event(event) => {
                event.record(&self.events);
                Ok(())
            }
            Action::WarnOnRefusal { action, warning } => {
                Box::pin(self.perform(*action, report)).await.map_err(|why| self.refused(warning, why))
            }
        }
    }

    /// Creates under a name that is known before the call: should no answer come, it can be asked for.
    async fn create(&self, mut create: Create) -> Made {
        let generated = generates_name(&create);
        let mut tries = 0;
        loop {
            if generated {
                self.choose_name(&mut create);
            }
            tries += 1;
            match self.post(&create).await {
                Ok(answer) => {
                    let pending = written(&create.resource, &answer);
                    return Made::Done { name: answer.metadata.name, pending };
                }
                Err(Failure::Taken(_)) if generated && tries < NAME_TRIES => {}
                Err(failure @ Failure::FateUnknown(_)) => {
                    let unsettled = Unsettled { create, since: self.env.clock.now() };
                    return Made::Unsettled { unsettled, failure };
                }
                Err(failure) => return Made::Failed(failure),
            }
        }
    }

    async fn post(&self, create: &Create) -> Result<Answer, Failure> {
        let path = managed(&create.resource.path(create.namespace.as_deref()));
        self.send(Method::POST, &path, Some(("application/json", &create.body))).await
    }

    fn choose_name(&self, create: &mut Create) {
        let prefix = create.body["metadata"]["generateName"].as_str().unwrap_or_default();
        let prefix: String = prefix.chars().take(PREFIX_LENGTH).collect();
        create.body["metadata"]["name"] = json!(format!("{prefix}{}", self.env.random.suffix(SUFFIX_LENGTH)));
    }

    /// Finds out what became of a creation without an answer, by repeating it under its name: whichever of the two was
    /// carried out, there is one object. Gives the creation back if there is still no answer.
    pub(crate) async fn settle(&self, unsettled: Unsettled) -> Result<Option<Write>, Box<Unsettled>> {
        let create = &unsettled.create;
        let old = unsettled.since + FATE_LIMIT <= self.env.clock.now();
        let name = create.body["metadata"]["name"].as_str().unwrap_or_default().to_owned();
        let target = Target { resource: create.resource.clone(), namespace: create.namespace.clone(), name };
        match self.post(create).await {
            Ok(answer) => Ok(written(&create.resource, &answer)),
            Err(Failure::Moot(_) | Failure::Refused(_) | Failure::Pods { .. }) => Ok(None),
            // It is there, or it was made and is gone again.
            Err(Failure::Taken(_)) => match self.find(&target).await {
                Ok(found) => Ok(found.and_then(|found| written(&create.resource, &found))),
                Err(_no_answer) => Err(Box::new(unsettled)),
            },
            Err(Failure::Conflict(_) | Failure::Busy(_) | Failure::FateUnknown(_)) => match self.find(&target).await {
                Ok(Some(found)) => Ok(written(&create.resource, &found)),
                Ok(None) if old => Ok(None),
                Ok(None) | Err(_) => Err(Box::new(unsettled)),
            },
        }
    }

    /// Whether the object of a write of ours has gone: then no watch has to show it any more.
    pub(crate) async fn is_gone(&self, pending: &Write) -> bool {
        let target = Target {
            resource: pending.kind.resource(),
            namespace: pending.key.namespace.clone(),
            name: pending.key.name.clone(),
        };
        self.find(&target).await.is_ok_and(|found| found.is_none_or(|found| found.metadata.uid != pending.uid))
    }

    /// Looks an object up, as the reader: not every controller may get what it may create.
    async fn find(&self, target: &Target) -> Result<Option<Answer>, Failure> {
        let path = target.resource.path(target.namespace.as_deref());
        let request =
            Request::get(format!("{path}?fieldSelector=metadata.name%3D{}", escaped(&target.name))).body(Vec::new());
        let request = request.map_err(|error| Failure::Refused(error.to_string()))?;
        let found: Found = self.answer(&self.reader, request).await?;
        Ok(found.items.into_iter().find(|found| found.metadata.name == target.name))
    }

    /// Upstream's slow start: a batch of 1, then 2, 4 …, each only if the one before went well.
    async fn create_pods(&self, pods: Vec<Create>, announce: &Announce, report: &mut Report) -> Result<(), Failure> {
        let mut pods = pods.into_iter();
        let mut batch = 1;
        loop {
            let now: Vec<Create> = pods.by_ref().take(batch).collect();
            if now.is_empty() {
                return Ok(());
            }
            let one = |pod: Create| async move {
                let name = pod.body["metadata"]["name"].as_str().unwrap_or_default().to_owned();
                (name, self.create(pod).await)
            };
            let made = futures::stream::iter(now.into_iter().map(one)).buffer_unordered(PODS_IN_FLIGHT);
            let mut failure = None;
            for (asked, outcome) in made.collect::<Vec<_>>().await {
                match outcome.enter(report) {
                    Ok(name) => self.announce(announce, Deed::Create, &name, None),
                    Err(quiet @ (Failure::Moot(_) | Failure::FateUnknown(_) | Failure::Taken(_))) => {
                        failure = failure.or(Some(quiet));
                    }
                    Err(error) => {
                        self.announce(announce, Deed::Create, &asked, Some(bare(&error)));
                        failure = Some(Failure::Pods { reason: "FailedCreate", message: bare(&error) });
                    }
                }
            }
            if let Some(failure) = failure {
                return Err(failure);
            }
            batch *= 2;
        }
    }

    async fn delete_pods(
        &self,
        pods: Vec<Delete>,
        announce: &Announce,
        pending: &mut Vec<Write>,
    ) -> Result<(), Failure> {
        let one = |pod: Delete| async move { (pod.target.name.clone(), self.delete(&pod).await) };
        let gone = futures::stream::iter(pods.into_iter().map(one)).buffer_unordered(PODS_IN_FLIGHT);
        let mut failure = None;
        for (name, outcome) in gone.collect::<Vec<_>>().await {
            match outcome {
                Ok(deleted) => {
                    pending.extend(deleted);
                    self.announce(announce, Deed::Delete, &name, None);
                }
                Err(error) => {
                    self.announce(announce, Deed::Delete, &name, Some(bare(&error)));
                    failure = Some(Failure::Pods { reason: "FailedDelete", message: bare(&error) });
                }
            }
        }
        failure.map_or(Ok(()), Err)
    }

    fn announce(&self, announce: &Announce, deed: Deed, pod: &str, failure: Option<String>) {
        let about = announce.about.clone();
        let (reason, verb, done, doing) = match (deed, failure.is_some()) {
            (Deed::Create, false) => ("SuccessfulCreate", "create", "Created", "creating"),
            (Deed::Create, true) => ("FailedCreate", "create", "Created", "creating"),
            (Deed::Delete, false) => ("SuccessfulDelete", "delete", "Deleted", "deleting"),
            (Deed::Delete, true) => ("FailedDelete", "delete", "Deleted", "deleting"),
        };
        let owner =
            format!("{} {}", about.kind.as_deref().unwrap_or_default(), about.name.as_deref().unwrap_or_default());
        let text = match (announce.words, &failure) {
            (Words::Pod, None) => format!("{done} pod: {pod}"),
            (Words::Pod, Some(why)) => format!("Error {doing}: {why}"),
            (Words::Member, None) => format!("{verb} Pod {pod} in {owner} successful"),
            (Words::Member, Some(why)) => format!("{verb} Pod {pod} in {owner} failed error: {why}"),
        };
        Event { about, warning: failure.is_some(), reason, action: reason, text }.record(&self.events);
    }

    async fn patch(&self, patch: Patch) -> Result<Option<Write>, Failure> {
        let content_type = match patch.kind {
            PatchKind::Merge => "application/merge-patch+json",
            PatchKind::Strategic => "application/strategic-merge-patch+json",
        };
        let path = managed(&object_path(&patch.target, patch.subresource));
        let sent = self.send_bytes::<Answer>(Method::PATCH, &path, Some((content_type, patch.body.into_bytes()))).await;
        absent_is_fine(sent.map(|answer| written(&patch.target.resource, &answer)))
    }

    async fn replace(&self, target: &Target, subresource: &str, body: &Value) -> Result<Option<Write>, Failure> {
        let path = managed(&object_path(target, Some(subresource)));
        let sent = self.send::<Answer>(Method::PUT, &path, Some(("application/json", body))).await;
        absent_is_fine(sent.map(|answer| written(&target.resource, &answer)))
    }

    async fn delete(&self, delete: &Delete) -> Result<Option<Write>, Failure> {
        let mut options = json!({"kind": "DeleteOptions", "apiVersion": "v1"});
        if let Some(uid) = &delete.uid {
            options["preconditions"]["uid"] = json!(uid);
        }
        if let Some(version) = &delete.resource_version {
            options["preconditions"]["resourceVersion"] = json!(version);
        }
        if let Some(seconds) = delete.grace_seconds {
            options["gracePeriodSeconds"] = json!(seconds);
        }
        if let Some(propagation) = delete.propagation {
            options["propagationPolicy"] = json!(match propagation {
                Propagation::Background => "Background",
                Propagation::Foreground => "Foreground",
                Propagation::Orphan => "Orphan",
            });
        }
        let path = object_path(&delete.target, None);
        let sent = self.send::<Answer>(Method::DELETE, &path, Some(("application/json", &options))).await;
        let gone = sent.map(|_answer| {
            let key = ObjectKey { namespace: delete.target.namespace.clone(), name: delete.target.name.clone() };
            Write::new(&delete.target.resource, key, delete.uid.clone()?, Effect::Deleted)
        });
        absent_is_fine(gone)
    }

    async fn confirm_owner(&self, target: &Target, uid: &str) -> Result<(), Failure> {
        let found: Value = self.send(Method::GET, &object_path(target, None), None).await?;
        let text = |pointer: &str| found.pointer(pointer).and_then(Value::as_str);
        if text("/metadata/uid") != Some(uid) {
            return Err(Failure::Moot(format!("{} was replaced by another of its name", target.name)));
        }
        if text("/metadata/deletionTimestamp").is_some() {
            return Err(Failure::Moot(format!("{} is being deleted", target.name)));
        }
        Ok(())
    }

    async fn confirm_absent(&self, target: &Target) -> Result<(), Failure> {
        match self.send::<Value>(Method::GET, &object_path(target, None), None).await {
            Ok(_found) => Err(Failure::Moot(format!("{} exists", target.name))),
            Err(Failure::Moot(_)) => Ok(()),
            Err(other) => Err(other),
        }
    }

    async fn send<T: serde::de::DeserializeOwned>(
        &self,
        method: Method,
        path: &str,
        body: Option<(&str, &Value)>,
    ) -> Result<T, Failure> {
        let bytes = body.map(|(_, body)| serde_json::to_vec(body)).transpose();
        let bytes = bytes.map_err(|error| Failure::Refused(error.to_string()))?;
        self.send_bytes(method, path, body.map(|(content_type, _)| content_type).zip(bytes)).await
    }

    async fn send_bytes<T: serde::de::DeserializeOwned>(
        &self,
        method: Method,
        path: &str,
        body: Option<(&str, Vec<u8>)>,
    ) -> Result<T, Failure> {
        let mut request = Request::builder().method(method).uri(path);
        if let Some((content_type, _)) = &body {
            request = request.header(http::header::CONTENT_TYPE, *content_type);
        }
        let bytes = body.map_or_default(|(_, bytes)| bytes);
        let request = request.body(bytes).map_err(|error| Failure::Refused(error.to_string()))?;
        self.answer(&self.client, request).await
    }

    async fn answer<T: serde::de::DeserializeOwned>(
        &self,
        client: &kube::Client,
        request: Request<Vec<u8>>,
    ) -> Result<T, Failure> {
        match self.env.clock.timeout(ANSWER_LIMIT, typed::request(client, request)).await {
            Ok(answer) => answer.map_err(|error| {
                let mut longest = self.retry_after();
                *longest = longest.max(typed::retry_after(&error).unwrap_or_default());
                classify(error)
            }),
            Err(elapsed) => Err(Failure::FateUnknown(elapsed.to_string())),
        }
    }
}

/// What became of one creation.
enum Made {
    Done { name: String, pending: Option<Write> },
    Unsettled { unsettled: Unsettled, failure: Failure },
    Failed(Failure),
}

impl Made {
    /// Enters it into the report; the name of what was made is the result.
    fn enter(self, report: &mut Report) -> Result<String, Failure> {
        match self {
            Self::Done { name, pending } => {
                report.pending.extend(pending);
                Ok(name)
            }
            Self::Unsettled { unsettled, failure } => {
                report.unsettled.push(unsettled);
                Err(failure)
            }
            Self::Failed(failure) => Err(failure),
        }
    }
}

fn generates_name(create: &Create) -> bool {
    let given = |field: &str| create.body["metadata"][field].as_str().is_some_and(|text| !text.is_empty());
    given("generateName") && !given("name")
}

fn managed(path: &str) -> String {
    format!("{path}?fieldManager={FIELD_MANAGER}")
}

pub(crate) fn object_path(target: &Target, subresource: Option<&str>) -> String {
    let below = subresource.map_or_default(|name| format!("/{name}"));
    format!("{}/{}{below}", target.resource.path(target.namespace.as_deref()), escaped(&target.name))
}

/// Names of roles, events and owners may hold `?`, `#` and spaces. No escape helps against a slash: the API reads it as one.
pub(crate) fn escaped(name: &str) -> String {
    let spell = |byte: u8| match byte {
        b'a'..=b'z' | b'A'..=b'Z' | b'0'..=b'9' | b'-' | b'.' | b':' | b'_' => char::from(byte).to_string(),
        _ => format!("%{byte:02X}"),
    };
    name.bytes().map(spell).collect()
}

/// `first` and the patches of other pods that follow it directly.
fn pod_patches(first: Patch, rest: &mut Peekable<std::vec::IntoIter<Action>>) -> Vec<Patch> {
    let mut names = BTreeSet::from([first.target.name.clone()]);
    let mut patches = vec![first];
    while let Some(Action::Patch(patch)) = rest.next_if(|action| {
        matches!(action, Action::Patch(next) if Kind::Pod.is(&next.target.resource) && !names.contains(&next.target.name))
    }) {
        names.insert(patch.target.name.clone());
        patches.push(patch);
    }
    patches
}

fn written(resource: &ResourceType, answer: &Answer) -> Option<Write> {
    let AnswerMetadata { name, namespace, uid, resource_version } = &answer.metadata;
    let key = ObjectKey { namespace: namespace.clone(), name: name.clone() };
    Write::new(resource, key, uid.clone(), Effect::Written(parse_revision(resource_version)))
}

/// Writing to what is gone needs no repetition: the watch tells.
fn absent_is_fine(outcome: Result<Option<Write>, Failure>) -> Result<Option<Write>, Failure> {
    match outcome {
        Err(Failure::Moot(why)) => {
            tracing::debug!(why, "nothing to write to");
            Ok(None)
        }
        other => other,
    }
}

fn classify(error: kube::Error) -> Failure {
    let kube::Error::Api(status) = error else { return Failure::FateUnknown(error.to_string()) };
    if status.is_not_found() || names_ending_namespace(&status) {
        return Failure::Moot(status.message.clone());
    }
    if status.is_already_exists() {
        return Failure::Taken(status.message.clone());
    }
    match status.code {
        409 => Failure::Conflict(status.message.clone()),
        422 if names_another_uid(&status) => Failure::Conflict(status.message.clone()),
        429 | 500 => Failure::Busy(status.message.clone()),
        408 | 501..=599 => Failure::FateUnknown(status.message.clone()),
        _ => Failure::Refused(status.message.clone()),
    }
}

/// A patch that carries the uid of an object since replaced is refused as a change of the uid.
fn names_another_uid(status: &Status) -> bool {
    status.details.iter().flat_map(|details| &details.causes).any(|cause| cause.field == "metadata.uid")
}

fn names_ending_namespace(status: &Status) -> bool {
    let causes = status.details.iter().flat_map(|details| &details.causes);
    causes.into_iter().any(|cause| cause.reason == "NamespaceTerminating")
}

/// The message without the words that sort it.
fn bare(failure: &Failure) -> String {
    match failure {
        Failure::Conflict(text)
        | Failure::Taken(text)
        | Failure::Moot(text)
        | Failure::Refused(text)
        | Failure::Busy(text)
        | Failure::FateUnknown(text) => text.clone(),
        Failure::Pods { message, .. } => message.clone(),
    }
}

//! `GET /quorate/v1/history`: objects as they were, from the member's backups.
//!
//! `?group=&resource=&namespace=&name=` names one object, and `?namespace=` alone a namespace with all that was in it.
//! `at=TIME` asks for the state at that time, and `since=TIME` for that and the later versions. Of a namespace these
//! are summarised, and `volumes=true` adds the PersistentVolumes. A namespace's Events are left out.
//!
//! The caller needs the path, and gets only objects that it may read today. An earlier namespace of the same name may have
//! been another tenant's, so its objects need the right in all namespaces. The answer can take minutes, so it starts at once
//! with white space and reports a failure in its field `error`.
//!
//! The answer is one JSON object, which is streamed from the disk. So that a client can stream it too, the first line ends
//! with the `[` of `items`, each item has a line, and the last line begins with `]`.

mod tenure;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::FutureExt;
use futures::future::BoxFuture;
use http::header::CONTENT_TYPE;
use http::{HeaderValue, Method, Response};
use jiff::Timestamp;
use quorate_api::quorate::routes::HISTORY_PATH;
use quorate_api::status::Status;
use quorate_apiserver_outbound::body::{Body, BodySender, Gone};
use quorate_apiserver_pki::attributes::{Attributes, Decision};
use quorate_apiserver_pki::identity::Identity;
use quorate_apiserver_server::call::Call;
use quorate_apiserver_server::memory;
use quorate_apiserver_server::request::deadline::ReadWithin;
use quorate_apiserver_server::server::Server;
use quorate_apiserver_server::verb::not_allowed;
use quorate_apiserver_storage::{Home, Stored};
use quorate_env::{KeyedSemaphore, blocking};
use quorate_raft_store::Revision;
use serde_json::{Value, json};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use tenure::Tenure;

/// White space keeps the connection open, and shows when the client has gone.
const KEEP_ALIVE: Duration = Duration::from_secs(2);
const ANY: &str = "*";
const VOLUMES: &str = "persistentvolumes";
/// What the stored form of an object contains once its deletion has begun.
pub const DELETION_MARKER: &str = r#""deletionTimestamp":""#;
/// The option of a create that keeps the status of a custom resource, so that its operator never sees it without one.
pub const RESTORE_STATUS: &str = "restoreStatus";
/// Answers that are being made or sent. Each keeps a copy of its objects on the disk.
const ANSWERS_MAX: usize = 2;
/// For making and reading an answer: a client that reads nothing must not keep its permit.
const ANSWER_LIMIT: Duration = Duration::from_hours(1);
/// The items of an answer are read and sent in pieces of about this size.
const PIECE_BYTES: usize = 256 << 10;

/// What the backups are asked.
#[derive(Clone, Debug)]
pub struct Question {
    /// Keys of the store, in which `*` stands for anything between two slashes.
    pub patterns: Vec<String>,
    pub time: Timestamp,
    /// The changes after `time` are wanted too.
    pub with_changes: bool,
    /// If set, a summary of the changes is enough, without the keys of these patterns.
    pub summary_except: Option<Vec<String>>,
}

/// Reads a value from the disk, and so blocks its thread.
pub type ReadValue = Arc<dyn Fn() -> Result<Bytes, String> + Send + Sync>;

/// A key's value in a snapshot, or a change of it.
#[derive(Clone)]
pub struct Version {
    pub key: Bytes,
    /// None if the key was deleted.
    pub value: Option<ReadValue>,
    pub revision: Revision,
    /// None for what a snapshot has.
    pub at: Option<Timestamp>,
}

impl std::fmt::Debug for Version {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.debug_struct("Version").field("key", &self.key).finish_non_exhaustive()
    }
}

impl Version {
    /// Blocks its thread.
    fn stored(&self) -> Result<Option<Stored>, String> {
        let Some(read) = &self.value else { return Ok(None) };
        Stored::from_parts(self.key.clone(), read()?, self.revision).map(Some).map_err(|error| error.to_string())
    }
}

/// The time from which on the backups could answer, and the versions; or why they cannot.
pub type Answer = BoxFuture<'static, Result<(Timestamp, Vec<Version>), String>>;

/// The member's backups.
pub struct Source {
    ask: Box<dyn Fn(Question) -> Answer + Send + Sync>,
    answers: Arc<Semaphore>,
    tenant_shares: KeyedSemaphore<{ ANSWERS_MAX / 2 }>,
}

impl Source {
    pub fn new(ask: impl Fn(Question) -> Answer + Send + Sync + 'static) -> Self {
        Self {
            ask: Box::new(ask),
            answers: Arc::new(Semaphore::new(ANSWERS_MAX)),
            tenant_shares: KeyedSemaphore::new(),
        }
    }
}

impl std::fmt::Debug for Source {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.debug_struct("Source").finish_non_exhaustive()
    }
}

/// What the caller is shown.
struct Asked {
    identity: Identity,
    namespace: String,
    /// None for a whole namespace.
    object: Option<Named>,
}

struct Named {
    group: String,
    resource: String,
    name: String,
    key: Bytes,
}

/// An answer before its values are read.
struct Shown {
    from: Timestamp,
    is_complete: bool,
    versions: Vec<Version>,
}

/// How far back the caller's rights to one resource reach.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Reach {
    Nothing,
    PresentNamespace,
    Everything,
}

pub(crate) async fn handle(source: Option<&Source>, call: &Call) -> Result<Response<Body>, Status> {
    if call.parts.method != Method::GET {
        return Err(not_allowed());
    }
    let source = source.ok_or_else(Status::unknown_resource)?;
    let [group, resource, namespace, name, at, since] =
        ["group", "resource", "namespace", "name", "at", "since"].map(|key| call.query.get(key));
    let is_one = !resource.is_empty() && !name.is_empty();
    let is_namespace = !namespace.is_empty() && [group, resource, name].concat().is_empty();
    let is_plain = [group, resource, namespace].iter().all(|part| !part.contains(['/', '*'])) && !name.contains('/');
    if !(is_one || is_namespace) || !is_plain || at.is_empty() == since.is_empty() {
        return Err(Status::bad_request("expected resource and name, or a namespace, with at or since"));
    }
    // Its keys are those of the group "", whose rights would not be checked.
    if group == "core" {
        return Err(Status::bad_request("the core group has the empty name; leave out group"));
    }
    let time = [at, since].concat().parse::<Timestamp>();
    let time = time.map_err(|_| Status::bad_request("expected a time such as 2026-01-02T15:04:05Z"))?;
    let object = is_one.then(|| Named {
        group: group.to_owned(),
        resource: resource.to_owned(),
        name: name.to_owned(),
        key: Home::new(group, resource).object(namespace, name),
    });
    let mut keys = Vec::from_iter((!namespace.is_empty()).then(|| tenure::namespace_key(namespace)));
    match &object {
        Some(object) => {
            let right = Attributes { namespace, name, ..Attributes::resource(&call.identity, "get", group, resource) };
            call.require(&right).await?;
            keys.push(object.key.clone());
        }
        None => keys.push(Home::new(ANY, ANY).object(namespace, ANY)),
    }
    if is_namespace && call.query.flag("volumes") {
        keys.push(Home::new("", VOLUMES).object("", ANY));
    }
    let pattern = |key: &Bytes| String::from_utf8_lossy(key).into_owned();
    let patterns = keys.iter().map(pattern).collect();
    let summary_except = is_namespace.then(|| {
        // A Lease may own objects, so it is part of the state at one time.
        let leases = (!since.is_empty()).then(|| Home::new("coordination.k8s.io", "leases"));
        let homes = leases.into_iter().chain([Home::new("", "events")]);
        homes.map(|home| pattern(&home.object(namespace, ANY))).collect()
    });
    let share = super::tenant_share(call, &source.tenant_shares).await?;
    let permit = source
        .answers
        .clone()
        .try_acquire_owned()
        .map_err(|_busy| Status::too_many_requests("other requests for history are being answered", 1))?;
    let found = (source.ask)(Question { patterns, time, with_changes: !since.is_empty(), summary_except });
    let (server, asked) =
        (call.server.clone(), Asked { identity: call.identity.clone(), namespace: namespace.to_owned(), object });
    let (sender, body) = Body::channel();
    let clock = server.env().clock.clone();
    let answer = async move { asked.answer(&server, found.await?).await }.boxed();
    call.server.requests().spawn_until_cancelled("history", send(answer, sender, [permit, share], clock));
    let mut response = Response::new(body);
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("application/json"));
    response.extensions_mut().insert(ReadWithin(ANSWER_LIMIT));
    Ok(response)
}

/// Admission rules for the status subresource do not see a create, so the right to write the status is not enough: the
/// caller must also be one who may undo.
pub(crate) async fn keeps_status(call: &Call) -> Result<bool, Status> {
    if !call.query.flag(RESTORE_STATUS) {
        return Ok(false);
    }

    call.require(&Attributes { verb: "update", subresource: "status", ..call.attributes() }).await?;
    call.require(&Attributes::path(&call.identity, "get", HISTORY_PATH)).await?;
    Ok(true)
}

async fn send(
    mut answer: BoxFuture<'static, Result<Shown, String>>,
    sender: BodySender,
    permits: [OwnedSemaphorePermit; 2],
    clock: quorate_env::Clock,
) {
    let answer = loop {
        match clock.timeout(KEEP_ALIVE, &mut answer).await {
            Ok(answer) => break answer,
            Err(_elapsed) if sender.send(Bytes::from_static(b"\n")).await.is_ok() => {}
            Err(_elapsed) => return,
        }
    };

    let last = match answer {
        Err(error) => json!({"error": error}).to_string(),
        Ok(shown) => match send_items(shown, &sender).await {
            Ok(Ok(())) => "\n]}\n".to_owned(),
            Ok(Err(error)) => format!("\n],\"error\":{}}}\n", json!(error)),
            Err(Gone) => return,
        },
    };
    if sender.send(memory::attach(Bytes::from(last), permits)).await.is_ok() {
        sender.end();
    }
}

/// All but the last line. The inner error says why an item cannot be read.
async fn send_items(
    Shown { from, is_complete, versions }: Shown,
    sender: &BodySender,
) -> Result<Result<(), String>, Gone> {
    sender.send(format!(r#"{{"from":"{from}","complete":{is_complete},"items":["#)).await?;

    let mut rest = versions.into_iter().enumerate();
    while rest.len() > 0 {
        let piece;
        (piece, rest) = blocking(move || (next_piece(&mut rest), rest)).await;
        match piece {
            Ok(piece) => sender.send(piece).await?,
            Err(error) => return Ok(Err(error)),
        }
    }
    Ok(Ok(()))
}

fn next_piece(versions: &mut impl Iterator<Item = (usize, Version)>) -> Result<Vec<u8>, String> {
    let mut piece = Vec::new();
    while piece.len() < PIECE_BYTES
        && let Some((index, version)) = versions.next()
    {
        piece.extend_from_slice(if index == 0 { b"\n" } else { b",\n" });
        serde_json::to_writer(&mut piece, &item(&version)?).map_err(|error| error.to_string())?;
    }
    Ok(piece)
}

/// The group and the resource of an object's key; none for the server's own records.
fn resource_of(key: &[u8]) -> Option<(String, String)> {
    let mut parts = std::str::from_utf8(key).ok()?.split('/').skip(1);
    let (group, resource) = (parts.next().filter(|group| *group != "-")?, parts.next()?);
    Some((if group == "core" { String::new() } else { group.to_owned() }, resource.to_owned()))
}

impl Asked {
    async fn answer(&self, server: &Server, (from, versions): (Timestamp, Vec<Version>)) -> Result<Shown, String> {
        let is_asked = |version: &&Version| self.object.as_ref().is_none_or(|object| object.key == version.key);
        let resources: BTreeSet<_> = versions.iter().filter(is_asked).filter_map(|own| resource_of(&own.key)).collect();
        let mut reaches = BTreeMap::new();
        for resource in resources {
            let reach = self.reach(server, &resource.0, &resource.1).await;
            reaches.insert(resource, reach);
        }
        let overall = match &self.object {
            Some(object) => self.reach(server, &object.group, &object.resource).await,
            None => self.reach(server, ANY, ANY).await,
        };

        // Read after the rights, so that those of a later tenant never open an earlier namespace.
        let is_limited = reaches.values().chain([&overall]).any(|reach| *reach == Reach::PresentNamespace);
        let since = if is_limited { tenure::begin(server, &self.namespace, &versions).await? } else { None };

        // Judged by rights and today's namespace alone: whether anything was left out would tell what there was.
        let is_complete = overall == Reach::Everything || (overall == Reach::PresentNamespace && since.is_some());

        let mut tenure = Tenure::since(since);
        let is_shown = |version: &Version| match resource_of(&version.key).and_then(|resource| reaches.get(&resource)) {
            None | Some(Reach::Nothing) => false,
            Some(Reach::PresentNamespace) => tenure.includes(version),
            Some(Reach::Everything) => true,
        };
        let versions = versions.into_iter().filter(|version| is_asked(&version)).filter(is_shown).collect();
        Ok(Shown { from, is_complete, versions })
    }

    async fn reach(&self, server: &Server, group: &str, resource: &str) -> Reach {
        let (verb, name) = match &self.object {
            Some(object) => ("get", object.name.as_str()),
            None if (group, resource) == ("", "namespaces") => ("get", self.namespace.as_str()),
            None => ("list", ""),
        };
        let everywhere = Attributes { name, ..Attributes::resource(&self.identity, verb, group, resource) };
        if server.authorizer().authorize(&everywhere).boxed().await == Decision::Allow {
            return Reach::Everything;
        }

        // A Role in the namespace must not reveal the volumes of the cluster.
        if self.namespace.is_empty() || (group, resource) == ("", VOLUMES) {
            return Reach::Nothing;
        }
        let within = Attributes { namespace: &self.namespace, ..everywhere };
        match server.authorizer().authorize(&within).boxed().await {
            Decision::Allow => Reach::PresentNamespace,
            Decision::Deny { .. } => Reach::Nothing,
        }
    }
}

fn item(version: &Version) -> Result<Value, String> {
    let (group, resource) = resource_of(&version.key).unwrap_or_default();
    let name = String::from_utf8_lossy(version.key.rsplit(|byte| *byte == b'/').next().unwrap_or_default());
    let time = version.at.map(|at| at.to_string());
    let object = version.stored()?.map(|stored| stored.body_as::<Value>()).transpose();

    let mut item =
        json!({"group": group, "resource": resource, "name": name, "revision": version.revision.0, "time": time});
    item["object"] = object.map_err(|error| error.to_string())?.unwrap_or_default();
    Ok(item)
}

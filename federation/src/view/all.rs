//! Decides how a request to `all` is answered: merged, followed, or passed to the one member that has the object.

use http::header::{ACCEPT, CONTENT_TYPE};
use http::{HeaderValue, Method};
use quorate_api::query::Query;
use quorate_api::resource::Verb;
use quorate_api::route::RequestInfo;
use quorate_api::status::{Reason, Status};
use quorate_env::fair_pool::Permit;
use serde_json::json;

use super::fan_out::Reader;
use super::merge::{self, Answers};
use super::request::{self, Target};
use super::{View, follow, streams};
use crate::client::text;
use crate::members::MemberCluster;
use crate::routes::{self, Answer, Call};

/// The subresources that are opened by POST and change no object.
const STREAMS: [&str; 3] = ["exec", "attach", "portforward"];

pub(super) async fn handle(view: &View, call: Call, permit: Permit) -> Answer {
    let query = Query::parse(call.request.uri().query().unwrap_or_default());
    let info = RequestInfo::parse(call.request.method(), &call.rest, &query);
    let opens_stream = call.request.method() == Method::POST && STREAMS.contains(&info.subresource.as_str());
    if call.request.method() != Method::GET && !opens_stream {
        let message = "the view over all members is read-only: write to the hub, or use one member's context";
        return Err(Status::failure(Reason::MethodNotAllowed, message));
    }
    let snapshot = view.members.snapshot();
    let target = Target::of(&info, &query, &|name| snapshot.contains_key(name));
    let members: Vec<MemberCluster> = snapshot.values().filter(|member| target.includes(member)).cloned().collect();
    let mut reader = Reader { headers: super::impersonation(&call)?, clock: view.env.clock.clone() };
    if !info.subresource.is_empty() {
        let member = match locate(&reader, members, &target, &info.name).await {
            Ok(member) => member,
            Err(refusal) => return *refusal,
        };
        let path = format!("{}/{}{}", target.path, info.subresource, info.rest);
        return view.forward(&member, &path, call, permit).await;
    }
    let accept = HeaderValue::from_str(&request::json_only(header(&call, "accept"))).map_err(Status::internal)?;
    let command = header(&call, "kubectl-command").to_owned();
    reader.headers.insert(ACCEPT, accept);
    match info.action.verb() {
        Some(Verb::Watch) if !info.name.is_empty() => {
            Err(Status::bad_request("watch the collection, with a field selector on metadata.name"))
        }
        Some(Verb::Watch) => follow::start(view, reader, &members, target, &query, permit).await,
        Some(_) => {
            let mut gathered = reader.gather(&members, &target.url("")).await;
            if let Some(refusal) = gathered.refusal() {
                return Ok(refusal);
            }
            let answers = std::mem::take(&mut gathered.answers);
            let merged = if info.name.is_empty() {
                merge::lists(answers, target.cluster.is_some())
            } else {
                one(answers, &target, &command)?
            };
            Ok(gathered.annotate(routes::json(&merged)))
        }
        None if matches!(info.path.split('/').nth(1), Some("api" | "apis" | "version")) => {
            Ok(discovery(&reader, &members, &info.path).await)
        }
        // OpenAPI documents and health checks are those of one member.
        None => match members.iter().find(|member| member.is_reachable()) {
            Some(member) => view.forward(member, &info.path, call, permit).await,
            None => Err(Status::service_unavailable("no member is reachable; see `kubectl get clusters` on the hub")),
        },
    }
}

fn header<'a>(call: &'a Call, name: &str) -> &'a str {
    call.request.headers().get(name).and_then(|value| value.to_str().ok()).unwrap_or_default()
}

/// It has no warnings: clients cache it, and the request that follows names the missing members.
async fn discovery(reader: &Reader, members: &[MemberCluster], path: &str) -> http::Response<routes::Body> {
    let gathered = reader.gather(members, path).await;
    if let Some(refusal) = gathered.refusal() {
        return refusal;
    }
    let mut documents = gathered.answers.into_iter().map(|(_, document)| document);
    let mut united = documents.next().unwrap_or_default();
    documents.for_each(|document| merge::unite(&mut united, document));
    let mut response = routes::json(&united);
    // Clients tell aggregated discovery from the older form by the content type.
    if let Some(content_type) = gathered.content_type {
        response.headers_mut().insert(CONTENT_TYPE, content_type);
    }
    response
}

/// The answer to a request for one object, which several members may have.
fn one(mut answers: Answers, target: &Target, command: &str) -> Result<serde_json::Value, Status> {
    match answers.as_mut_slice() {
        [(_, first), ..] if merge::is_table(first) => Ok(merge::lists(answers, false)),
        [(cluster, object)] => {
            merge::mark(object, cluster);
            if target.cluster.is_some() {
                merge::qualify(object, cluster);
            }
            Ok(object.take())
        }
        // These commands take any pod of a workload, and its selector matches those of every member.
        [(cluster, object), ..] if streams::is_stream_command(command) && object["kind"] != "Pod" => {
            merge::mark(object, cluster);
            Ok(object.take())
        }
        // This command prints a list as well as one object.
        _ if command == "kubectl get" => {
            let list = |(cluster, object)| (cluster, json!({"apiVersion": "v1", "kind": "List", "items": [object]}));
            Ok(merge::lists(answers.into_iter().map(list).collect(), true))
        }
        _ => {
            let status = ambiguous(answers.first().map_or("", |(_, object)| text(object, "/metadata/name")), &answers);
            // After a 404 this command describes every name with that prefix, and so each `NAME@CLUSTER`.
            Err(if command == "kubectl describe" { Status::failure(Reason::NotFound, status.message) } else { status })
        }
    }
}

/// The one member that has the object, or the answer if there is not exactly one.
async fn locate(
    reader: &Reader,
    mut members: Vec<MemberCluster>,
    target: &Target,
    name: &str,
) -> Result<MemberCluster, Box<Answer>> {
    if target.cluster.is_none() {
        let gathered = reader.gather(&members, &target.path).await;
        if let Some(refusal) = gathered.refusal() {
            return Err(Box::new(Ok(refusal)));
        }
        let [(holder, _)] = gathered.answers.as_slice() else {
            return Err(Box::new(Err(ambiguous(name, &gathered.answers))));
        };
        members.retain(|member| member.cluster.name() == holder);
    }
    members.pop().ok_or_else(|| Box::new(Err(Status::unknown_resource())))
}

fn ambiguous(name: &str, answers: &Answers) -> Status {
    let choices: Vec<String> = answers.iter().map(|(cluster, _)| format!("{name}@{cluster}")).collect();
    Status::failure(
        Reason::Conflict,
        format!("{name:?} exists in several clusters; name one of {}", choices.join(", ")),
    )
}

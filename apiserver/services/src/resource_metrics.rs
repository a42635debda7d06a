//! The built-in `metrics.k8s.io`: CPU and memory usage of nodes and pods, for `kubectl top` and autoscalers.
//!
//! Nodes are scraped when a request needs them (`scrape`), so an idle cluster pays nothing and every member can answer.
//! The group has no APIService of its own, and is not served while any APIService of that group exists: installing
//! metrics-server replaces it, and uninstalling brings it back.

mod exposition;
mod scrape;
mod usage;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt;
use http::{Method, Response, StatusCode};
use quorate_api::name::GroupResource;
use quorate_api::resource::Verb;
use quorate_api::selector::{FieldSelector, LabelSelector};
use quorate_api::status::Status;
use quorate_apiserver_outbound::body::Body;
use quorate_apiserver_pki::identity::Identity;
use quorate_apiserver_server::aggregate::discovery::Form;
use quorate_apiserver_server::call::Call;
use quorate_apiserver_server::call::routes::{GroupRoute, Handler};
use quorate_apiserver_server::loopback::{Client, Place};
use quorate_apiserver_server::respond;
use quorate_apiserver_server::server::Server;
use quorate_apiserver_server::verb::not_allowed;
use quorate_apiserver_storage::pods_by_node::NODE_NAME;
use quorate_apiserver_storage::stored::LabelsOf;
use quorate_apiserver_storage::{Home, Stored};
use quorate_env::Scope;
use quorate_raft_store::Consistency;
use serde_json::{Value, json};

use self::scrape::Scraper;
use self::usage::NodeUsage;

const GROUP: &str = "metrics.k8s.io";
/// The preferred one first. Both have the same fields.
const VERSIONS: [&str; 2] = ["v1", "v1beta1"];
/// Plural, kind, and whether it is namespaced.
const RESOURCES: [(&str, &str, bool); 2] = [("nodes", "NodeMetrics", false), ("pods", "PodMetrics", true)];
/// Nodes that one request scrapes at once.
const SCRAPES_IN_FLIGHT: usize = 128;
const ROLE_RETRY: Duration = Duration::from_secs(1);

pub(crate) fn route() -> GroupRoute {
    let handler = Handler::with_state(Scraper::default(), |scraper, call| Box::pin(handle(scraper, call)));
    GroupRoute { name: GROUP, handler, entry }
}

/// Lets the roles `view`, `edit` and `admin` read the group.
pub fn grant_readers(server: &Server, scope: &Scope) {
    let server = server.clone();
    scope.spawn_until_cancelled("metrics reader role", async move {
        while !server.ready() || create_reader_role(&server).await.is_err() {
            server.env().clock.sleep(ROLE_RETRY).await;
        }
    });
}

/// The name differs from that of metrics-server's role, so that its chart can be installed.
async fn create_reader_role(server: &Server) -> Result<(), Status> {
    let role = json!({
        "apiVersion": "rbac.authorization.k8s.io/v1",
        "kind": "ClusterRole",
        "metadata": {"name": "quorate:metrics-reader", "labels": {"rbac.authorization.k8s.io/aggregate-to-view": "true"}},
        "rules": [{"apiGroups": [GROUP], "resources": ["nodes", "pods"], "verbs": ["get", "list"]}],
    });
    let (client, place) = (Client::new(server.in_process(Identity::api_server(), None)), Place::of(&role)?);
    if client.get(&place).await?.is_none() {
        client.create(&place, &role).await?;
    }
    Ok(())
}

fn entry(form: Form) -> Value {
    let version = |version: &str| {
        let resources = RESOURCES.map(|(plural, kind, namespaced)| {
            json!({
                "resource": plural, "singularResource": "", "verbs": ["get", "list"],
                "responseKind": {"group": GROUP, "version": version, "kind": kind},
                "scope": if namespaced { "Namespaced" } else { "Cluster" },
            })
        });
        json!({"version": version, "resources": resources, "freshness": "Current"})
    };
    match form {
        Form::Legacy => group(),
        Form::Aggregated => json!({"metadata": {"name": GROUP}, "versions": VERSIONS.map(version)}),
    }
}

fn group() -> Value {
    let versions = VERSIONS.map(|version| json!({"groupVersion": format!("{GROUP}/{version}"), "version": version}));
    json!({"name": GROUP, "preferredVersion": versions[0], "versions": versions})
}

async fn handle(scraper: &Scraper, call: &Call) -> Result<Response<Body>, Status> {
    let document = if call.info.is_resource { read(scraper, call).await? } else { discovery(call)? };
    Ok(respond::json(StatusCode::OK, &document))
}

fn discovery(call: &Call) -> Result<Value, Status> {
    if call.parts.method != Method::GET {
        return Err(not_allowed());
    }
    let mut document = match call.info.path.trim_matches('/').split('/').nth(2) {
        None => group(),
        Some(version) if VERSIONS.contains(&version) => {
            let resources = RESOURCES.map(|(plural, kind, namespaced)| {
                json!({"name": plural, "singularName": "", "namespaced": namespaced, "kind": kind, "verbs": ["get", "list"]})
            });
            json!({"groupVersion": format!("{GROUP}/{version}"), "resources": resources})
        }
        Some(_) => return Err(Status::unknown_resource()),
    };
    document["kind"] = json!(if document.get("resources").is_some() { "APIResourceList" } else { "APIGroup" });
    document["apiVersion"] = json!("v1");
    Ok(document)
}

/// A node or pod that a request is about.
struct Subject {
    /// Empty for a node.
    namespace: String,
    name: String,
    node: String,
    stored: Stored,
}

async fn read(scraper: &Scraper, call: &Call) -> Result<Value, Status> {
    let info = &call.info;
    let in_scope = |namespaced: bool| {
        if namespaced { info.name.is_empty() || !info.namespace.is_empty() } else { info.namespace.is_empty() }
    };
    let found = RESOURCES.into_iter().find(|(plural, _, namespaced)| *plural == info.resource && in_scope(*namespaced));
    let found = found.filter(|_| VERSIONS.contains(&info.version.as_str()) && info.subresource.is_empty());
    let (plural, kind, _) = found.ok_or_else(Status::unknown_resource)?;
    if !matches!(info.action.verb(), Some(Verb::Get | Verb::List)) {
        return Err(Status::method_not_allowed(&call.group_resource(), info.action.as_str()));
    }
    let subjects = subjects(call, plural).await?;
    let nodes: BTreeSet<String> = subjects.iter().map(|subject| subject.node.clone()).collect();
    let scrape = |node: String| async move {
        let usage = scraper.usage(&call.server, &node).await;
        (node, usage)
    };
    let scraped: BTreeMap<String, Result<Arc<NodeUsage>, String>> =
        futures::stream::iter(nodes).map(scrape).buffer_unordered(SCRAPES_IN_FLIGHT).collect().await;
    for (node, result) in &scraped {
        if let Err(why) = result {
            call.warnings.add(format!("no metrics from node {node}: {why}"));
        }
    }
    let item = |subject: &Subject| item(call, subject, scraped.get(&subject.node)?.as_ref().ok()?);
    let mut items: Vec<Value> = subjects.iter().filter_map(item).collect();
    let api_version = format!("{GROUP}/{}", info.version);
    if info.name.is_empty() {
        return Ok(json!({"apiVersion": api_version, "kind": format!("{kind}List"), "metadata": {}, "items": items}));
    }
    let mut item = items.pop().ok_or_else(|| Status::not_found(&GroupResource::new(GROUP, plural), &info.name))?;
    (item["apiVersion"], item["kind"]) = (json!(api_version), json!(kind));
    Ok(item)
}

/// The nodes, or the pods on nodes, that the request's name and selectors leave.
async fn subjects(call: &Call, plural: &str) -> Result<Vec<Subject>, Status> {
    let labels = LabelSelector::parse(call.query.get("labelSelector"))
        .map_err(|error| Status::bad_request(error.to_string()))?;
    let fields = FieldSelector::parse(call.query.get("fieldSelector"))
        .map_err(|error| Status::bad_request(error.to_string()))?;
    if let Some(term) = fields
        .terms()
        .iter()
        .find(|term| !matches!(term.field.as_str(), "metadata.name" | "metadata.namespace" | NODE_NAME))
    {
        return Err(Status::bad_request(format!("field label not supported: {}", term.field)));
    }
    let (home, storage, info) = (Home::new("", plural), call.server.storage(), &call.info);
    let all = if info.name.is_empty() {
        storage.all(&home, &info.namespace).await?.0
    } else {
        storage.get(&home, &info.namespace, &info.name, Consistency::Local).await?.into_iter().collect()
    };
    let subject = |stored: Stored| {
        let relative = std::str::from_utf8(home.relative(&stored.key)).ok()?;
        let (namespace, name) = relative.split_once('/').unwrap_or(("", relative));
        let node = if namespace.is_empty() { name } else { stored.field(NODE_NAME).filter(|node| !node.is_empty())? };
        let field = |field: &str| match field {
            "metadata.name" => name,
            "metadata.namespace" => namespace,
            _ => node,
        };
        let has_ended = matches!(stored.field("status.phase"), Some("Succeeded" | "Failed"));
        if has_ended || !labels.matches(&LabelsOf(&stored)) || !fields.matches(field) {
            return None;
        }
        let (namespace, name, node) = (namespace.to_owned(), name.to_owned(), node.to_owned());
        Some(Subject { namespace, name, node, stored })
    };
    Ok(all.into_iter().filter_map(subject).collect())
}

/// The `NodeMetrics` or `PodMetrics` of a subject, if all of its usage is known.
fn item(call: &Call, subject: &Subject, usage: &NodeUsage) -> Option<Value> {
    let mut item = if subject.namespace.is_empty() {
        usage.of_node()?
    } else {
        usage.of_pod(&subject.namespace, &subject.name)?
    };
    let labels: BTreeMap<&str, &str> = subject.stored.labels().collect();
    let created = quorate_api::time::Time::from_timestamp(call.now());
    item["metadata"] = json!({"name": subject.name, "labels": labels, "creationTimestamp": created});
    if !subject.namespace.is_empty() {
        item["metadata"]["namespace"] = json!(subject.namespace);
    }
    Some(item)
}

//! Routes an authorized request: to an aggregated server, a route of the table, a path that is no resource, a subresource or a verb.

use std::sync::Arc;

use futures::FutureExt;
use http::Response;
use quorate_api::quote::quote;
use quorate_api::resource::Verb;
use quorate_api::status::Status;
use quorate_api::validate::name_is_path_segment;
use quorate_apiserver_outbound::body::Body;
use quorate_apiserver_registry::Row;
use quorate_apiserver_registry::review::Question;

use crate::call::Call;
use crate::request::is_long_running;
use crate::verb::{create, delete, delete_collection, get, list, not_allowed, patch, update, watch};
use crate::{negotiate, paths, respond, review, subresource};

/// Hands an authorized request to its verb.
pub(crate) async fn dispatch(call: &mut Call) -> Result<Response<Body>, Status> {
    if let Some(api) = call.server.aggregator().of_path(&call.info.path) {
        return Box::pin(crate::relay::aggregated::handle(call, &api)).await;
    }
    if let Some(handler) = call.routes.group(&call.info, &call.server).map(|group| group.handler.clone()) {
        return handler.handle(call).await;
    }
    // Proxies that filter by path would not know these spellings of one.
    if ["//", "/apis//"].iter().any(|start| call.info.path.starts_with(start)) {
        return Ok(respond::unknown_path());
    }
    if !call.info.is_resource {
        return paths::handle(call).boxed().await;
    }
    if let Some(handler) = call.routes.resource(&call.info).map(|route| route.handler.clone()) {
        return handler.handle(call).await;
    }
    if subresource::binding::gang::is_asked(&call.info) {
        return Box::pin(subresource::binding::gang::handle(call)).await;
    }
    dispatch_to_row(call).await
}

/// Serves a resource of the registry.
pub async fn dispatch_to_row(call: &mut Call) -> Result<Response<Body>, Status> {
    let Some(row) = find_row(call).await? else { return Ok(respond::unknown_path()) };
    let is_route = match call.info.subresource.as_str() {
        "" => call.info.action.verb().is_some_and(|verb| row.allows(verb)),
        name => row.subresource(name).is_some(),
    };
    warn_if_deprecated(call, &row, is_route);
    if row.custom.is_some() {
        if check_scope(call, &row).is_err() {
            return Ok(respond::unknown_path());
        }
        check_custom_route(call, &row)?;
    }
    check_scope(call, &row)?;
    if !call.info.rest.is_empty() && call.info.subresource != "proxy" && row.custom.is_none() {
        return Err(Status::unknown_resource());
    }
    // It is authorized as GET, but only what is behind a proxy knows it.
    if call.parts.method == http::Method::HEAD && call.info.subresource != "proxy" {
        return Err(not_allowed());
    }
    // What is behind a stream or a proxy has types of its own.
    if row.custom.is_none() && (call.info.subresource.is_empty() || !is_long_running(&call.info)) {
        negotiate::check_route(&call.parts.headers, matches!(call.info.action.verb(), Some(Verb::List | Verb::Watch)))?;
    }
    if is_route {
        check_name(call)?;
    }
    if !call.info.subresource.is_empty() {
        return subresource::dispatch(call, &row).boxed().await;
    }
    // What can only be created has no route with a name.
    if !call.info.name.is_empty() && !row.allows(Verb::Get) {
        return Err(Status::unknown_resource());
    }
    let verb = allowed_verb(call, &row)?;
    // On the heap, so that a request copies only the state of its own verb.
    let handled = match verb {
        Verb::Get | Verb::List if row.is("", "componentstatuses") => crate::components::handle(call, &row).boxed(),
        Verb::Get => get::handle(call, &row).boxed(),
        Verb::List => list::handle(call, &row).boxed(),
        Verb::Watch => watch::handle(call, &row).boxed(),
        Verb::Create if row.is("", "bindings") => subresource::binding::handle(call, &row).boxed(),
        Verb::Create => match Question::of(&row) {
            Some(question) => review::handle(call, &row, question).boxed(),
            None => create::handle(call, &row).boxed(),
        },
        Verb::Update => update::handle(call, &row).boxed(),
        Verb::Patch => patch::handle(call, &row).boxed(),
        Verb::Delete => delete::handle(call, &row).boxed(),
        Verb::DeleteCollection => delete_collection::handle(call, &row).boxed(),
    };
    let response = handled.await?;
    // Afterwards, as upstream: what is not there is 404 in any form.
    if matches!(verb, Verb::Get | Verb::List) {
        negotiate::check_number(&call.parts.headers, &row.resource, verb == Verb::List)?;
    }
    Ok(response)
}

fn warn_if_deprecated(call: &Call, row: &Row, is_route: bool) {
    if let Some(warning) = row.deprecation().filter(|_| is_route || row.custom.is_some()) {
        call.warnings.add(warning);
        call.audit.annotate("k8s.io/deprecated", "true");
    }
}

fn allowed_verb(call: &Call, row: &Row) -> Result<Verb, Status> {
    let verb = call.info.action.verb().filter(|verb| row.allows(*verb)).ok_or_else(not_allowed)?;
    // A collection is not replaced or changed as a whole, and nothing is created at a name.
    let at_a_name = !call.info.name.is_empty();
    if at_a_name == (verb == Verb::Create) && matches!(verb, Verb::Create | Verb::Update | Verb::Patch) {
        return Err(not_allowed());
    }
    Ok(verb)
}

/// `None` where not even the group is a built-in one.
async fn find_row(call: &Call) -> Result<Option<Arc<Row>>, Status> {
    let api_version = call.info.group_version();
    let find = || call.server.registry().row(&api_version, &call.info.resource).map(Arc::clone);
    if let Some(row) = find() {
        return Ok(Some(row));
    }
    if call.info.group.contains('.') {
        Box::pin(call.server.learn_definitions()).await?;
    }
    let is_built_in = call.server.registry().rows().iter().any(|row| row.resource.group == call.info.group);
    match find() {
        None if is_built_in => Err(Status::unknown_resource()),
        found => Ok(found),
    }
}

/// Upstream serves custom resources without its router, and so refuses in other words.
fn check_custom_route(call: &Call, row: &Row) -> Result<(), Status> {
    let verbs = match call.info.subresource.as_str() {
        "" => &row.resource.verbs,
        name => &row.subresource(name).ok_or_else(|| get::not_found(call, row))?.verbs,
    };
    match call.info.action.verb().filter(|verb| verbs.contains(verb)) {
        None => Err(Status::method_not_allowed(&row.group_resource, call.info.action.as_str())),
        Some(Verb::Update | Verb::Patch) if call.info.name.is_empty() => {
            Err(Status::bad_request("name must be provided"))
        }
        Some(_) => Ok(()),
    }
}

/// A cluster-scoped resource has no namespace in its path; a namespaced one needs it for everything but list and
/// watch.
fn check_scope(call: &mut Call, row: &Row) -> Result<(), Status> {
    if !row.namespaced() {
        if call.info.namespace.is_empty() {
            return Ok(());
        }
        // A namespace is authorized as being within itself. Rights within one say nothing about any other.
        if row.is("", "namespaces") && call.info.namespace == call.info.name {
            call.info.namespace.clear();
            return Ok(());
        }
        return Err(Status::unknown_resource());
    }
    let lists = matches!(call.info.action.verb(), Some(Verb::List | Verb::Watch));
    let across_namespaces = lists && call.info.name.is_empty();
    if call.info.namespace.is_empty() && !across_namespaces {
        return Err(if call.info.name.is_empty() { not_allowed() } else { Status::unknown_resource() });
    }
    Ok(())
}

/// A name that no object can have is refused before it is looked up; that of a list or watch is a selector's.
fn check_name(call: &Call) -> Result<(), Status> {
    if !matches!(call.info.action.verb(), Some(Verb::Get | Verb::Update | Verb::Patch | Verb::Delete)) {
        return Ok(());
    }
    let faults = name_is_path_segment(&call.info.name, false).join(";");
    if faults.is_empty() {
        return Ok(());
    }
    Err(Status::bad_request(format!("Name parameter invalid: {}: {faults}", quote(&call.info.name))))
}

//! The table of what a server serves beside the Kubernetes API. It is given at the start, and never changes.
//!
//! A request reaches a [`Handler`] only after the whole filter chain: it is authenticated, audited, seated and authorized.
//! The few ways in which a route differs from any other request are the fields of its entry.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use http::request::Parts;
use http::{HeaderMap, Response, Uri};
use quorate_api::route::RequestInfo;
use quorate_api::status::Status;
use quorate_apiserver_outbound::body::Body;
use quorate_apiserver_pki::identity::Identity;
use serde_json::Value;

use super::Call;
use crate::aggregate::discovery::Form;
use crate::server::Server;

pub type Answer<'a, T = Response<Body>> = BoxFuture<'a, Result<T, Status>>;
type Authenticate = fn(&mut Call) -> Answer<'_, Option<Identity>>;
type Matcher = Box<dyn Fn(&RequestInfo) -> bool + Send + Sync>;

#[derive(Debug, Default)]
pub struct Routes {
    pub paths: Vec<PathRoute>,
    /// They come before the registry's rows.
    pub resources: Vec<ResourceRoute>,
    pub groups: Vec<GroupRoute>,
    pub probes: Option<Probes>,
    /// Whether this create of a custom resource keeps the status that it was sent with.
    pub keeps_status: Option<fn(&Call) -> Answer<'_, bool>>,
}

/// One exact path that is no resource.
#[derive(Debug)]
pub struct PathRoute {
    pub path: &'static str,
    pub handler: Handler,
    pub gate: Gate,
    /// Administrators are admitted even if the member has not loaded its roles.
    pub is_for_recovery: bool,
    /// The index at `/` shows it.
    pub is_listed: bool,
    /// Its client may take longer than the request timeout to read the answer.
    pub is_stream: bool,
    /// Comes before the usual authentication, which follows if it finds no identity.
    pub authenticate: Option<Authenticate>,
}

/// What a member must have before it admits a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Gate {
    /// It has caught up with its leader, and has loaded the roles.
    CaughtUp,
    /// It has loaded the roles; its state may be stale.
    RolesLoaded,
    /// Nothing. The request is still authorized.
    Open,
}

/// Resources or subresources that are absent from discovery.
pub struct ResourceRoute {
    pub serves: Matcher,
    pub handler: Handler,
    pub alias: Option<Alias>,
    /// How long an open stream goes on after its rights have ended.
    pub grace: fn(&RequestInfo) -> Option<Duration>,
}

/// Puts what `prefix` returns before the path of a request, ahead of the filter chain, so that it is authorized and
/// audited under the longer path. A caller who is refused that path gets `refusal_hint` as a warning.
#[derive(Clone, Copy, Debug)]
pub struct Alias {
    pub prefix: fn(&RequestInfo, &HeaderMap) -> Option<String>,
    pub refusal_hint: &'static str,
}

/// All paths of an API group, unless an APIService of that group exists.
#[derive(Debug)]
pub struct GroupRoute {
    pub name: &'static str,
    pub handler: Handler,
    /// Its entry in the list of groups.
    pub entry: fn(Form) -> Value,
}

/// What nodes learn from their probes and heartbeats.
#[derive(Clone, Copy, Debug)]
pub struct Probes {
    /// Amends the answer of `/readyz`.
    pub advise: fn(&Call, Response<Body>) -> Response<Body>,
    /// Ends each answer on a stream of renewals.
    pub tag: fn(&Call) -> Option<String>,
}

/// A function that answers requests, with the state that it keeps between them.
#[derive(Clone)]
pub struct Handler(Arc<dyn Handle>);

trait Handle: Send + Sync {
    fn handle<'a>(&'a self, call: &'a mut Call) -> Answer<'a>;
}

type Function<S> = for<'a> fn(&'a S, &'a mut Call) -> Answer<'a>;

impl<S: Send + Sync> Handle for (S, Function<S>) {
    fn handle<'a>(&'a self, call: &'a mut Call) -> Answer<'a> {
        (self.1)(&self.0, call)
    }
}

impl Handler {
    pub fn new(function: fn(&mut Call) -> Answer<'_>) -> Self {
        Self::with_state(function, |function, call| function(call))
    }

    pub fn with_state<S: Send + Sync + 'static>(state: S, function: Function<S>) -> Self {
        Self(Arc::new((state, function)))
    }

    pub(crate) fn handle<'a>(&'a self, call: &'a mut Call) -> Answer<'a> {
        self.0.handle(call)
    }
}

impl Routes {
    pub(crate) fn path(&self, info: &RequestInfo) -> Option<&PathRoute> {
        if info.is_resource {
            return None;
        }
        self.paths.iter().find(|route| route.path == info.path)
    }

    pub(crate) fn resource(&self, info: &RequestInfo) -> Option<&ResourceRoute> {
        self.resources.iter().find(|route| (route.serves)(info))
    }

    pub(crate) fn group(&self, info: &RequestInfo, server: &Server) -> Option<&GroupRoute> {
        let name = info.path.strip_prefix("/apis/")?.split('/').next()?;
        self.groups.iter().find(|group| group.name == name && group.is_served(server))
    }

    /// Returns the hint of the [`Alias`] that has rewritten the path, if any has.
    pub(crate) fn rewrite(&self, info: &RequestInfo, parts: &mut Parts) -> Option<&'static str> {
        self.resources.iter().find_map(|route| route.alias?.rewrite(info, parts))
    }
}

impl PathRoute {
    /// A route that is treated like any other request.
    pub fn new(path: &'static str, handler: Handler) -> Self {
        Self {
            path,
            handler,
            gate: Gate::CaughtUp,
            is_for_recovery: false,
            is_listed: false,
            is_stream: false,
            authenticate: None,
        }
    }
}

impl ResourceRoute {
    pub fn new(serves: impl Fn(&RequestInfo) -> bool + Send + Sync + 'static, handler: Handler) -> Self {
        Self { serves: Box::new(serves), handler, alias: None, grace: |_| None }
    }
}

impl Alias {
    fn rewrite(self, info: &RequestInfo, parts: &mut Parts) -> Option<&'static str> {
        let prefix = (self.prefix)(info, &parts.headers)?;
        let mut uri = parts.uri.clone().into_parts();

        uri.path_and_query = Some(format!("{prefix}{}", uri.path_and_query?).parse().ok()?);
        parts.uri = Uri::from_parts(uri).ok()?;
        Some(self.refusal_hint)
    }
}

impl GroupRoute {
    pub(crate) fn is_served(&self, server: &Server) -> bool {
        !server.aggregator().has_group(self.name)
    }
}

impl fmt::Debug for Handler {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("Handler").finish_non_exhaustive()
    }
}

impl fmt::Debug for ResourceRoute {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("ResourceRoute").field("alias", &self.alias).finish_non_exhaustive()
    }
}

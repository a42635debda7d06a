//! Released items that the product has outgrown. Each converts at the edge and calls its successor.
#![expect(deprecated, reason = "these items are defined in terms of each other")]

pub(crate) mod cluster;
pub(crate) mod members;
#[deprecated(note = "use `client`")]
pub mod rest;
#[cfg(test)]
mod tests;
#[deprecated(note = "the hub watches its members itself; see `hub::run`")]
pub mod watch;

use std::time::Duration;

use futures::future::BoxFuture;
use quorate_env::Scope;

use self::cluster::Cluster;
use self::members::Members;
use self::rest::{Error, Rest};
use crate::cluster::{create_namespace, read_identity, read_version};
use crate::propagate::explain::{Section, Stored, kind_named, sections};
use crate::propagate::kinds::Kind;
use crate::token::{HubAddress, Token};
use crate::{agent, credentials, propagate, services};

#[deprecated(note = "use `agent::Options`")]
#[derive(Debug)]
pub struct AgentConfig {
    /// An administrator of the member cluster.
    pub member: Rest,
    pub token: Option<Token>,
    /// Chooses among several stored credentials when there is no token.
    pub name: Option<String>,
    /// Replaces the URLs that the token names, unless it is empty.
    pub hub_urls: Vec<String>,
    /// The age at which the certificate is replaced.
    pub rotate_after: Duration,
    /// Opens no tunnel: the hub reaches this cluster by a kubeconfig.
    pub controllers_only: bool,
}

#[deprecated(note = "use `agent::serve`")]
pub fn run_agent(config: AgentConfig, scope: Scope) -> BoxFuture<'static, Result<(), String>> {
    let AgentConfig { member, token, name, hub_urls, rotate_after, controllers_only } = config;
    let member = member.successor();
    agent::serve(
        agent::Options { member, token, name, hub_proxy: None, hub_urls, rotate_after, controllers_only },
        scope,
    )
}

#[deprecated(note = "use `cluster::read_identity`")]
pub async fn identity(rest: &Rest) -> Result<String, Error> {
    read_identity(&rest.successor()).await.map_err(Error::of)
}

#[deprecated(note = "read `/version` with a `client::Client`")]
pub async fn version(rest: &Rest) -> Result<String, Error> {
    read_version(&rest.successor()).await.map_err(Error::of)
}

#[deprecated(note = "use `cluster::create_namespace`")]
pub async fn ensure_namespace(rest: &Rest) -> Result<(), Error> {
    create_namespace(&rest.successor()).await.map_err(Error::of)
}

#[deprecated(note = "use `credentials::kube_client`")]
pub fn client(config: &kube::Config) -> Result<kube::Client, Error> {
    credentials::kube_client(config).map_err(Error::of)
}

impl Token {
    #[deprecated(note = "run `quorate federation token`")]
    pub async fn issue(hub: &Rest, cluster: &Cluster, address: HubAddress, lifetime: Duration) -> Result<Self, Error> {
        Self::create(&hub.successor(), cluster, address, lifetime).await.map_err(Error::of)
    }
}

impl Stored {
    #[deprecated(note = "use `Stored::read_all`")]
    pub async fn list(hub: &Rest) -> Result<Vec<Self>, Error> {
        Self::read_all(&hub.successor()).await.map_err(Error::of)
    }
}

#[deprecated(note = "use `explain::kind_named`")]
pub async fn find_kind(hub: &Rest, name: &str) -> Result<Option<Kind>, Error> {
    kind_named(&hub.successor(), name).await.map_err(Error::of)
}

#[deprecated(note = "use `explain::sections`")]
pub async fn explain(hub: &Rest, namespace: &str, object: Option<(Kind, &str)>) -> Result<Vec<Section>, Error> {
    sections(&hub.successor(), namespace, object).await.map_err(Error::of)
}

#[deprecated(note = "`hub::run` starts it")]
pub fn start_propagation(hub: Rest, members: Members, scope: &Scope) {
    let hub = hub.successor();
    let config = crate::config::Config::new(hub.kube().clone());
    propagate::spawn(hub, members.registry, &config, scope);
}

#[deprecated(note = "`hub::run` starts it")]
pub mod service {
    use super::{Members, Rest, Scope};

    /// Grants Leases until the scope is cancelled. The writes of `hub` must be fenced by the leader's term.
    pub fn start(hub: Rest, members: Members, scope: &Scope) {
        crate::leases::start(hub.successor(), members.registry, scope);
    }
}

#[deprecated(note = "`hub::run` starts it")]
pub fn start_services(hub: &Rest, members: &Members, scope: &Scope) {
    services::spawn(&hub.successor(), &members.registry, scope);
}

#[deprecated(note = "`member::run` starts it")]
pub fn import(rest: Rest, scope: Scope) -> BoxFuture<'static, ()> {
    services::run_import(rest.successor(), scope)
}

#[deprecated(note = "the hub withdraws from a cluster that leaves")]
pub async fn withdraw(member: &Rest) -> Result<(), Error> {
    Box::pin(services::disconnect(&member.successor())).await.map_err(Error::of)
}

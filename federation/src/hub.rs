//! What the Raft leader of a hub runs.

use std::sync::Arc;

use futures::future::BoxFuture;
use quorate_env::{Env, Scope};

use crate::members::Members;
use crate::rest::Rest;
use crate::routes::Routes;
use crate::{credentials, install};

/// Issues a client certificate of the hub: from a certificate request in PEM, a user and a group.
pub type Sign = Arc<dyn Fn(&str, &str, &str) -> Result<String, String> + Send + Sync>;

/// Makes the client of a directly reached member from its kubeconfig.
pub type Connect = Arc<dyn Fn(&str) -> Result<kube::Client, String> + Send + Sync>;

/// Build it with [`Config::new`], so that fields can be added.
#[derive(Clone)]
#[non_exhaustive]
pub struct Config {
    /// An administrator of the hub. Its writes commit only while the leader's term lasts.
    pub client: kube::Client,
    /// Where the API server looks for the handlers of the subresources of Clusters.
    pub routes: Routes,
    pub sign: Sign,
    /// By default over HTTPS; a simulation connects in process.
    pub connect: Connect,
}

impl Config {
    pub fn new(client: kube::Client) -> Self {
        let sign: Sign = Arc::new(|_, _, _| Err("this hub has no CA".to_owned()));
        Self { client, routes: Routes::default(), sign, connect: Arc::new(credentials::member_client) }
    }
}

impl std::fmt::Debug for Config {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Config").finish_non_exhaustive()
    }
}

/// Runs the hub's controllers until the scope is cancelled.
pub fn run(config: Config, env: Env, scope: Scope) -> BoxFuture<'static, ()> {
    Box::pin(async move {
        tokio::select! {
            () = install::until_done(&config.client, install::HUB, &env) => {}
            () = scope.cancelled() => return,
        }
        let hub = Rest::new(config.client.clone(), env.clone());
        let known = Members::start_with(&hub, Arc::clone(&config.connect), &scope);
        let Some(members) = scope.token().run_until_cancelled(known).await else { return };
        tracing::info!(members = members.snapshot().len(), "member clusters loaded");
        crate::propagate::start(hub.clone(), members.clone(), &scope);
        crate::enrollment::serve(&config, &hub, &members, &scope);
        crate::view::serve(&config.routes, &hub, &members, &scope);
        crate::fencing::service::start(hub.clone(), members.clone(), &scope);
        crate::services::start(&hub, &members, &scope);
        scope.cancelled().await;
    })
}

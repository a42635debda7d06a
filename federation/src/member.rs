//! What runs in a member cluster: on the Raft leader of a Quorate cluster, or in the agent of an upstream one.

use futures::future::BoxFuture;
use quorate_env::{Env, Scope};

/// Build it with [`Config::new`], so that fields can be added.
#[derive(Clone)]
#[non_exhaustive]
pub struct Config {
    /// An administrator of the member cluster.
    pub client: kube::Client,
}

impl Config {
    pub fn new(client: kube::Client) -> Self {
        Self { client }
    }
}

impl std::fmt::Debug for Config {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Config").finish_non_exhaustive()
    }
}

/// Runs the member's controllers until the scope is cancelled. They are idle in a cluster that no hub has joined.
pub fn run(config: Config, env: Env, scope: Scope) -> BoxFuture<'static, ()> {
    Box::pin(async move {
        let rest = crate::client::api_client(config.client, env);
        scope.spawn_lasting_until_cancelled("import", crate::services::run_import(rest, scope.clone()));
        scope.cancelled().await;
    })
}

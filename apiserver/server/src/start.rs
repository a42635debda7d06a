//! Joins the server's state, the filter chain and the table of routes.

use std::sync::Arc;

use quorate_env::{Env, Scope};
use quorate_raft_store::Store;

use crate::call::routes::Routes;
use crate::chain;
use crate::config::ServerConfig;
use crate::server::{Entry, OpenError, Server};

impl Server {
    /// `routes` is all that it serves beside the Kubernetes API.
    pub fn start(
        config: ServerConfig,
        routes: Routes,
        store: Store,
        env: Env,
        scope: Scope,
    ) -> Result<Self, OpenError> {
        let routes = Arc::new(routes);
        let entry =
            Entry(Box::new(move |server, request| Box::pin(chain::handle(server, Arc::clone(&routes), request))));

        Self::new(config, entry, store, env, scope)
    }
}

//! Released items that the product no longer uses.

use quorate_env::{Env, Scope};
use quorate_raft_store::Store;

use crate::server::{Config, OpenError, Options, Server};

impl Server {
    #[deprecated(note = "use `Server::open_with`")]
    pub fn open(config: Config, store: Store, env: Env, scope: Scope) -> Result<Self, OpenError> {
        Self::open_with(config, Options::default(), store, env, scope)
    }
}

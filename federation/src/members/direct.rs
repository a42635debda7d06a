//! The ways to a member that the hub reaches by a kubeconfig: its API servers, and the tokens of the hub's account.

use std::sync::Arc;

use super::Registry;
use super::health::Problem;
use super::secret::Stored;
use crate::addresses;
use crate::cluster::{Cluster, KUBECONFIG_KEY, NAMESPACE, SECRETS};

#[derive(Clone)]
pub(super) struct Route {
    /// Empty for a tunnel.
    pub(super) server: String,
    pub(super) client: kube::Client,
}

#[derive(Default)]
pub(super) struct Direct {
    pub(super) stored: Option<Arc<Stored>>,
    /// The kubeconfig's server, then the member's other API servers.
    pub(super) servers: Vec<String>,
    pub(super) uses_spare: bool,
    /// The route of the last probe, if the member answered it.
    current: Option<Route>,
    last_server: Option<String>,
    has_failed: bool,
}

impl Direct {
    /// `servers` is the list that an earlier leader has recorded.
    pub(super) fn new(servers: Vec<String>) -> Self {
        Self { servers, ..Self::default() }
    }

    /// The route that worked last or, after a failure, one to each server, beginning with the last good one.
    pub(super) async fn routes(
        &mut self,
        members: &Registry,
        cluster: &Cluster,
        refresh: bool,
    ) -> Result<Vec<Route>, Problem> {
        let stored = match self.stored.clone().filter(|_| !refresh) {
            Some(stored) => stored,
            None => self.read(members, cluster).await?,
        };
        if let Some(route) = &self.current {
            return Ok(vec![route.clone()]);
        }
        let mut servers: Vec<&String> = self.servers.iter().collect();
        servers.sort_by_key(|server| Some(*server) != self.last_server.as_ref());
        // A new token is no reason to change servers, which would end the requests in flight.
        if !self.has_failed && servers.first().copied() == self.last_server.as_ref() {
            servers.truncate(1);
        }
        let token = stored.spare().filter(|_| self.uses_spare);
        let route = |server: &String| {
            let client = (members.0.connect)(&stored.kubeconfig(server, token));
            Ok(Route {
                server: server.clone(),
                client: client.map_err(|why| Problem::certain("InvalidKubeconfig", why))?,
            })
        };
        servers.into_iter().map(route).collect()
    }

    async fn read(&mut self, members: &Registry, cluster: &Cluster) -> Result<Arc<Stored>, Problem> {
        let name = cluster.spec.secret_ref.clone().unwrap_or_default().name;
        let secret = match members.0.hub.get(&SECRETS.path(NAMESPACE, &name)).await {
            Ok(secret) => secret,
            // A failure of the hub says nothing about the member.
            Err(error) => {
                let message = format!("the hub cannot read Secret {NAMESPACE}/{name}: {error}");
                let known = self.stored.clone().filter(|known| known.name == name);
                return known.ok_or_else(|| Problem::refusal("Unreachable", message));
            }
        };
        let Some(stored) = secret.as_ref().and_then(Stored::of).map(Arc::new) else {
            (self.stored, self.current) = (None, None);
            let missing = format!("there is no Secret {NAMESPACE}/{name} with a key {KUBECONFIG_KEY:?}");
            return Err(Problem::certain(
                "CredentialMissing",
                format!("{missing}; {}", super::ask::join_again(cluster)),
            ));
        };
        if self.stored.as_ref().is_none_or(|known| !known.has_same_kubeconfig(&stored)) {
            (self.current, self.uses_spare) = (None, false);
        }
        if self.servers.first().is_none_or(|first| first != stored.server()) || !stored.verifies_servers() {
            self.servers = vec![stored.server().to_owned()];
        }
        self.stored = Some(Arc::clone(&stored));
        Ok(stored)
    }

    /// Returns whether the previous server has failed, so that requests in flight to it may hang.
    pub(super) fn reached(&mut self, route: &Route) -> bool {
        (self.current, self.has_failed) = (Some(route.clone()), false);
        self.last_server.replace(route.server.clone()).is_some_and(|last| last != route.server)
    }

    /// Drops the client, whose other pooled connections are probably dead too.
    pub(super) fn failed(&mut self, is_token_refused: bool) {
        (self.current, self.has_failed) = (None, true);
        if is_token_refused {
            self.uses_spare = !self.uses_spare && self.stored.as_ref().is_some_and(|stored| stored.spare().is_some());
        }
    }

    pub(super) fn may_follow(&self) -> bool {
        self.stored.as_ref().is_some_and(|stored| stored.verifies_servers())
    }

    /// Takes in the member's current API servers. The kubeconfig's own stays first, and marks whose list this is.
    pub(super) fn follow(&mut self, current: &[String]) {
        let learned = self.servers.get(1..).unwrap_or_default();
        self.servers = addresses::follow(&self.servers, learned, current);
    }
}

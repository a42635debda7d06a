//! What a hub is given by the process that runs it.

use std::sync::Arc;

use crate::autoscaled::Autoscaled;
use crate::credentials;
use crate::fetch::{Fetch, FetchAs, anonymous, without_network};
use crate::routes::Routes;

/// The feature level of the newest fields of the federation API.
const FIELDS_LEVEL: u32 = 9;
/// Ends the description of each of those fields.
pub(crate) const LEVEL_MARKER: &str = "Needs feature level 9.";
pub(crate) const LEVEL_REFUSAL: &str =
    "needs feature level 9; upgrade all members of the hub, then run quorate upgrade --finish";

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
    /// For the controller of HorizontalPodAutoscalers that runs beside the hub.
    pub autoscaled: Autoscaled,
    pub fetch: Fetch,
    /// Replaces `fetch`.
    #[doc(hidden)]
    pub fetch_as: Option<FetchAs>,
    /// The level that all of the hub's Raft members support. By default, every level.
    #[doc(hidden)]
    pub feature_level: Arc<dyn Fn() -> u32 + Send + Sync>,
}

impl Config {
    pub fn new(client: kube::Client) -> Self {
        let sign: Sign = Arc::new(|_, _, _| Err("this hub has no CA".to_owned()));
        let connect: Connect = Arc::new(credentials::member_client);
        Self {
            client,
            routes: Routes::default(),
            sign,
            connect,
            autoscaled: Autoscaled::default(),
            fetch: without_network(),
            fetch_as: None,
            feature_level: Arc::new(|| u32::MAX),
        }
    }

    /// Whether every member that can become the leader knows the fields of this release.
    pub(crate) fn is_upgraded(&self) -> bool {
        (self.feature_level)() >= FIELDS_LEVEL
    }

    pub(crate) fn check_client(&self) -> FetchAs {
        self.fetch_as.clone().unwrap_or_else(|| anonymous(Arc::clone(&self.fetch)))
    }
}

impl std::fmt::Debug for Config {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Config").finish_non_exhaustive()
    }
}

//! Gets a node a new pod range when its own has gone to another node, as after a restore to a time before it joined.

use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use quorate_env::Env;
use tokio::sync::Notify;

use super::{Membership, renewal};

const RETRY_PAUSE: Duration = Duration::from_secs(10);

impl Membership {
    /// Resolves once the present range was `refused` and another one is stored. The agent must then restart.
    pub fn replace_refused_range(&self, refused: Arc<Notify>, env: &Env) -> BoxFuture<'static, ()> {
        let old = self.network().pod_cidr;
        let membership = self.clone();
        let env = env.clone();

        Box::pin(async move {
            loop {
                refused.notified().await;

                // New certificates come with a range that is reserved for the node.
                if let Err(error) = renewal::renew(&membership, &env).await {
                    tracing::warn!(%error, "the node gets no new pod range; restart it with a new --token and the same data directory");
                    // The refusal may be reported only once.
                    refused.notify_one();
                }
                if let Some(range) = membership.network().pod_cidr.filter(|range| Some(*range) != old) {
                    tracing::warn!(%range, "the node's pod range was taken; restarting with a new one and the same volumes");
                    return;
                }
                env.clock.sleep(RETRY_PAUSE).await;
            }
        })
    }
}

//! The steps of the agent's start that need the API. A node that has pods to run goes on without them.

use std::sync::Arc;
use std::time::Duration;

use quorate_env::{Clock, Env};
use tokio_util::sync::CancellationToken;

use crate::objects::Objects;
use crate::pod::shared::Shared;
use crate::registration::claim::Claim;

/// How long such a node waits for each step.
const STEP_TIMEOUT: Duration = Duration::from_secs(2);

/// A token is cancelled when its step is done.
pub(super) struct ApiProgress {
    pub registered: CancellationToken,
    online: CancellationToken,
    can_start_offline: bool,
    claim: Arc<Claim>,
    clock: Clock,
}

impl ApiProgress {
    pub(super) fn new(can_start_offline: bool, claim: &Arc<Claim>, env: &Env) -> Self {
        Self {
            registered: CancellationToken::new(),
            online: CancellationToken::new(),
            can_start_offline,
            claim: claim.clone(),
            clock: env.clock.clone(),
        }
    }

    pub(super) async fn wait_for(&self, step: &CancellationToken) {
        if self.can_start_offline {
            let _done_later = self.clock.timeout(STEP_TIMEOUT, step.cancelled()).await;
        }
        if !self.can_start_offline || self.claim.is_contested() {
            step.cancelled().await;
        }
    }

    /// The last step: the node may take pods from the API once it holds its name and knows the Services.
    pub(super) async fn await_lists(&self, objects: &Objects, shared: &Shared) {
        self.registered.cancelled().await;
        objects.wait_for_services().await;

        self.online.cancel();
        shared.awaits_api.send_replace(false);
    }

    /// To be polled by the same task as [`Self::await_lists`].
    pub(super) async fn await_online(&self, shared: &Shared) {
        self.wait_for(&self.online).await;

        if !self.online.is_cancelled() {
            tracing::info!("starting without the API: only static pods and pods that already run are managed");
            shared.awaits_api.send_replace(true);
            shared.start_offline();
        }
    }
}

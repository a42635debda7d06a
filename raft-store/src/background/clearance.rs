//! Ends the hold on reads and watches with which a member starts. Its state would lead clients back if its disk is an
//! older copy, or lagged behind what the member had applied when it crashed. Only the peers can rule that out.

use std::future::pending;
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use quorate_env::Clock;

use crate::background::readiness::Readiness;
use crate::cluster::election::Elections;
use crate::cluster::rollback::ROLLED_BACK;
use crate::cluster::routes::Routes;
use crate::state::fence::Fence;

/// Without a quorum, reads are held for no longer: a member that is cut off serves what it has. It grows with the round trip
/// that the first handshakes have measured.
const HOLD_LIMIT: Duration = Duration::from_secs(2);

/// See the module.
pub(crate) struct Clearance {
    pub(crate) routes: Routes,
    pub(crate) elections: Arc<Elections>,
    pub(crate) readiness: Arc<Readiness>,
    pub(crate) fence: Fence,
    pub(crate) clock: Clock,
}

impl Clearance {
    pub(crate) async fn run(self) {
        // At the limit, the peers that have answered decide.
        let limit = self.routes.links().timing().stretch(HOLD_LIMIT);
        self.clock.timeout(limit, self.cleared()).await.ok();
        if self.elections.acknowledged.is_behind() {
            self.fence.refuse(ROLLED_BACK.to_owned());
        } else {
            self.fence.release();
        }
    }

    /// The peers' answers do not suffice: none knows what this member had applied ahead of its disk.
    async fn cleared(&self) {
        let peers = self.routes.others();
        let all_down = join_all(peers.iter().flat_map(|(_, addresses)| addresses).map(|address| self.down(address)));
        let mut confirmed = self.readiness.subscribe();
        tokio::select! {
            biased;
            _all = all_down => {}
            _confirmed = confirmed.wait_for(|confirmed| *confirmed) => {}
        }
        if self.elections.acknowledged.is_behind() {
            // A refused read may end the process, so the dismissal refuses them, once it has marked the directory.
            pending::<()>().await;
        }
    }

    /// Resolves only if nothing listens at `address`.
    async fn down(&self, address: &str) {
        if !self.routes.links().is_refused(address).await {
            pending::<()>().await;
        }
    }
}

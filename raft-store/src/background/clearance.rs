//! Ends the hold on reads and watches with which a member starts. Only a peer can tell that a disk is an older copy, whose
//! state would lead clients back.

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
use crate::status::MemberId;

/// Silent peers hold reads for no longer: a member that is cut off serves what it has. It covers a dial, a TLS handshake
/// and a call at a round trip of 300 ms.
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
        self.clock.timeout(HOLD_LIMIT, self.cleared()).await.ok();
        if self.elections.acknowledged.is_behind() {
            self.fence.refuse(ROLLED_BACK.to_owned());
        } else {
            self.fence.release();
        }
    }

    /// One peer's answer does not suffice: a peer that has restarted itself has forgotten what this member acknowledged.
    async fn cleared(&self) {
        let peers = self.routes.others();
        let exchanged = join_all(peers.iter().map(|(peer, addresses)| self.answered_or_down(*peer, addresses)));
        let mut confirmed = self.readiness.subscribe();
        tokio::select! {
            biased;
            _all = exchanged => {}
            _confirmed = confirmed.wait_for(|confirmed| *confirmed) => {}
        }
        if self.elections.acknowledged.is_behind() {
            // A refused read may end the process, so the dismissal refuses them, once it has marked the directory.
            pending::<()>().await;
        }
    }

    async fn answered_or_down(&self, peer: MemberId, addresses: &[String]) {
        let down = async {
            let refusals = join_all(addresses.iter().map(|address| self.routes.links().is_refused(address))).await;
            if refusals.contains(&false) {
                pending::<()>().await;
            }
        };
        tokio::select! {
            biased;
            () = self.elections.acknowledged.compared_with(peer) => {}
            () = down => {}
        }
    }
}

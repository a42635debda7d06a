//! Decides whether damage fences this member; once it must answer nothing any more, lets another one lead, and says so.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use crate::cluster::group::Group;
use crate::error::OpenError;
use crate::metrics::Metrics;
use crate::raft::leader::LeaderLink;
use crate::raft::log::Writer;
use crate::state::fence::{self, Fence};

const LOOK_EVERY: Duration = Duration::from_millis(500);

/// See the module.
pub(crate) struct Fenced {
    pub(crate) path: PathBuf,
    pub(crate) fence: Fence,
    pub(crate) writer: Writer,
    pub(crate) group: Group,
    pub(crate) leader: LeaderLink,
    pub(crate) metrics: Arc<Metrics>,
}

impl Fenced {
    pub(crate) async fn run(self) {
        let mut suspected = self.fence.subscribe_suspected();
        loop {
            tokio::select! {
                () = self.fence.raised() => break,
                found = suspected.changed() => {
                    let detail = suspected.borrow_and_update().clone();
                    if let (Ok(()), Some(detail)) = (found, detail) {
                        self.judge(detail);
                        self.leader.clock().sleep(LOOK_EVERY).await;
                    }
                }
            }
        }
        let Some(reason) = self.fence.reason().map(ToOwned::to_owned) else { return };
        let refusal = OpenError::Fenced { path: self.path, detail: reason.clone() };
        tracing::error!("this member has stopped serving requests: {refusal}");
        self.metrics.fenced.set(1);
        if let Err(error) = fence::keep(Some(&reason), &self.writer).await {
            tracing::warn!(%error, "a restart will have to find out again");
        }
        self.group.members.update_own(|own| (own.fenced, own.fence) = (true, reason));
        loop {
            self.leader.hand_over(&self.group).await;
            self.leader.clock().sleep(LOOK_EVERY).await;
        }
    }

    /// Who has damaged data answers nothing more, as long as most members are left that do. Where they are not, what can
    /// still be read is better than nothing.
    fn judge(&self, detail: String) {
        let sound = self.group.members.alive().iter().filter(|member| !member.fenced).count();
        let members = self.group.membership().nodes().count();
        if sound * 2 > members {
            self.fence.damaged(&detail);
        } else {
            tracing::error!("{}", OpenError::DamagedState { path: self.path.clone(), detail });
        }
    }
}

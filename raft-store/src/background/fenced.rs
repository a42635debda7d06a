//! Decides whether damage fences this member; once it must answer nothing any more, lets another one lead, and says so.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use crate::cluster::group::Group;
use crate::cluster::leader::LeaderLink;
use crate::disk::envelope;
use crate::error::OpenError;
use crate::metrics::Metrics;
use crate::raft::log::Writer;
use crate::state::fence::{FENCE, Fence};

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
        if let Err(error) = keep(Some(&reason), &self.writer).await {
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

/// Keep the reason over restarts; none once the state has been replaced.
pub(crate) async fn keep(reason: Option<&str>, writer: &Writer) -> io::Result<()> {
    writer.put_meta(FENCE, envelope::seal(&reason)).await
}

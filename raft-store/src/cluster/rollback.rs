//! Detects a member whose disk was rolled back: its log ends before an entry that it has acknowledged.
//!
//! Raft is safe only if members keep what they acknowledge, so such a member must neither vote nor count for a commit. The
//! leader tells every follower how far each member has acknowledged committed entries, and appends, vote requests and the
//! answers to a handshake name that index for their receiver. A receiver that is short of it refuses them and all reads, marks its
//! directory and exits.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use parking_lot::Mutex;
use tokio::sync::watch;

use crate::cluster::election::Elections;
use crate::cluster::members::Members;
use crate::cluster::membership_check::Admission;
use crate::cluster::peer::{convert, proto};
use crate::disk::log::{LogDisk, LogOp};
use crate::disk::{DiskError, envelope};
use crate::error::OpenError;
use crate::raft::Vote;
use crate::raft::log::{LogStore, Writer};
use crate::raft::machine::StateMachine;
use crate::state::fence::Fence;
use crate::status::MemberId;

/// Beside the log, so that a restart while the others are unreachable does not forget it.
const MARK: &str = "rolled-back";
/// Beside the log too: the member that restarts may be the only one that knows.
const ACKNOWLEDGED: &str = "acknowledged";
pub(crate) const ROLLED_BACK: &str = "this member's disk was rolled back";

/// What members have acknowledged, as far as this one knows.
pub(crate) struct Acknowledged {
    own: MemberId,
    writer: Writer,
    log: LogStore,
    machine: StateMachine,
    known: Mutex<Known>,
    /// How this member itself was found behind.
    behind: watch::Sender<Option<String>>,
}

struct Known {
    /// No leader ever truncates these entries.
    committed: BTreeMap<MemberId, u64>,
    /// Under this member's own leadership; a later leader may truncate them.
    matched: Option<(proto::Vote, BTreeMap<MemberId, u64>)>,
}

impl Acknowledged {
    pub(crate) fn load(
        disk: &dyn LogDisk,
        own: MemberId,
        log: LogStore,
        machine: StateMachine,
        writer: Writer,
    ) -> Result<Self, DiskError> {
        let committed =
            disk.meta(ACKNOWLEDGED)?.map_or_else(|| Ok(BTreeMap::new()), |sealed| envelope::open(&sealed))?;
        let known = Mutex::new(Known { committed, matched: None });

        Ok(Self { own, writer, log, machine, known, behind: watch::Sender::new(None) })
    }

    fn raise(&self, known: &mut Known, progress: impl Iterator<Item = (MemberId, u64)>) {
        let mut has_risen = false;
        for (member, index) in progress {
            let committed = known.committed.entry(member).or_default();
            has_risen |= member != self.own && index > *committed;
            *committed = index.max(*committed);
        }

        if has_risen {
            self.writer.defer(LogOp::Meta { name: ACKNOWLEDGED, value: envelope::seal(&known.committed) });
        }
    }

    /// Take note of this leader's replication progress.
    pub(crate) fn lead(&self, vote: Vote, matched: BTreeMap<MemberId, u64>, committed: u64) {
        let mut known = self.known.lock();
        self.raise(&mut known, matched.iter().map(|(member, index)| (*member, committed.min(*index))));
        known.matched = Some((convert::vote(&vote), matched));
    }

    /// Forget removed members.
    pub(crate) fn keep(&self, belongs: impl Fn(MemberId) -> bool) {
        self.known.lock().committed.retain(|member, _| belongs(*member));
    }

    pub(crate) fn all(&self) -> Vec<proto::Progress> {
        let known = self.known.lock();
        known.committed.iter().map(|(member, index)| proto::Progress { member: *member, index: *index }).collect()
    }

    /// The last committed entry that `member` has acknowledged.
    pub(crate) fn by(&self, member: MemberId) -> u64 {
        self.known.lock().committed.get(&member).copied().unwrap_or_default()
    }

    /// The same for an append under `vote`, with what is not committed yet.
    pub(crate) fn by_follower(&self, member: MemberId, vote: Option<proto::Vote>) -> u64 {
        let known = self.known.lock();
        let matched = known.matched.as_ref().filter(|(leader, _)| Some(*leader) == vote);
        let matched = matched.and_then(|(_, matched)| matched.get(&member));
        matched.max(known.committed.get(&member)).copied().unwrap_or_default()
    }

    pub(crate) fn is_behind(&self) -> bool {
        self.behind.borrow().is_some()
    }

    /// Refuses a leader's message if this member is behind.
    pub(crate) fn check_append(&self, request: &proto::AppendRequest) -> Result<(), tonic::Status> {
        if !request.progress.is_empty() {
            let progress = request.progress.iter().map(|progress| (progress.member, progress.index));
            self.raise(&mut self.known.lock(), progress);
        }
        // A newer leader may have truncated what this member acknowledged to a deposed one.
        let is_current = convert::read_vote(request.vote).ok() >= self.log.position().0;
        self.check(if is_current { request.acknowledged } else { 0 })
    }

    /// Compares the log with what a peer of this cluster knows of it.
    pub(crate) fn check_meeting(&self, meeting: &proto::Meeting) {
        if let (Some(_peer), Some(acknowledged)) = (&meeting.member, meeting.acknowledged) {
            // A refusal is recorded, and dismisses this member.
            self.check(acknowledged).ok();
        }
    }

    /// Refuses if this member has never held the entry at `acknowledged` since its start, or was found behind before.
    pub(crate) fn check(&self, acknowledged: u64) -> Result<(), tonic::Status> {
        #[cfg(feature = "seeded-bugs")]
        if crate::bugs::loses_entries() {
            return Ok(());
        }
        let held = self.log.highest().max(self.machine.applied_index());
        if held < acknowledged && !self.is_behind() {
            let detail = format!(
                "it is an older copy: its log ends at entry {held}, but this member has acknowledged entry {acknowledged}"
            );
            self.behind.send_replace(Some(detail));
        }
        if self.is_behind() { Err(tonic::Status::unavailable(ROLLED_BACK)) } else { Ok(()) }
    }
}

/// Refuses a directory that was found behind.
pub(crate) fn expect_unmarked(log: &dyn LogDisk, path: &Path) -> Result<(), OpenError> {
    let disk = |source| OpenError::of_disk(path, source);
    let Some(sealed) = log.meta(MARK).map_err(disk)? else { return Ok(()) };
    Err(OpenError::Damaged { path: path.to_owned(), detail: envelope::open(&sealed).map_err(disk)? })
}

/// Once this member is found behind, mark its directory, refuse reads and dismiss it.
pub(crate) async fn dismiss_when_behind(
    elections: Arc<Elections>,
    admission: Arc<Admission>,
    writer: Writer,
    members: Arc<Members>,
    fence: Fence,
    path: PathBuf,
) {
    let mut behind = elections.acknowledged.behind.subscribe();
    let Some(detail) = behind.wait_for(Option::is_some).await.ok().and_then(|detail| detail.clone()) else { return };
    admission.close();
    if let Err(error) = writer.put_meta(MARK, envelope::seal(&detail)).await {
        tracing::warn!(%error, "the data directory was not marked as rolled back");
    }
    let why = OpenError::Damaged { path, detail };
    fence.refuse(why.to_string());
    members.dismiss(why);
}

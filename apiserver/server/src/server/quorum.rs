//! Notices when this member is cut off from its quorum.

use std::sync::Arc;
use std::time::Duration;

use quorate_env::{Clock, Scope};
use quorate_raft_store::Store;
use tokio::sync::Notify;

/// How long a member that was ready may go unconfirmed: after a pause of its process the next confirmation comes at once,
/// after a partition at no known time.
pub(crate) const REGAINING: Duration = Duration::from_secs(1);
const CUT_OFF_LOOK: Duration = Duration::from_millis(500);

/// Wakes the open watches while this member is cut off from its quorum: they would stay silent while other members take
/// writes, and their clients would not go there.
pub(super) fn watch_quorum(store: &Store, clock: &Clock, scope: &Scope) -> Arc<Notify> {
    let cut_off = Arc::new(Notify::new());
    scope.spawn_until_cancelled("cut-off", report_cut_off(store.clone(), clock.clone(), cut_off.clone()));
    cut_off
}

async fn report_cut_off(store: Store, clock: Clock, cut_off: Arc<Notify>) {
    let confirmed = store.confirmed();
    loop {
        clock.sleep(CUT_OFF_LOOK).await;
        let was_ready = *confirmed.borrow();
        // A member that was only paused is confirmed again at once.
        if was_ready && !store.is_ready() {
            clock.sleep(REGAINING).await;
            if !store.is_ready() {
                cut_off.notify_waiters();
            }
        }
    }
}

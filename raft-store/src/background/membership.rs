//! What a leader does for the membership without being asked: members that have caught up get their vote, changes that were
//! left half-way are finished, the dead are replaced where that is wanted, and a witness lets another member lead.

use std::time::Duration;

use quorate_env::clock::Instant;

use crate::cluster::membership::change::{Changer, Refused};
use crate::cluster::membership::zones::zone_warning;

const LOOK_EVERY: Duration = Duration::from_millis(250);

pub(crate) async fn run(changer: Changer) {
    let leader = changer.leader.clone();
    let mut leadership = leader.subscribe();
    let mut led_since = None;
    let mut warned = None;
    loop {
        let now = leader.clock().now();
        if leadership.borrow_and_update().is_self {
            let since = *led_since.get_or_insert(now);
            if changer.group.members.own().witness {
                // It has to be tried again: the others may not have the whole log yet.
                leader.hand_over(&changer.group).await;
            }
            if let Err(refused) = tend(&changer, since).await {
                tracing::debug!(?refused, "membership reconciliation will be retried");
            }
            let warning = zone_warning(&changer.group.statuses());
            if let Some(text) = warning.as_ref().filter(|_| warning != warned) {
                tracing::warn!("{text}");
            }
            warned = warning;
        } else {
            led_since = None;
        }
        tokio::select! {
            () = leader.clock().sleep(LOOK_EVERY) => {}
            _changed = leadership.changed() => {}
        }
    }
}

async fn tend(changer: &Changer, led_since: Instant) -> Result<(), Refused> {
    let now = changer.leader.clock().now();
    // Looked at twice: most times there is nothing to do, and what there is must be decided on the newest state.
    if !changer.group.can_change() || changer.group.view().plan(changer.rules, led_since, now).is_none() {
        return Ok(());
    }
    let _turn = changer.turn.lock().await;
    let view = changer.look().await?;
    if let Some(step) = view.plan(changer.rules, led_since, now) {
        changer.carry_out(step, &view).await?;
    }
    Ok(())
}

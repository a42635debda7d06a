//! Offers a free volume to the claims that wait: first to one, and to more and more while none takes it.
//!
//! Woken all at once, every claim but one would be refused its write, or would record again that nothing is free.

use std::collections::BTreeMap;
use std::time::Duration;

use quorate_api::name::ObjectKey;

use crate::plan::Plan;

/// A claim that was woken may take a better volume, or be refused.
const OFFER_TIME: Duration = Duration::from_millis(200);
const GROWTH: usize = 4;

#[derive(Debug, Default)]
pub(super) struct Offers {
    /// How many claims were last woken for a volume.
    open: BTreeMap<ObjectKey, usize>,
    due: Vec<ObjectKey>,
}

impl Offers {
    /// `claims` finds more than so many that the volume could serve now, or all, in the order in which they are asked.
    pub(super) fn offer(&mut self, volume: &ObjectKey, claims: impl FnOnce(usize) -> Vec<ObjectKey>) -> Plan {
        let count = self.open.remove(volume).map_or(1, |before| before * GROWTH);
        let mut claims = claims(count);
        let has_more = count < claims.len();
        claims.truncate(count);
        self.due.extend(claims);

        if !has_more {
            return Plan::nothing();
        }
        self.open.insert(volume.clone(), count);
        Plan::waiting(OFFER_TIME)
    }

    pub(super) fn take_due(&mut self) -> Vec<ObjectKey> {
        std::mem::take(&mut self.due)
    }
}

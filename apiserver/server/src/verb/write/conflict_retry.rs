//! A write that loses races runs again. One that goes on losing queues up with this member's other losers, so that it has
//! about one rival on each member, however many clients there are.

use quorate_api::status::Status;
use quorate_apiserver_storage::key_lock::Streak;
use tokio::sync::OwnedMutexGuard;

use super::Writer;

/// Not at the first: who names a resourceVersion is refused then, and need not wait for that.
const QUEUE_AT_LOSS: u32 = 2;
/// Each lost race is another write's success. After so many the client is told to come back.
const MAX_LOSSES: u32 = 256;

/// The races of one write. Its turn lasts as long as this does.
pub(crate) struct Contest<'a> {
    writer: &'a Writer<'a>,
    operation: &'static str,
    /// Empty where the rivals write other objects.
    name: &'a str,
    losses: u32,
    turn: Option<OwnedMutexGuard<Streak>>,
}

impl<'a> Contest<'a> {
    pub(crate) fn for_object(writer: &'a Writer<'a>, operation: &'static str) -> Self {
        Self { writer, operation, name: writer.name, losses: 0, turn: None }
    }

    /// For what the objects of a collection share: ranges, addresses, a budget.
    pub(crate) fn for_shared(writer: &'a Writer<'a>, operation: &'static str) -> Self {
        Self { name: "", ..Self::for_object(writer, operation) }
    }

    /// Returns when it is time for the next attempt.
    pub(crate) async fn lost(&mut self) -> Result<(), Status> {
        let Writer { call, row, namespace, .. } = self.writer;
        self.writer.count_retry(self.operation);
        self.losses += 1;
        if self.losses == MAX_LOSSES {
            return Err(self.writer.contended(self.operation));
        }
        if self.losses >= QUEUE_AT_LOSS && self.turn.is_none() {
            let subject = format!("{}/{namespace}/{}", row.group_resource, self.name);
            self.turn = Some(Box::pin(call.server.turns().take(&subject, &call.server.env().clock)).await);
        }
        Ok(())
    }
}

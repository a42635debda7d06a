//! Liveness: while a majority is sound and connected, each of its members acknowledges writes again within a bound.

use std::time::Duration;

use quorate_env::Random;
use quorate_lab::partial::PartialFault;

use crate::client::{Client, Member};
use crate::history::{Call, FaultKind, Op, Outcome, Time, Transaction};
use crate::recorder::Recorder;

/// The longest gap between writes while one member fails, as docs/cluster/high-availability.md gives it.
pub(crate) fn bound(commit: Duration) -> Duration {
    Duration::from_secs(3) + commit * 10
}

/// Above the numbers of a workload's clients.
const FIRST_CLIENT: usize = 1000;
const WRITE_INTERVAL: Duration = Duration::from_millis(50);

/// Writes through one member. Its writes are part of the history, so the other checks see them too.
pub(crate) struct Probe {
    pub(crate) client: Client,
    pub(crate) member: Member,
    /// Appended to each value.
    pub(crate) padding: String,
}

impl Probe {
    /// One for each member, in their order.
    pub(crate) fn for_each(members: Vec<Member>, timeout: Duration, padding: &str, recorder: &Recorder) -> Vec<Self> {
        let probe = |(index, member)| {
            let client = Client { number: FIRST_CLIENT + index, patience: timeout, recorder: recorder.clone() };
            Self { client, member, padding: padding.to_owned() }
        };

        members.into_iter().enumerate().map(probe).collect()
    }

    pub(crate) fn key(&self) -> String {
        format!("liveness {}", self.member.name)
    }

    /// Returns whether the write was acknowledged.
    pub(crate) async fn write(&self) -> bool {
        // The recorder gives out no time twice, so the value is unique.
        let value = format!("{:?}{}", self.client.recorder.now(), self.padding);
        let then = vec![Op::Put { key: self.key(), value, lease: None }];
        let outcome = self.client.call(&self.member, Call::Transact(Transaction { compares: Vec::new(), then })).await;

        matches!(outcome, Outcome::Committed { .. })
    }

    /// Tries until a write is acknowledged, and returns when that was. `None` if `deadline` came first.
    pub(crate) async fn next_write(&self, deadline: Time) -> Option<Time> {
        let recorder = &self.client.recorder;
        while recorder.now() < deadline {
            recorder.clock().sleep(WRITE_INTERVAL).await;
            if self.write().await {
                return Some(recorder.now()).filter(|now| *now <= deadline);
            }
        }

        None
    }

    /// Writes until `until`, and fails at the first gap between acknowledgements that exceeds `bound`. Returns the longest gap.
    pub(crate) async fn check(&self, until: Time, bound: Duration) -> Result<Duration, String> {
        let mut last = self.client.recorder.now();
        let mut longest = Duration::ZERO;

        loop {
            let Some(acknowledged) = self.next_write(last + bound).await else {
                return Err(format!(
                    "liveness: {} acknowledged no write for {bound:?} from {last:.3?}",
                    self.member.name
                ));
            };
            longest = longest.max(acknowledged.saturating_sub(last));
            last = acknowledged;

            if last >= until {
                return Ok(longest);
            }
        }
    }
}

/// Text that makes a write too large for a path with `fault`, even if it is compressed.
pub(crate) fn padding(fault: PartialFault) -> String {
    let length = if fault == PartialFault::DropLarge { 2 * quorate_lab::partial::MAX_PACKET_BYTES } else { 0 };
    let random = Random::seeded(0);

    (0..length).map(|_| char::from(b'a' + u8::try_from(random.below(26)).unwrap_or_default())).collect()
}

/// The general kind under which a history lists a partial fault.
pub(crate) fn kind_of(fault: PartialFault) -> FaultKind {
    match fault {
        PartialFault::DropInbound | PartialFault::DropOutbound | PartialFault::ExhaustFiles => FaultKind::OneWayCut,
        PartialFault::DropLarge => FaultKind::Loss,
        PartialFault::StallLog | PartialFault::BlockRuntime | PartialFault::HangApply => FaultKind::Pause,
        PartialFault::HangDisk => FaultKind::SlowDisk,
    }
}

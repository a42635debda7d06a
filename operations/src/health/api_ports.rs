//! Finds the members that take part in Raft, but whose API port accepts no connection from this one.

use std::collections::BTreeMap;
use std::time::Duration;

use futures::future::join_all;
use quorate_env::Clock;
use quorate_raft_store::{MemberId, MemberStatus, Store};
use tokio::net::TcpStream;
use tokio::sync::watch;

const DIAL_EVERY: Duration = Duration::from_secs(1);
/// A member that has died no longer counts as alive after so many.
const FAILURES_TO_REPORT: u32 = 5;

/// Dials each member in `silent` until it accepts a connection, which an overloaded one does too.
pub(super) async fn run(store: Store, mut silent: watch::Receiver<Vec<MemberId>>, clock: Clock) {
    let mut failures = BTreeMap::<MemberId, u32>::new();

    while !failures.is_empty() || silent.changed().await.is_ok() {
        let next_round = clock.now() + DIAL_EVERY;
        let suspects = silent.borrow_and_update().clone();
        let members = store.status().members.into_iter();
        let members = members.filter(|member| member.alive && suspects.contains(&member.id));

        let closed = join_all(members.map(|member| closed_port(member, &clock))).await.into_iter().flatten();
        failures = closed.map(|id| (id, failures.get(&id).map_or(1, |count| count.saturating_add(1)))).collect();

        let lasting = failures.iter().filter(|(_, count)| **count >= FAILURES_TO_REPORT);
        store.report_unreachable_apis(lasting.map(|(id, _)| *id).collect());
        clock.sleep_until(next_round).await;
    }
}

async fn closed_port(member: MemberStatus, clock: &Clock) -> Option<MemberId> {
    let dial = clock.timeout(DIAL_EVERY, TcpStream::connect(member.api_address)).await;

    (!matches!(dial, Ok(Ok(_)))).then_some(member.id)
}

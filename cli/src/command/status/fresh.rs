//! A member counts as alive for some seconds after its death. `--can-lose` counts only one that was heard after the question.

use std::time::Duration;

use anyhow::ensure;
use quorate_env::Clock;
use quorate_operations::status::ask_member;

const POLL: Duration = Duration::from_millis(200);
/// Several times as long as a silent member counts as alive.
const TIMEOUT: Duration = Duration::from_secs(15);

/// Returns when each member has either sent a new heartbeat or counts as down.
pub(super) async fn await_heartbeats(client: &kube::Client, clock: &Clock) -> anyhow::Result<()> {
    let started = clock.now();
    loop {
        let waited = clock.now().saturating_duration_since(started);
        let status = ask_member(client, clock).await?;

        let mut alive = status.members.iter().filter(|member| member.alive);
        let Some(silent) = alive.find(|member| member.silent_ms.map(Duration::from_millis) > Some(waited)) else {
            return Ok(());
        };

        ensure!(waited < TIMEOUT, "cannot tell, because member {} sends no heartbeat", silent.name);
        clock.sleep(POLL).await;
    }
}

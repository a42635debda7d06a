//! Stops one container: its preStop hook, SIGTERM, and SIGKILL at the end of the grace period.

use std::time::Duration;

use quorate_node_network::events::Level;
use tokio_util::sync::CancellationToken;

use super::{Outcome, PodRunner, Situation, done, hooks};
use crate::pod::step::KillReason;
use crate::pod_spec::{container, field_path};

/// A container gets at least this long after its preStop hook.
const GRACE_MIN: Duration = Duration::from_secs(2);

/// What SIGTERM waits for. The wait counts against the grace period.
#[derive(Clone, Debug)]
pub(crate) enum BeforeSignal {
    /// The container's preStop hook, if it has one.
    Hook,
    /// A hook that is already running, and cancels this token when it ends.
    AwaitHook(CancellationToken),
    /// Time for service proxies to remove the pod's endpoint.
    Drain(Duration),
    /// There is no grace period.
    Nothing,
}

impl PodRunner {
    pub(super) async fn kill(
        &self,
        at: &Situation,
        (id, name): (&str, &str),
        grace: Duration,
        reason: &KillReason,
        before: BeforeSignal,
    ) -> Outcome {
        let text = match reason {
            KillReason::PodEnds => format!("Stopping container {name}"),
            KillReason::Probe(probe) => format!("Container {name} failed {probe} probe, will be restarted"),
            KillReason::DefinitionChanged => format!("Container {name} definition changed, will be restarted"),
            KillReason::SandboxLost => format!("Stopping container {name}: its sandbox is gone"),
            KillReason::StateUnknown => format!("Container {name} is in unknown state, try killing it before restart"),
        };
        self.events.container(&at.pod, &field_path(&at.pod, name), Level::Normal, "Killing", text);
        let (clock, began) = (&self.env.clock, self.env.clock.now());
        let after_hook = || grace.saturating_sub(clock.now() - began).max(GRACE_MIN);
        let rest = match before {
            BeforeSignal::Hook if self.pre_stop(at, id, name, grace).await => after_hook(),
            BeforeSignal::Hook | BeforeSignal::Nothing => grace,
            BeforeSignal::AwaitHook(hook) => {
                if clock.timeout(grace, hook.cancelled()).await.is_err() {
                    tracing::debug!(name, "the preStop hook has outlasted the grace period");
                }
                after_hook()
            }
            BeforeSignal::Drain(delay) => {
                clock.sleep(delay).await;
                // The runtime counts whole seconds, and sends no SIGTERM for none.
                grace.saturating_sub(delay).max(Duration::from_secs(1))
            }
        };
        done(self.runtime.stop_container(id, rest).await)
    }

    /// Runs a container's preStop hook for at most `limit`. Returns whether it has one.
    pub(in crate::pod) async fn pre_stop(&self, at: &Situation, id: &str, name: &str, limit: Duration) -> bool {
        let Some((_, spec)) = container(&at.pod, name) else { return false };
        let Some(hook) = spec.lifecycle.as_ref().and_then(|lifecycle| lifecycle.pre_stop.as_ref()) else {
            return false;
        };
        if let Err(why) = hooks::run(self, &spec, id, hook, self.pod_address(at), limit).await {
            tracing::debug!(%why, "preStop hook");
            let field = field_path(&at.pod, name);
            self.events.container(&at.pod, &field, Level::Warning, "FailedPreStopHook", "PreStopHook failed");
        }
        true
    }
}

//! Actuates a resize in the pod's cgroup and its running containers.

use k8s_openapi::api::core::v1::Pod;

use super::{BeforeSignal, Outcome, PodRunner, Situation};
use crate::pod::config::sizing;
use crate::pod::resize::Change;
use crate::pod::step::KillReason;
use crate::pod_spec::{qos, spec_grace};

impl PodRunner {
    /// `at.pod` has the new sizes, and `before` those of the pod's cgroup. The changes that were made in place are added
    /// to `done`, also if a later one fails. A container that needs a restart is only stopped: the next step starts it.
    pub(in crate::pod) async fn resize(
        &self,
        at: &Situation,
        before: &Pod,
        changes: Vec<Change>,
        done: &mut Vec<Change>,
    ) -> Result<(), String> {
        self.check_memory(&changes).await?;
        // A container's limit must never exceed its pod's, so the pod's cgroup grows first and shrinks last.
        if let Some(host) = &self.host {
            host.cgroups.widen(before, &at.pod).await;
        }
        for change in changes {
            if change.needs_restart {
                let (container, reason) = ((change.id.as_str(), change.name.as_str()), KillReason::DefinitionChanged);
                let stop = self.kill(at, container, spec_grace(&at.pod), &reason, BeforeSignal::Hook);
                if let Outcome::Failed { message } = Box::pin(stop).await {
                    return Err(message);
                }
                continue;
            }
            let limits = sizing::of_container(
                &at.pod,
                &change.name,
                Some(&change.resources),
                qos(&at.pod),
                self.node.memory_bytes,
            );
            let updated = self.runtime.update_container(&change.id, limits).await;
            updated.map_err(|error| format!("failed to resize container {:?}: {error}", change.name))?;
            done.push(change);
        }
        match &self.host {
            Some(host) => host.cgroups.narrow(&at.pod).await,
            None => Ok(()),
        }
    }

    /// A limit below the present use would have the kernel kill the container.
    async fn check_memory(&self, changes: &[Change]) -> Result<(), String> {
        let lowered = |change: &&Change| !change.needs_restart && change.lower_memory_limit.is_some();
        if !changes.iter().any(|change| lowered(&change)) {
            return Ok(());
        }
        let usage = self.runtime.usage().await.map_err(|error| format!("cannot read memory usage: {error}"))?;
        for change in changes.iter().filter(lowered) {
            let used = usage.get(&change.id).map_or(0, |usage| usage.memory_bytes);
            if let Some(limit) = change.lower_memory_limit.filter(|limit| limit.unsigned_abs() <= used) {
                return Err(format!(
                    "cannot decrease memory limits: attempting to set container {:?} memory limit ({limit}) below current \
                     usage ({used})",
                    change.name
                ));
            }
        }
        Ok(())
    }
}

//! Flags for static pods, sysctls, and what becomes of pods when their agent stops or falls silent.

use std::path::PathBuf;
use std::time::Duration;

use anyhow::{bail, ensure};
use clap::Args;

use crate::flags::{duration, first_given};

const KEEP_PODS_VARIABLE: &str = "QUORATE_KEEP_PODS";
/// Two periods of a node's heartbeat.
const NODE_GRACE_MIN: Duration = Duration::from_secs(20);

pub(super) fn node_grace(text: &str) -> Result<Duration, String> {
    Some(duration(text)?)
        .filter(|grace| *grace >= NODE_GRACE_MIN)
        .ok_or_else(|| format!("nodes renew their Lease every 10s; give at least {NODE_GRACE_MIN:?}"))
}

#[derive(Debug, Clone, Args)]
pub(crate) struct LifecycleFlags {
    /// Leave pods and the node's own containerd running when the agent stops, unless the machine shuts down.
    /// At-most-one pods are still killed [default: true for `quorate node`, except on Ctrl-C; false for `quorate up`].
    #[arg(long, help_heading = "Node", env = KEEP_PODS_VARIABLE, hide_env_values = true, value_name = "BOOL")]
    #[arg(num_args = 0..=1, default_missing_value = "true")]
    pub keep_pods: Option<bool>,
    /// Run the pods in this directory's YAML and JSON files as static pods, with or without the API.
    #[arg(long, help_heading = "Node", value_name = "DIR")]
    pub pod_manifest_path: Option<PathBuf>,
    /// Sysctls that pods may set beside the safe ones, such as net.core.somaxconn or kernel.msg*.
    #[arg(long, help_heading = "Node", value_name = "NAME", value_delimiter = ',')]
    #[arg(value_parser = quorate_node::pod::admission::sysctl_pattern)]
    pub allowed_unsafe_sysctls: Vec<String>,
}

impl LifecycleFlags {
    pub(crate) fn keeps_pods(&self) -> bool {
        self.keep_pods == Some(true)
    }

    /// The shipped unit sets the variable for every kind of node, so only the flag is refused.
    fn for_containers(&self) -> [(&'static str, bool); 2] {
        [
            ("--keep-pods", self.keeps_pods() && std::env::var_os(KEEP_PODS_VARIABLE).is_none()),
            ("--pod-manifest-path", self.pod_manifest_path.is_some()),
        ]
    }

    /// Each flag, and whether it was given.
    pub(crate) fn given(&self) -> Vec<(&'static str, bool)> {
        let sysctls = ("--allowed-unsafe-sysctls", !self.allowed_unsafe_sysctls.is_empty());
        self.for_containers().into_iter().chain([sysctls]).collect()
    }

    pub(crate) fn check(&self, is_simulated: bool) -> anyhow::Result<()> {
        if let Some(flag) = first_given(self.for_containers()).filter(|_| is_simulated) {
            bail!("{flag} needs real containers; start quorate as root with --runtime containerd, or leave {flag} out");
        }
        if let Some(path) = &self.pod_manifest_path {
            ensure!(path.is_dir(), "--pod-manifest-path {}: there is no such directory; create it", path.display());
        }
        Ok(())
    }
}

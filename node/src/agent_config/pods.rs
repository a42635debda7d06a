//! Which pods a node runs, and what becomes of them when its agent or its machine stops.

use std::path::PathBuf;

#[derive(Clone, Debug, Default)]
pub struct PodSettings {
    /// Pods and a private containerd outlive the agent, unless the machine shuts down.
    pub keep_pods: bool,
    /// Pods stop gracefully when systemd shuts the machine down.
    pub follows_logind: bool,
    /// The directory of static pods. A simulated node has none.
    pub manifest_path: Option<PathBuf>,
    /// Namespaced sysctls that pods may set beside the safe ones: names, or prefixes that end in `*`.
    pub allowed_unsafe_sysctls: Vec<String>,
}

//! Where add-ons find the node's files.

use anyhow::ensure;
use clap::Args;

#[derive(Debug, Clone, Args)]
pub(crate) struct PathFlags {
    /// Show the node's files in /var/lib/kubelet, /var/log/pods and /var/log/containers, where CSI drivers and log
    /// shippers look, unless another node or a kubelet uses them [default: true with real containers].
    #[arg(long, help_heading = "Node", value_name = "BOOL", num_args = 0..=1, default_missing_value = "true")]
    kubelet_paths: Option<bool>,
}

impl PathFlags {
    /// Each flag, and whether it was given. Every node can do without the paths.
    pub(crate) fn given(&self) -> Vec<(&'static str, bool)> {
        vec![("--kubelet-paths", self.kubelet_paths == Some(true))]
    }

    pub(crate) fn check(&self, is_simulated: bool) -> anyhow::Result<()> {
        ensure!(
            !is_simulated || self.kubelet_paths != Some(true),
            "--kubelet-paths: simulated pods have no files; start quorate as root with --runtime containerd, or leave \
             --kubelet-paths out"
        );
        Ok(())
    }

    pub(crate) fn serves_kubelet_paths(&self) -> bool {
        self.kubelet_paths.unwrap_or(true)
    }
}

//! Where add-ons find the node's files.

#[derive(Clone, Debug, Default)]
pub struct PathSettings {
    /// Serve `/var/lib/kubelet`, `/var/log/pods` and `/var/log/containers`, unless another node or a kubelet does. A simulated
    /// node never does.
    pub kubelet_paths: bool,
}

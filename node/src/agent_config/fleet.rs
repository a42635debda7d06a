//! What operators of fleets set on a node.

use std::path::PathBuf;

use k8s_openapi::api::core::v1::Taint;

use crate::config::Config;
use crate::images::CredentialProvider;
use crate::machine::{Reserved, SimulatedDevices};
use crate::runtime::cni_config::{STANDARD_BIN_DIR, STANDARD_CONF_DIR};
use crate::runtime::cri::CniPlaces;

#[derive(Clone, Debug, Default)]
pub struct FleetSettings {
    /// A CNI plugin that the administrator installs connects the pods.
    pub without_pod_network: bool,
    /// Another program, such as kube-proxy, implements Services.
    pub without_proxy: bool,
    /// Another program enforces NetworkPolicies, or none does.
    pub without_policy: bool,
    /// Where a private containerd finds the administrator's CNI plugins, if not in `/opt/cni/bin`.
    pub cni_bin_dir: Option<PathBuf>,
    /// Where it finds their configuration, if not in `/etc/cni/net.d`.
    pub cni_conf_dir: Option<PathBuf>,
    pub system_reserved: Reserved,
    pub kube_reserved: Reserved,
    /// The Node is created with them. A node may not change its taints afterwards.
    pub taints: Vec<Taint>,
    pub provider_id: Option<String>,
    pub credential_providers: Vec<CredentialProvider>,
    /// Extended resources that a simulated node reports. A real node has those of its device plugins.
    pub simulated_devices: SimulatedDevices,
    /// What a node of a simulated fleet has for pods, in place of the default capacity less reservations.
    pub(crate) simulated_allocatable: Option<crate::machine::Capacity>,
}

impl FleetSettings {
    pub(crate) fn reserved(&self) -> Reserved {
        self.system_reserved.plus(self.kube_reserved)
    }

    /// The CNI directories of a private containerd. Other plugins install themselves into the standard ones.
    pub(crate) fn cni_places(&self, node: &Config) -> CniPlaces {
        if !self.without_pod_network {
            return CniPlaces { bin_dir: node.cni_bin_dir(), conf_dir: node.cni_conf_dir() };
        }
        CniPlaces {
            bin_dir: self.cni_bin_dir.clone().unwrap_or_else(|| STANDARD_BIN_DIR.into()),
            conf_dir: self.cni_conf_dir.clone().unwrap_or_else(|| STANDARD_CONF_DIR.into()),
        }
    }
}

//! The record from which `quorate reset` learns what a node has used.

use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};

use quorate_env::blocking;
use quorate_env::durable::{self, Access};
use quorate_node_network::{cni, network};
use serde::{Deserialize, Serialize};

use crate::config::{ClusterNetwork, Config, RuntimeChoice, ServerConfig};
use crate::runtime::cri::CniPlaces;

pub(crate) const FOOTPRINT_FILE: &str = "footprint.json";

/// What a node with real containers uses outside its directory, so that a reset needs none of its flags.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Footprint {
    pub(crate) node: String,
    pub(crate) containerd_address: Option<PathBuf>,
    pub(crate) cgroup_root: String,
    dns: Option<Ipv4Addr>,
    cni_bin_dir: PathBuf,
    cni_conf_dir: PathBuf,
    /// The two are not below the node's directory.
    #[serde(default)]
    is_cni_outside: bool,
}

impl Footprint {
    pub(crate) fn of(config: &Config, network: &network::Settings) -> Self {
        Self {
            node: config.name.clone(),
            containerd_address: match &config.runtime {
                RuntimeChoice::External { address } => {
                    Some(std::path::absolute(address).unwrap_or_else(|_| address.clone()))
                }
                RuntimeChoice::Private | RuntimeChoice::Simulated => None,
            },
            cgroup_root: config.cgroup_root.clone(),
            dns: network.ipv4_dns(),
            cni_bin_dir: network.cni.bin_dir.clone(),
            cni_conf_dir: network.cni.conf_dir.clone(),
            is_cni_outside: network.cni.conf_dir != config.cni_conf_dir(),
        }
    }

    pub(crate) async fn save(&self, root: &Path) {
        let path = root.join(FOOTPRINT_FILE);
        let content = serde_json::to_vec(self);
        if let Err(error) = blocking(move || durable::write(&path, &content?, Access::Default)).await {
            tracing::warn!(%error, "cannot write {FOOTPRINT_FILE}, which `quorate reset` needs");
        }
    }

    pub(crate) async fn load(root: &Path) -> std::io::Result<Option<Self>> {
        match tokio::fs::read(root.join(FOOTPRINT_FILE)).await {
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(None),
            bytes => Ok(Some(serde_json::from_slice(&bytes?)?)),
        }
    }

    /// Of the plugin that has connected the pods, and must release their addresses.
    pub(crate) fn cni_places(&self, config: &Config) -> CniPlaces {
        if self.is_cni_outside {
            return CniPlaces { bin_dir: self.cni_bin_dir.clone(), conf_dir: self.cni_conf_dir.clone() };
        }
        CniPlaces { bin_dir: config.cni_bin_dir(), conf_dir: config.cni_conf_dir() }
    }

    /// Ours in the directories of the machine's containerd.
    pub(crate) fn cni_files(&self) -> Vec<PathBuf> {
        let is_external = self.containerd_address.is_some();
        if is_external { cni::install::installed(&self.cni_bin_dir, &self.cni_conf_dir) } else { Vec::new() }
    }

    pub(crate) async fn remove_cni_files(root: &Path) {
        let footprint = Self::load(root).await.unwrap_or_else(|error| {
            tracing::warn!(%error, "cannot read {FOOTPRINT_FILE}, so the CNI files stay; start and stop the node");
            None
        });
        for file in footprint.iter().flat_map(Self::cni_files) {
            if let Err(error) = tokio::fs::remove_file(&file).await {
                tracing::warn!(%error, file = %file.display(), "a CNI file stays");
            }
        }
    }

    /// As much of the node's configuration as names places.
    pub(crate) fn config(&self, root: &Path) -> std::io::Result<Config> {
        let dns = self.dns.unwrap_or(Ipv4Addr::UNSPECIFIED).into();
        Ok(Config {
            name: self.node.clone(),
            addresses: Vec::new(),
            zone: None,
            labels: std::collections::BTreeMap::new(),
            root_dir: root.to_owned(),
            runtime: RuntimeChoice::Private,
            image_archives: Vec::new(),
            network: ClusterNetwork {
                pod_cidr: None,
                service_cidr: ipnet::IpNet::default(),
                dns,
                domain: String::new(),
            },
            server: ServerConfig { listen: None, or_any_port: false, tls: None },
            cgroup_root: self.cgroup_root.clone(),
            binary: std::env::current_exe()?,
            max_pods: 0,
            run_proxy: true,
            run_dns: self.dns.is_some(),
            shutdown_grace: std::time::Duration::ZERO,
            eviction_hard: crate::thresholds::Thresholds::default(),
        })
    }
}

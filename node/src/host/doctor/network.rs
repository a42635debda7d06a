//! Who does the job of each part of the network that a node leaves out.

use std::path::Path;

use quorate_env::{Env, Scope, blocking};
use quorate_node_network::network::foreign;

use super::Finding;
use crate::runtime::CriRuntime;
use crate::runtime::cni_config::{self, CniConfigError, STANDARD_BIN_DIR, STANDARD_CONF_DIR};

/// The flags of a node that decide where its pods' network comes from.
#[derive(Clone, Copy, Debug)]
pub struct NetworkParts<'a> {
    pub without_pod_network: bool,
    pub without_proxy: bool,
    pub without_policy: bool,
    pub cni_bin_dir: Option<&'a Path>,
    pub cni_conf_dir: Option<&'a Path>,
    pub containerd_address: Option<&'a Path>,
}

impl NetworkParts<'_> {
    pub async fn explain(&self, env: &Env, scope: &Scope) -> Vec<Finding> {
        let pods = if self.without_pod_network {
            self.cni(env, scope).await
        } else {
            Finding::good("network", "the node connects its pods itself")
        };
        let services = if self.without_proxy {
            "left to kube-proxy or the CNI plugin, which must reach the API by a member's address, not by its Service"
        } else {
            "the node is the Service proxy; do not run kube-proxy beside it"
        };
        let policies = match (self.without_policy, self.without_pod_network) {
            (false, false) => Finding::good("policies", "the node enforces NetworkPolicies"),
            (true, _) => {
                Finding::good("policies", "NetworkPolicies have no effect unless another program enforces them")
            }
            (false, true) if !foreign::can_filter_bridges() => Finding::warning(
                "policies",
                "the kernel has not loaded br_netfilter, so NetworkPolicies would miss traffic within a bridge",
                "the node loads the module at its start; make sure that the machine has it",
            ),
            (false, true) => Finding::good(
                "policies",
                "the node enforces NetworkPolicies by pods' addresses; with a plugin that enforces them or bypasses \
                 netfilter, add network-policy to --without",
            ),
        };
        vec![pods, Finding::good("services", services), policies]
    }

    async fn cni(&self, env: &Env, scope: &Scope) -> Finding {
        let mut bin_dir = self.cni_bin_dir.unwrap_or(Path::new(STANDARD_BIN_DIR)).to_owned();
        let mut conf_dir = self.cni_conf_dir.unwrap_or(Path::new(STANDARD_CONF_DIR)).to_owned();
        // A containerd that does not answer has a finding of its own.
        if let Some(address) = self.containerd_address
            && let Ok(runtime) = CriRuntime::connect(address, env.clock.clone(), scope)
            && let Ok(Some(places)) = runtime.cni_places().await
        {
            (bin_dir, conf_dir) = (places.bin_dir, places.conf_dir);
        }
        blocking(move || inspect(&bin_dir, &conf_dir)).await
    }
}

fn inspect(bin_dir: &Path, conf_dir: &Path) -> Finding {
    let config = match cni_config::read(conf_dir) {
        Ok(config) => config,
        Err(CniConfigError::Absent(directory)) => {
            let seen = format!("no CNI configuration in {}", directory.display());
            let cure = "install a network plugin; until then the node is not Ready, and runs only host-network pods";
            return Finding::warning("network", seen, cure);
        }
        Err(CniConfigError::Broken { path, why }) => {
            return Finding::bad("network", format!("{}: {why}", path.display()), "correct or remove that file");
        }
    };
    let file = config.file.display();
    // containerd calls `loopback` beside the configured plugins.
    match config.plugins.iter().map(String::as_str).chain(["loopback"]).find(|name| !bin_dir.join(name).is_file()) {
        Some(name) => Finding::bad(
            "network",
            format!("{file} needs the plugin {name:?}, which is not in {}", bin_dir.display()),
            "install it there, or name its directory with --cni-bin-dir (Debian's is /usr/lib/cni)",
        ),
        None => Finding::good("network", format!("{file} connects pods, with {}", config.plugins.join(", "))),
    }
}

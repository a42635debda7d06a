//! Outside hosts. Each is a private `quorate up` whose only work is a static pod on the machine's own network.

use std::fs::{DirBuilder, Permissions};
use std::net::TcpStream;
use std::os::unix::fs::{DirBuilderExt, PermissionsExt};
use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context, Result};
use quorate_reflector::client::Request;
use serde_json::{Value, json};

use super::Testbed;
use crate::api::Api;
use crate::heartbeat::doing;
use crate::spec::host::Host;

/// Below the data directory: the disk of the host's volume.
pub(super) const DISK: &str = "disk";
const DNS_SETTINGS: &str = "/api/v1/namespaces/kube-system/configmaps/quorate-dns";
const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);

impl Testbed {
    fn pod_directory(&self, index: usize) -> PathBuf {
        self.directory().join(format!("{}.pods", self.machines[index].name))
    }

    pub(super) fn prepare_host(&self, index: usize, host: &Host) -> Result<()> {
        // Programs such as initdb refuse the root of a file system, and the image may run as any user.
        let volume = self.machines[index].disks.data_dir.join(DISK).join("volume");
        DirBuilder::new().recursive(true).mode(0o700).create(&volume)?;
        std::fs::set_permissions(&volume, Permissions::from_mode(0o777))?;

        std::fs::create_dir(self.pod_directory(index))?;
        Ok(std::fs::write(
            self.pod_directory(index).join("host.json"),
            pod(host, &volume.to_string_lossy()).to_string(),
        )?)
    }

    pub(super) fn host_flags(&self, index: usize) -> [String; 4] {
        [
            format!("--pod-manifest-path={}", self.pod_directory(index).display()),
            "--without=scheduler,controllers,dns,pod-network,proxy,network-policy".to_owned(),
            "--kubelet-paths=false".to_owned(),
            "--backup-disk-percent=0".to_owned(),
        ]
    }

    pub(super) fn probe_host(&self, index: usize, host: &Host) -> Result<()> {
        doing(format_args!("waiting for {} to accept connections on port {}", host.name, host.port));

        let machine = &self.machines[index];
        let connected = TcpStream::connect_timeout(&(machine.address, host.port).into(), CONNECT_TIMEOUT);
        connected.map(drop).with_context(|| {
            format!(
                "line {}: {} accepts no connection on port {}; check its `command` and `port`\n{}",
                host.line,
                host.name,
                host.port,
                machine.log_tail()
            )
        })
    }

    /// Has the cluster's DNS answer the hosts' names.
    pub(super) fn publish_hosts(&self, api: &Api) -> Result<()> {
        let hosts = self.machines.iter().zip(&self.topology.machines);
        let lines =
            hosts.filter_map(|(machine, spec)| Some(format!("{} {}\n", machine.address, spec.host.as_ref()?.name)));
        let lines = lines.collect::<Vec<_>>().concat();
        if lines.is_empty() {
            return Ok(());
        }

        let settings = json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "quorate-dns"}, "data": {"hosts": lines}});
        api.retry(&Request::apply(DNS_SETTINGS, "quorate-chaos-hosts", &settings))?;
        Ok(())
    }
}

fn pod(host: &Host, volume: &str) -> Value {
    // Kubernetes would expand `$(NAME)`, and turn a shell's `$$` into `$`.
    let literal = |text: &String| text.replace('$', "$$");
    let env: Vec<_> = host.env.iter().map(|(name, value)| json!({"name": name, "value": literal(value)})).collect();
    let mounts: Vec<_> = host.volume.iter().map(|path| json!({"name": "volume", "mountPath": path})).collect();
    let container = json!({
        "name": "main", "image": host.image, "imagePullPolicy": "Never", "env": env, "volumeMounts": mounts,
        "command": host.command.iter().map(literal).collect::<Vec<_>>(),
    });

    json!({
        "apiVersion": "v1", "kind": "Pod", "metadata": {"name": "host"},
        "spec": {
            "hostNetwork": true, "containers": [container], "volumes": [{"name": "volume", "hostPath": {"path": volume}}],
        },
    })
}

//! Where the user's own programs run, in a scenario that builds its cluster.

use std::path::PathBuf;
use std::process::Command;

/// With these, a program in a CI pod or a developer's shell would prefer another cluster to that of `KUBECONFIG`.
const OTHER_CLUSTER: [&str; 6] = [
    "KUBERNETES_SERVICE_HOST",
    "KUBERNETES_SERVICE_PORT",
    "KUBERNETES_MASTER",
    "HELM_KUBEAPISERVER",
    "HELM_KUBECONTEXT",
    "HELM_KUBETOKEN",
];

#[derive(Debug, Clone)]
pub(crate) struct Workspace {
    /// The base of the scenario's paths, and the working directory of its commands. Absolute.
    pub(crate) folder: PathBuf,
    /// For logs and credentials; removed after the run.
    pub(crate) scratch: PathBuf,
    /// The administrator's.
    pub(crate) kubeconfig: PathBuf,
    pub(crate) pki: PathBuf,
    /// Whether this process is in the network namespace of a topology.
    pub(crate) is_isolated: bool,
}

impl Workspace {
    pub(crate) fn command(&self, words: &[String]) -> Command {
        let program = words.first().map_or("", String::as_str);
        let mut command = Command::new(if program.contains('/') { self.folder.join(program) } else { program.into() });
        command.args(words.iter().skip(1)).current_dir(&self.folder);

        command.env("KUBECONFIG", &self.kubeconfig).env("KUBECACHEDIR", self.scratch.join("kube-cache"));
        for name in OTHER_CLUSTER {
            command.env_remove(name);
        }
        if self.is_isolated {
            command.env_remove("HTTPS_PROXY").env_remove("https_proxy");
        }

        command
    }
}

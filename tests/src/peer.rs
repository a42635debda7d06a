//! Upstream's own programs, built by `tests/peers/build`, and the two servers that stand side by side: kube-apiserver on
//! etcd, and `quorate up`, each on loopback with a directory of its own.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result, bail};
pub use quorate_lab::programs::upstream as programs;

use quorate_demo::cluster::Runtime;
use quorate_demo::kubectl::Kubectl;
use quorate_demo::tools;
use quorate_lab::await_until::await_until;
use quorate_lab::lab;
use quorate_lab::port::free_port;
use quorate_lab::process::Process;

/// kube-apiserver takes four seconds on an idle machine.
const READY_DEADLINE: Duration = Duration::from_secs(120);

/// A server of one process group that writes its kubeconfig into its directory.
#[derive(Debug)]
pub struct Server {
    pub process: Process,
    pub kubeconfig: PathBuf,
}

impl Server {
    /// kube-apiserver on etcd, with more flags, separated by spaces.
    pub fn kube_apiserver_with(programs: &Path, directory: &Path, flags: &str) -> Result<Self> {
        let mut command = Command::new(tools::repository().join("tests/peers/serve"));
        command.arg(directory).env("PEERS_BIN", programs).env("FLAGS", flags);
        Self::start("kube-apiserver", directory, command)
    }

    /// kube-apiserver on a store that runs already.
    pub(crate) fn kube_apiserver_on(programs: &Path, directory: &Path, stores: &str) -> Result<Self> {
        let mut command = Command::new(tools::repository().join("tests/peers/serve"));
        command.arg(directory).env("PEERS_BIN", programs).env("ETCD_SERVERS", stores);
        Self::start("kube-apiserver", directory, command)
    }

    /// `quorate up` of this binary; `runtime` is none where there is to be no node.
    pub fn quorate_from(binary: &Path, directory: &Path, runtime: Option<Runtime>, flags: &[&str]) -> Result<Self> {
        let mut command = Command::new(binary);
        command.args(["up", "--name", "alone", "--log-level", "warn"]);
        command.arg("--data-dir").arg(directory.join("data")).arg("--kubeconfig").arg(directory.join("kubeconfig"));
        command.args(["--listen", &format!("127.0.0.1:{}", free_port()?)]);
        command.args(["--runtime", runtime.map_or("none", Runtime::flag)]);
        if runtime.is_some() {
            command.args(["--node-address", "127.0.0.1", "--node-port", &free_port()?.to_string()]);
            command.args(["--eviction-hard", lab::EVICTION_HARD]);
        }
        // No lab is around it, so those paths would be the machine's.
        command.args((runtime == Some(Runtime::Containerd)).then_some("--kubelet-paths=false"));
        command.args(flags);
        Self::start("quorate", directory, command)
    }

    fn start(name: &str, directory: &Path, command: Command) -> Result<Self> {
        std::fs::create_dir_all(directory).with_context(|| format!("{}", directory.display()))?;
        let process = Process::spawn(name, directory, command)?;
        Ok(Self { process, kubeconfig: directory.join("kubeconfig") })
    }

    pub fn kubectl(&self, programs: &Path) -> Kubectl {
        let cache = self.kubeconfig.with_file_name("cache");
        Kubectl { program: programs.join("kubectl"), kubeconfig: self.kubeconfig.clone(), cache, prefix: Vec::new() }
    }

    /// Waits until `/readyz` answers ok.
    pub fn await_ready(&mut self, kubectl: &Kubectl) -> Result<()> {
        let what = format!("{} to be ready", self.process.name);
        let process = &mut self.process;
        let ready = await_until(&what, READY_DEADLINE, || {
            if !process.is_running() {
                return Ok(Some(false));
            }
            Ok((kubectl.run(&["get", "--raw", "/readyz"])? == "ok").then_some(true))
        });
        match ready {
            Ok(true) => Ok(()),
            Ok(false) => bail!("{} ended at once:\n{}", self.process.name, self.process.log_tail()),
            Err(error) => Err(error).with_context(|| self.process.log_tail()),
        }
    }
}

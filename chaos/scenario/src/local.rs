//! What runs without root: a scratch directory, process groups, and a cluster of one process on loopback.

use std::fs::DirBuilder;
use std::os::unix::fs::DirBuilderExt;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result, anyhow};
use nix::sys::signal::{Signal, kill, killpg};
use nix::unistd::Pid;
use quorate_lab::await_until::await_until;
use quorate_lab::port::free_port;
use quorate_lab::process::Process;
use quorate_reflector::client::Request;
use serde_json::json;
use tokio::runtime::Handle;

use crate::api::{self, Api, is_ready, tolerate};
use crate::world::say;

const READY_DEADLINE: Duration = Duration::from_secs(180);

/// Named like the directory of a topology, so that `quorate-chaos clean` finds that of a killed run.
pub(crate) struct Scratch {
    pub(crate) path: PathBuf,
    keep: bool,
}

impl Scratch {
    pub(crate) fn create(keep: bool) -> Result<Self> {
        let path = std::path::absolute(std::env::temp_dir().join(format!("quorate-lab-{}", std::process::id())))?;
        let created = DirBuilder::new().mode(0o700).create(&path);
        created.with_context(|| format!("cannot create {}; run `quorate-chaos clean`", path.display()))?;

        Ok(Self { path, keep })
    }
}

impl Drop for Scratch {
    fn drop(&mut self) {
        if self.keep {
            say(format_args!("kept: {}", self.path.display()));
        } else if let Err(error) = std::fs::remove_dir_all(&self.path) {
            say(format_args!("cannot remove {}: {error}", self.path.display()));
        }
    }
}

/// A process and its descendants, which are killed when this is dropped.
pub(crate) struct ProcessGroup {
    pub(crate) leader: Process,
    /// Kills the group when its input closes, which also happens if this program is killed.
    watchdog: std::process::Child,
}

impl ProcessGroup {
    pub(crate) fn spawn(name: &str, logs: &Path, mut command: Command) -> Result<Self> {
        let mut shell = Command::new("/bin/sh");
        shell.args(["-c", "read line; kill -KILL 0"]).stdin(std::process::Stdio::piped()).process_group(0);
        let mut watchdog = shell.spawn().context("cannot start /bin/sh")?;

        let program = command.get_program().to_string_lossy().into_owned();
        command.process_group(watchdog.id().cast_signed());
        match Process::spawn(name, logs, command) {
            Ok(leader) => Ok(Self { leader, watchdog }),
            Err(error) => {
                watchdog.wait()?;
                Err(anyhow!("cannot start {program}: {}", error.root_cause()))
            }
        }
    }
}

impl Drop for ProcessGroup {
    fn drop(&mut self) {
        // `timeout` and shells with job control put their children into another group.
        let strays = if self.leader.is_running() { descendants(self.leader.id()) } else { Vec::new() };
        let _gone_already = killpg(Pid::from_raw(self.watchdog.id().cast_signed()), Signal::SIGKILL);
        for pid in strays {
            let _gone_already = kill(Pid::from_raw(pid.cast_signed()), Signal::SIGKILL);
        }

        let _reaped = self.leader.kill();
        let _reaped = self.watchdog.wait();
    }
}

fn descendants(pid: u32) -> Vec<u32> {
    let threads = std::fs::read_dir(format!("/proc/{pid}/task")).into_iter().flatten().flatten();
    let listed: String =
        threads.filter_map(|thread| std::fs::read_to_string(thread.path().join("children")).ok()).collect();

    let children = listed.split_whitespace().filter_map(|child| child.parse::<u32>().ok());
    children.flat_map(|child| std::iter::once(child).chain(descendants(child))).collect()
}

/// Whether a thread of the process or of a descendant is running, or waiting for a CPU or a disk.
pub(crate) fn is_busy(pid: u32) -> bool {
    let mut threads = std::fs::read_dir(format!("/proc/{pid}/task")).into_iter().flatten().flatten();

    threads.any(|thread| {
        let read = |name: &str| std::fs::read_to_string(thread.path().join(name)).unwrap_or_default();
        read("stat").rsplit_once(") ").is_some_and(|(_, rest)| rest.starts_with(['R', 'D']))
            || read("children").split_whitespace().filter_map(|child| child.parse().ok()).any(is_busy)
    })
}

/// Runs `quorate up` with a simulated node in `data`, and waits until pods can run in `namespaces`.
pub(crate) fn start_cluster(
    binary: &Path,
    data: &Path,
    namespaces: &[&str],
    handle: &Handle,
) -> Result<(ProcessGroup, Api)> {
    let mut command = Command::new(binary);
    command.args(["up", "--name=local", "--runtime=simulated", "--data-dir"]).arg(data);
    command.arg(format!("--listen=127.0.0.1:{}", free_port()?)).env_remove("KUBECONFIG");
    let mut cluster = ProcessGroup::spawn("cluster", data.parent().unwrap_or(data), command)?;

    let api = await_until("the cluster to be ready", READY_DEADLINE, || {
        if let Some(status) = cluster.leader.ended()? {
            return Ok(Some(Err(anyhow!("the cluster has exited ({status}):\n{}", cluster.leader.log_tail()))));
        }

        let mut config = api::config(&data.join("kubeconfig"), None, handle)?;
        config.proxy_url = None;
        let api = Api::new(vec![config], handle)?;
        api.send(&Request::get("/readyz"))?;
        Ok(is_ready(&api.get("/api/v1/nodes/local")?).then_some(Ok(api)))
    })??;

    for name in namespaces {
        tolerate(409, api.retry(&Request::post("/api/v1/namespaces", &json!({"metadata": {"name": name}}))))?;
        let account = format!("/api/v1/namespaces/{name}/serviceaccounts/default");
        await_until("the default ServiceAccount", READY_DEADLINE, || Ok(Some(api.get(&account)?)))?;
    }

    Ok((cluster, api))
}

//! Faults of one container of a pod: a crash in place, and processes that compete for its CPU and memory.

use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use anyhow::{Context, Result, ensure};
use nix::sys::signal::Signal;
use quorate_lab::await_until::await_true;
use quorate_reflector::client::{items, text};
use serde_json::Value;

use super::pods::{self, Pod};
use super::{Injection, process};

/// Joins the cgroups of the arguments before `--`, and runs the rest.
const ENTER: &str = r#"until [ "$1" = -- ]; do echo $$ >"$1" || exit; shift; done; shift; exec "$@""#;
const TICKS_PER_SECOND: u64 = 100;

struct Container {
    pod: Pod,
    status: Value,
    processes: Vec<i32>,
}

/// A process that is killed when it is dropped.
struct Stressor(Child);

fn begin(injection: &Injection<'_>) -> Result<Vec<Container>> {
    let find = |pod: Pod| {
        let name = injection.fault.container.as_deref().unwrap_or_else(|| text(&pod.object, "/spec/containers/0/name"));
        let status =
            status_of(&pod.object, name).with_context(|| format!("{} has no container {name}", pod.title()))?.clone();
        let id = text(&status, "/containerID").rsplit('/').next().filter(|id| !id.is_empty());
        let mut processes = pod.processes(injection.world.testbed()?)?;
        processes.retain(|pid| id.is_some_and(|id| cgroups(*pid).contains(id)));
        ensure!(!processes.is_empty(), "container {name} of {} does not run", pod.title());
        Ok(Container { pod, status, processes })
    };
    let containers =
        pods::choose_pods(injection, &injection.fault.target)?.into_iter().map(find).collect::<Result<Vec<_>>>()?;
    injection
        .begin(containers.iter().map(|own| format!("{}/{}", own.pod.title(), text(&own.status, "/name"))).collect());
    Ok(containers)
}

fn status_of<'a>(pod: &'a Value, name: &str) -> Option<&'a Value> {
    let all = items(pod, "/status/containerStatuses").iter().chain(items(pod, "/status/initContainerStatuses"));
    all.into_iter().find(|status| status["name"] == name)
}

fn cgroups(pid: i32) -> String {
    std::fs::read_to_string(format!("/proc/{pid}/cgroup")).unwrap_or_default()
}

pub(super) fn crash(injection: &Injection<'_>) -> Result<String> {
    let (world, containers) = (injection.world, begin(injection)?);
    for Container { processes, .. } in &containers {
        process::signal(processes, Signal::SIGKILL);
    }
    for Container { pod, status, .. } in &containers {
        await_true(&format!("{} to show the exit", pod.title()), world.scenario.settle_timeout, || {
            let object = world.apis[pod.cluster].get(&pod.path())?;
            let now = status_of(&object, text(status, "/name"));
            Ok(now.is_some_and(|now| now["containerID"] != status["containerID"] || now["state"]["running"].is_null()))
        })?;
    }
    Ok(format!("containers that exited: {}", containers.len()))
}

pub(super) fn stress(injection: &Injection<'_>, cpus: usize, bytes: i64) -> Result<String> {
    let (containers, mut stressors) = (begin(injection)?, Vec::new());
    for container in &containers {
        let files = procs_files(&cgroups(container.processes[0]));
        ensure!(!files.is_empty(), "the cgroups of {} are not below /sys/fs/cgroup", container.pod.title());
        for _ in 0..cpus {
            stressors.push(Stressor::start(&files, &["sh", "-c", "while :; do :; done"])?);
        }
        if bytes > 0 {
            // It keeps its buffer while it waits for a reader of the pipe.
            stressors.push(Stressor::start(
                &files,
                &["dd", "if=/dev/zero", &format!("bs={bytes}"), "count=1", "iflag=fullblock"],
            )?);
        }
    }
    injection.hold();
    let usage: Vec<Option<(u64, u64)>> = stressors.iter_mut().map(Stressor::usage).collect();
    let killed = usage.iter().filter(|own| own.is_none()).count();
    let (ticks, pages) = usage.iter().flatten().fold((0, 0), |sum, own| (sum.0 + own.0, sum.1 + own.1));
    ensure!(killed > 0 || (pages > 0 && (ticks > 0 || cpus == 0)), "the processes did not run; hold the fault longer");
    let killed = if killed == 0 { String::new() } else { format!("; {killed} were killed, as at a memory limit") };
    Ok(format!("the processes took {} ms of CPU and held {} MiB{killed}", ticks * 1000 / TICKS_PER_SECOND, pages / 256))
}

/// The `cgroup.procs` of each hierarchy, from the text of `/proc/PID/cgroup`.
fn procs_files(cgroups: &str) -> Vec<PathBuf> {
    let file = |line: &str| {
        let (controllers, path) = line.split_once(':')?.1.split_once(':')?;
        let path =
            Path::new("/sys/fs/cgroup").join(controllers).join(path.trim_start_matches('/')).join("cgroup.procs");
        Some(path).filter(|path| path.exists())
    };
    cgroups.lines().filter_map(file).collect()
}

impl Stressor {
    fn start(files: &[PathBuf], words: &[&str]) -> Result<Self> {
        let mut command = Command::new("setpriv");
        command.args(["--pdeathsig", "KILL", "sh", "-c", ENTER, "stress"]).args(files).arg("--").args(words);
        Ok(Self(command.stdin(Stdio::null()).stdout(Stdio::piped()).spawn().context("setpriv, of util-linux")?))
    }

    /// Its CPU time in ticks, and its resident pages. None if it was killed.
    fn usage(&mut self) -> Option<(u64, u64)> {
        if self.0.try_wait().ok()?.is_some_and(|status| status.code().is_none()) {
            return None;
        }
        let stat = std::fs::read_to_string(format!("/proc/{}/stat", self.0.id())).unwrap_or_default();
        let field =
            |at: usize| stat.rsplit(") ").next().and_then(|rest| rest.split(' ').nth(at)?.parse().ok()).unwrap_or(0);
        Some((field(11) + field(12), field(21)))
    }
}

impl Drop for Stressor {
    fn drop(&mut self) {
        let _gone_already = self.0.kill().and_then(|()| self.0.wait());
    }
}

//! Faults of one container of a pod: a crash in place, and processes that compete for its CPU and memory.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use anyhow::{Context, Result, ensure};
use nix::sys::signal::Signal;
use quorate_lab::await_until::await_true;
use quorate_reflector::client::{items, text};
use serde_json::Value;

use super::follow::{self, Follower};
use super::pods::{self, Pod};
use super::{Injection, VERIFY_PERIOD, process};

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

/// The stressors of each container by its id, and what those have used that are gone.
#[derive(Default)]
struct Stress {
    commands: Vec<Vec<String>>,
    running: BTreeMap<(String, usize), Stressor>,
    ticks: u64,
    most_pages: u64,
    killed: usize,
}

impl Container {
    fn find(injection: &Injection<'_>, pod: &Pod) -> Result<Self> {
        let name = injection.fault.container.as_deref().unwrap_or_else(|| text(&pod.object, "/spec/containers/0/name"));
        let status =
            status_of(&pod.object, name).with_context(|| format!("{} has no container {name}", pod.title()))?.clone();

        let id = text(&status, "/containerID").rsplit('/').next().filter(|id| !id.is_empty());
        let mut processes = pod.processes(injection.world.testbed()?)?;
        processes.retain(|pid| id.is_some_and(|id| cgroups(*pid).contains(id)));
        ensure!(!processes.is_empty(), "container {name} of {} does not run", pod.title());

        Ok(Self { pod: pod.clone(), status, processes })
    }

    fn title(&self) -> String {
        format!("{}/{}", self.pod.title(), text(&self.status, "/name"))
    }

    fn id(&self) -> &str {
        text(&self.status, "/containerID")
    }
}

fn begin<'a>(injection: &Injection<'_>, pods: impl IntoIterator<Item = &'a Pod>) -> Result<Vec<Container>> {
    let containers = pods.into_iter().map(|pod| Container::find(injection, pod)).collect::<Result<Vec<_>>>()?;

    injection.begin(containers.iter().map(Container::title).collect());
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
    let world = injection.world;
    let containers = begin(injection, &pods::choose_pods(injection, &injection.fault.target)?)?;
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
    let busy = ["sh", "-c", "while :; do :; done"].map(str::to_owned).to_vec();
    let mut stress = Stress { commands: vec![busy; cpus], ..Stress::default() };
    if bytes > 0 {
        // It keeps its buffer while it waits for a reader of the pipe.
        let size = format!("bs={bytes}");
        stress.commands.push(["dd", "if=/dev/zero", &size, "count=1", "iflag=fullblock"].map(str::to_owned).to_vec());
    }

    let mut follower = Follower::new(injection, &injection.fault.target)?;
    let pods = follow::sampled(injection.world);
    let running = follower.select(&pods).into_iter().filter(|pod| pod.is_running());
    stress.cover(&begin(injection, running)?)?;

    injection.hold_verified(VERIFY_PERIOD, || {
        let pods = follow::sampled(injection.world);
        let containers: Vec<_> =
            follower.select(&pods).iter().filter_map(|pod| Container::find(injection, pod).ok()).collect();

        injection.add_targets(containers.iter().map(Container::title));
        stress.cover(&containers)
    })?;
    stress.cover(&[])?;

    let Stress { ticks, most_pages: pages, killed, .. } = stress;
    ensure!(killed > 0 || (pages > 0 && (ticks > 0 || cpus == 0)), "the processes did not run; hold the fault longer");
    let killed = if killed == 0 { String::new() } else { format!("; {killed} were killed, as at a memory limit") };
    Ok(format!("the processes took {} ms of CPU and held {} MiB{killed}", ticks * 1000 / TICKS_PER_SECOND, pages / 256))
}

impl Stress {
    /// Has each command run in each of the containers and in no other. One that was killed starts again.
    fn cover(&mut self, containers: &[Container]) -> Result<()> {
        let mut all_pages = 0;
        self.running.retain(|(id, _), stressor| {
            let Some((ticks, pages)) = stressor.usage() else {
                self.killed += 1;
                return false;
            };

            let stays = pages > 0 && containers.iter().any(|container| container.id() == id);
            all_pages += pages;
            self.ticks += if stays { 0 } else { ticks };
            stays
        });
        self.most_pages = self.most_pages.max(all_pages);

        for container in containers {
            // Its processes may have exited since they were listed.
            let Some(cgroups) = container.processes.iter().map(|pid| cgroups(*pid)).find(|text| !text.is_empty())
            else {
                continue;
            };
            let files = procs_files(&cgroups);
            ensure!(!files.is_empty(), "the cgroups of {} are not below /sys/fs/cgroup", container.pod.title());

            for (index, words) in self.commands.iter().enumerate() {
                if let Entry::Vacant(entry) = self.running.entry((container.id().to_owned(), index)) {
                    entry.insert(Stressor::start(&files, words)?);
                }
            }
        }

        Ok(())
    }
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
    fn start(files: &[PathBuf], words: &[String]) -> Result<Self> {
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

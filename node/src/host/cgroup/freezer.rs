//! Pausing pods for a bounded time.
//!
//! The agent never freezes a cgroup itself. A shell outside its cgroups does, and thaws it when the budget is spent, so no
//! death or stall of the agent can leave a pod frozen.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::PathBuf;
use std::process::Stdio;
use std::time::Duration;

use nix::sys::signal::{Signal, killpg};
use nix::unistd::Pid;
use parking_lot::Mutex;
use quorate_env::Clock;
use quorate_env::clock::Instant;
use tokio::io::AsyncWriteExt;
use tokio::process::{Child, Command};

use super::{Cgroups, Hierarchy, systemd};
use crate::pod_spec::Qos;

/// Its arguments are the freezers' control files. It begins when it reads the budget in seconds.
const SCRIPT: &str = r#"
trap '' HUP INT TERM
read -r budget || exit
for file; do case $file in *.state) echo FROZEN ;; *) echo 1 ;; esac >"$file"; done
sleep "$budget"
for file; do case $file in *.state) echo THAWED ;; *) echo 0 ;; esac >"$file"; done
"#;
const POLL: Duration = Duration::from_millis(2);
/// How long the end of a pause is remembered for probes that began before it.
const PAUSE_MEMORY: Duration = Duration::from_mins(10);

/// By pod UID: when its last pause ended, or will end at the latest.
static PAUSED_UNTIL: Mutex<BTreeMap<String, Instant>> = Mutex::new(BTreeMap::new());

pub(crate) fn was_paused_since(uid: &str, since: Instant) -> bool {
    PAUSED_UNTIL.lock().get(uid).is_some_and(|until| *until >= since)
}

/// The freezer of one pod.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Freezer {
    pub(crate) uid: String,
    directory: PathBuf,
    is_v2: bool,
}

impl Freezer {
    fn control_file(&self) -> PathBuf {
        self.directory.join(if self.is_v2 { "cgroup.freeze" } else { "freezer.state" })
    }

    fn has_line(&self, file: &str, line: &str) -> bool {
        std::fs::read_to_string(self.directory.join(file)).is_ok_and(|text| text.lines().any(|own| own == line))
    }

    fn is_frozen(&self) -> bool {
        if self.is_v2 { self.has_line("cgroup.events", "frozen 1") } else { self.has_line("freezer.state", "FROZEN") }
    }

    fn is_thawed(&self) -> bool {
        if self.is_v2 { self.has_line("cgroup.freeze", "0") } else { self.has_line("freezer.state", "THAWED") }
    }

    pub(crate) fn processes(&self) -> BTreeSet<i32> {
        super::processes::below(vec![self.directory.clone()])
    }

    pub(crate) fn thaw(&self) {
        let written = std::fs::write(self.control_file(), if self.is_v2 { "0" } else { "THAWED" });
        if let Err(error) = written
            && self.directory.exists()
        {
            tracing::error!(%error, cgroup = %self.directory.display(), "cannot thaw a pod");
        }
    }
}

impl Cgroups {
    /// The freezers of those pods that have a cgroup.
    pub(crate) fn freezers(&self, uids: &BTreeSet<String>) -> io::Result<Vec<Freezer>> {
        let v2 = self.hierarchies.iter().find(|hierarchy| hierarchy.is_v2);
        let v1 = self.hierarchies.iter().find(|hierarchy| hierarchy.has("freezer"));
        if v1.is_none() && !(v2.is_some() && self.is_unified()) && !uids.is_empty() {
            return Err(io::Error::other("the node has no cgroup freezer; mount it, or use cgroup v2"));
        }

        // Version 2 is preferred: runc refuses to start a process under the other. Beside version 1 it may be unused.
        let is_usable = |freezer: &Freezer| {
            v1.is_none() || (freezer.control_file().exists() && freezer.has_line("cgroup.events", "populated 1"))
        };
        let freezer = |uid: &String| self.freezer(v2, uid).filter(is_usable).or_else(|| self.freezer(v1, uid));
        Ok(uids.iter().filter_map(freezer).collect())
    }

    fn freezer(&self, hierarchy: Option<&Hierarchy>, uid: &str) -> Option<Freezer> {
        let hierarchy = hierarchy?;
        let classes = [Qos::Guaranteed, Qos::Burstable, Qos::BestEffort];
        let paths = classes.map(|class| self.qos_path(class).join(format!("pod{uid}")));

        let of_either_driver = paths.into_iter().flat_map(|path| [systemd::slice_path(&path), path]);
        let directory = of_either_driver.map(|path| hierarchy.directory(&path)).find(|directory| directory.exists())?;
        Some(Freezer { uid: uid.to_owned(), directory, is_v2: hierarchy.is_v2 })
    }

    /// Returns once all processes of the pods have stopped. They resume after `budget`, or when the result is dropped.
    pub(crate) async fn pause(&self, freezers: Vec<Freezer>, budget: Duration) -> io::Result<Pause> {
        let mut command = Command::new("/bin/sh");
        command.args(["-c", SCRIPT, "quorate-pause"]).args(freezers.iter().map(Freezer::control_file));
        command.current_dir("/").process_group(0).stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::null());
        let mut shell = command.spawn().map_err(|error| io::Error::other(format!("/bin/sh: {error}")))?;
        let (id, mut input) = shell.id().zip(shell.stdin.take()).ok_or(io::ErrorKind::BrokenPipe)?;
        self.isolate("watchdog", id).await.map_err(|error| io::Error::other(format!("{error}: {}", error.source)))?;

        let began = self.clock.now();
        let mut pause = Pause { freezers, shell, began, is_established: false, clock: self.clock.clone() };
        pause.record_end(began + budget);
        input.write_all(format!("{}\n", budget.as_secs()).as_bytes()).await?;

        while !pause.freezers.iter().all(|freezer| freezer.is_frozen() || !freezer.directory.exists()) {
            if pause.elapsed() >= budget {
                return Err(io::Error::other(format!(
                    "a process did not stop within {} s; check the disk",
                    budget.as_secs()
                )));
            }
            self.clock.sleep(POLL).await;
        }
        pause.is_established = true;
        Ok(pause)
    }
}

#[derive(Debug)]
pub(crate) struct Pause {
    freezers: Vec<Freezer>,
    shell: Child,
    began: Instant,
    /// Whether the shell is known to have frozen every pod.
    is_established: bool,
    clock: Clock,
}

impl Pause {
    pub(crate) fn elapsed(&self) -> Duration {
        self.clock.now() - self.began
    }

    /// Whether no pod has been thawed.
    pub(crate) fn holds(&self) -> bool {
        !self.freezers.iter().any(Freezer::is_thawed)
    }

    fn record_end(&self, end: Instant) {
        let mut paused = PAUSED_UNTIL.lock();
        paused.retain(|_, until| *until + PAUSE_MEMORY > end);
        paused.extend(self.freezers.iter().map(|freezer| (freezer.uid.clone(), end)));
    }
}

impl Drop for Pause {
    fn drop(&mut self) {
        self.freezers.iter().for_each(Freezer::thaw);

        // A shell that may still freeze a pod must live to thaw it.
        if self.is_established
            && let Some(id) = self.shell.id()
        {
            let _has_exited = killpg(Pid::from_raw(id.cast_signed()), Signal::SIGKILL);
            self.record_end(self.clock.now());
        }
    }
}

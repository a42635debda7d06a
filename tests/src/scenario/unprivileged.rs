//! What somebody without root gets: the simulated runtime, a data directory of their own, and a demo that says so.

use std::os::unix::fs::{PermissionsExt, chown};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result, ensure};

use quorate_demo::cluster::{Cluster, is_ready, path_text};
use quorate_demo::kubectl::Kubectl;
use quorate_demo::tools;
use quorate_lab::await_until::await_true;
use quorate_lab::process::Process;

const NOBODY: u32 = 65534;
const READY_DEADLINE: Duration = Duration::from_secs(60);
const LISTEN: &str = "127.0.0.1:7443";
const KEEP_A_CLUSTER: &str = "To start a lasting cluster, and view it from another terminal:";

/// A home with copies of the programs: those of the build may lie where only root may look.
struct Home(PathBuf);

impl Home {
    fn new(cluster: &Cluster) -> Result<Self> {
        let home = Self(cluster.lab.dir.join("nobody"));
        std::fs::create_dir_all(home.bin())?;
        let demo = Some(cluster.tools.quorate.with_file_name("quorate-demo")).filter(|path| path.is_file());
        let programs = [
            ("quorate", cluster.tools.quorate.clone()),
            ("quorate-demo", demo.context("no `quorate-demo` beside `quorate`")?),
            ("kubectl", tools::on_path(&cluster.tools.kubectl).context("kubectl")?),
        ];
        for (name, path) in programs {
            let copy = home.bin().join(name);
            std::fs::copy(&path, &copy).with_context(|| format!("{}", path.display()))?;
            std::fs::set_permissions(&copy, std::fs::Permissions::from_mode(0o755))?;
        }
        std::fs::create_dir_all(home.0.join("examples"))?;
        let examples = std::fs::read_dir(tools::repository().join("examples"))?.flatten();
        for manifest in examples.filter(|entry| entry.path().is_file()) {
            std::fs::copy(manifest.path(), home.0.join("examples").join(manifest.file_name()))?;
        }
        chown(&home.0, Some(NOBODY), Some(NOBODY))?;
        Ok(home)
    }

    fn bin(&self) -> PathBuf {
        self.0.join("bin")
    }

    /// Without any environment but the PATH.
    fn command(&self, words: &[&str]) -> Command {
        let mut command = Command::new("setpriv");
        command.args(["--reuid", "65534", "--regid", "65534", "--clear-groups"]).args(words).current_dir(&self.0);
        command.env_clear().env("PATH", format!("{}:/usr/bin:/bin", self.bin().display()));
        command
    }
}

pub(crate) fn demo_and_data(cluster: &mut Cluster) -> Result<()> {
    let home = Home::new(cluster)?;
    demo(&home)?;
    data_directory(cluster, &home)
}

fn demo(home: &Home) -> Result<()> {
    let mut command = home.command(&["quorate-demo"]);
    command.env("HOME", &home.0).env("TMPDIR", &home.0).env("QUORATE_REPOSITORY", &home.0);
    let output = command.output()?;
    let text = String::from_utf8_lossy(&output.stdout).into_owned();
    let last = text.lines().last().unwrap_or_default();
    let errors = String::from_utf8_lossy(&output.stderr);
    ensure!(
        last == "demo: ok (simulated: not root; step 2, logs and exec not shown)",
        "the demo without root ended with {}:\n{text}{errors}",
        output.status
    );
    ensure!(output.status.success(), "the demo without root exited with {}:\n{errors}", output.status);

    let begun = text.lines().filter(|line| line.starts_with('…')).count();
    let done = text.lines().filter(|line| line.trim_start().starts_with("ok ")).count();
    ensure!(begun == done && done > 5, "not a line for each step:\n{text}");

    // The scenarios of `quorate up` show that these commands work as typed.
    let ending = text.lines().skip_while(|line| *line != KEEP_A_CLUSTER).skip(1);
    let typed: Vec<&str> = ending.map_while(|line| line.strip_prefix("  ")).collect();
    let starts_a_cluster = typed.len() == 2 && typed[0].contains("/quorate up --kubeconfig kubeconfig --");
    ensure!(starts_a_cluster, "no commands for a lasting cluster:\n{text}");
    Ok(())
}

/// The XDG directory is used, made private, and its absence explained.
fn data_directory(cluster: &Cluster, home: &Home) -> Result<()> {
    let words = ["quorate", "up", "--listen", LISTEN];
    let refused = home.command(&words).output()?;
    let errors = String::from_utf8_lossy(&refused.stderr);
    ensure!(!refused.status.success() && errors.contains("--data-dir"), "without any home: {errors}");
    let xdg = home.0.join("xdg");
    let mut command = home.command(&words);
    command.env("XDG_DATA_HOME", &xdg);
    let mut process = Process::spawn("up-as-nobody", &cluster.lab.dir, command)?;
    let data = xdg.join("quorate");
    let kubectl =
        Kubectl { kubeconfig: data.join("kubeconfig"), cache: home.0.join("cache"), ..cluster.kubectl.clone() };
    let ready = await_true("a Ready node", READY_DEADLINE, || Ok(kubectl.items(&["nodes"])?.iter().any(is_ready)));
    ready.with_context(|| process.log_tail())?;
    let mode = std::fs::metadata(&data)?.permissions().mode() & 0o777;
    ensure!(mode == 0o700, "{} has mode {mode:o}", path_text(&data)?);
    seems_to_run(&kubectl)?;
    process.stop_well()?;
    remove(&home.0)
}

/// Init containers end though they only seem to run, and what would need a real container says that there is none.
fn seems_to_run(kubectl: &Kubectl) -> Result<()> {
    let account = ["get", "serviceaccount", "default"];
    await_true("a service account", READY_DEADLINE, || Ok(kubectl.try_run(&account)?.0 == Some(0)))?;
    let file = tools::repository().join("examples/init-containers.yaml");
    kubectl.run(&["create", "-f", path_text(&file)?])?;
    kubectl.run(&["wait", "pod/nginx-init", "--for=condition=Ready", "--timeout=60s"])?;
    let log = kubectl.run(&["logs", "nginx-init", "-c", "nginx"])?;
    ensure!(log.starts_with("simulated: "), "{log}");
    let (code, _, error) = kubectl.try_run(&["exec", "nginx-init", "-c", "nginx", "--", "true"])?;
    ensure!(code == Some(1) && error.contains("simulated: "), "{code:?} {error}");
    Ok(())
}

fn remove(path: &Path) -> Result<()> {
    std::fs::remove_dir_all(path).with_context(|| format!("{}", path.display()))
}

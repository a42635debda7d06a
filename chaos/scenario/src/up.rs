//! `quorate-chaos up`: a topology that stays up for trying things by hand, and the commands that act on it.

mod access;
mod running;

use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, Result};
use clap::{Args, Subcommand};
use quorate_lab::interrupt;
use quorate_lab::programs::quorate_binary;
use quorate_terminal::answer;
use tokio::runtime::Runtime;

use self::access::Access;
use self::running::{READY, Running};
use crate::command::{check_machine, program};
use crate::input::{Application, Input};
use crate::testbed::{self, Programs, Testbed};
use crate::world::say;
use crate::{manifests, spec};

const THREE_ZONES: &str = "topology: {}";
const FEDERATION: &str = "topology: {hub: {zones: a}, clusters: [{name: eu, zones: b}, {name: us, zones: c}]}";
/// How soon a signal is noticed.
const TICK: Duration = Duration::from_millis(100);

#[derive(Debug, Subcommand)]
pub enum UpCommand {
    /// Start a cluster of three zones, or a federation, and write its kubeconfig. It stays up until Ctrl-C. As root.
    Up(UpFlags),
    /// Load an image into every node of the topology that `up` has started.
    LoadImage {
        /// An OCI archive, or one of `docker save`.
        archive: PathBuf,
        /// The number that `up` has printed [default: the only topology].
        run: Option<i32>,
    },
    /// Remove the topology that `up` has started, with all its data.
    Down {
        /// The number that `up` has printed [default: the only topology].
        run: Option<i32>,
    },
}

#[derive(Debug, Args)]
pub struct UpFlags {
    /// A scenario, of which only `topology`, `images`, `namespaces` and `manifests` are used [default: three zones, each
    /// with a member and a node].
    file: Option<PathBuf>,
    /// Start a hub and the member clusters eu and us.
    #[arg(long, conflicts_with = "file")]
    federation: bool,
    /// The kubeconfig to create. It is removed with the topology.
    #[arg(long, value_name = "FILE", default_value = "lab.kubeconfig")]
    out: PathBuf,
    /// Return once it is ready, and leave it running until `quorate-chaos down`.
    #[arg(long)]
    detach: bool,
    /// The `quorate` that members and nodes run [default: $QUORATE_BIN, else the one beside this program].
    #[arg(long, value_name = "FILE")]
    binary: Option<PathBuf>,
}

impl UpCommand {
    /// Must be called before any thread is started.
    pub fn run(&self) -> Result<()> {
        match self {
            Self::Up(flags) if flags.detach => running::detach(|| flags.run()),
            Self::Up(flags) => flags.run(),
            Self::LoadImage { archive, run } => Running::find(*run)?.load_image(archive),
            Self::Down { run } => Running::find(*run)?.stop(),
        }
    }
}

impl UpFlags {
    fn input(&self) -> Result<Input> {
        let default = if self.federation { FEDERATION } else { THREE_ZONES };

        match &self.file {
            Some(file) => Input::without_steps(file, spec::read_text(file)?),
            None => Input::without_steps(Path::new("default"), default.to_owned()),
        }
    }

    fn run(&self) -> Result<()> {
        let input = self.input()?;
        let scenario = &input.scenario;
        let missing = || format!("{}: the scenario has no `topology`; add one", input.place(1));
        let topology = &scenario.topology.as_ref().with_context(missing)?.value;

        let Application { manifests, archives } = input.application()?;
        let binary = program(&self.binary.clone().map_or_else(quorate_binary, Ok)?)?;
        anyhow::ensure!(nix::unistd::geteuid().is_root(), "building a topology needs root; run this with sudo");
        check_machine(scenario, topology, true)?;

        let mut access = Access::prepare(&self.out, topology)?;
        let lab = testbed::enter(false)?;
        interrupt::watch()?;
        running::register(&lab.dir)?;

        let runtime = Runtime::new()?;
        let programs = Programs { binary, upgrade_to: None, archives, snapshot: None, recovery_key_file: None };
        let testbed = Testbed::new(lab, scenario, topology, programs)?;
        let apis = testbed.start(&scenario.namespace_names(), runtime.handle())?;
        manifests::deploy(&manifests, &apis[0], scenario.namespace(), scenario.settle_timeout)?;
        let contexts = access.open(&testbed, &apis, runtime.handle())?;

        for (machine, spec) in testbed.machines.iter().zip(&topology.machines) {
            say(format_args!("{}: zone {}, {}, process {}", spec.name, spec.zone, machine.address, machine.pid()?));
        }
        say(format_args!("logs and data are in {}", testbed.directory().display()));
        say(format_args!("contexts: {}", contexts.join(", ")));
        say(format_args!("to remove it all: quorate-chaos down {}", std::process::id()));

        // This fails if `up --detach` was interrupted, and then the topology is not wanted.
        answer::say(format_args!("{READY}export KUBECONFIG={}", std::path::absolute(&self.out)?.display()))?;
        while interrupt::check().is_ok() {
            std::thread::sleep(TICK);
        }

        say("cleaning up");
        Ok(())
    }
}

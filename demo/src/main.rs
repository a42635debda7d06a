//! `make demo`: the main job end to end, one line a step. With the argument `federation`, its second act.
#![expect(clippy::disallowed_methods, reason = "the demo runs in real time")]

use std::process::ExitCode;
use std::time::Instant;

use anyhow::{Result, anyhow, bail};
use quorate_demo::cluster::{Cluster, Runtime};
use quorate_demo::federation::Federation;
use quorate_demo::tools::Tools;
use quorate_demo::{federation_demo, scenario};
use quorate_lab::interrupt;
use quorate_lab::lab::{Lab, leftovers};
use quorate_terminal::answer;

const MEMBERS: usize = 3;
const NODES: usize = 2;

fn main() -> ExitCode {
    let outcome = match std::env::args().nth(1).as_deref() {
        None => demo(),
        Some("federation") => federation(),
        Some(other) => Err(anyhow!("unknown act {other:?}; usage: quorate-demo [federation]")),
    };
    match outcome {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => answer::failure(error.as_ref(), &format!("demo: failed: {error:#}")),
    }
}

fn demo() -> Result<()> {
    let tools = Tools::for_demo()?;
    let [start, look] = tools.to_keep_a_cluster()?;
    let lab = Lab::enter(std::env::var_os("QUORATE_KEEP").is_some())?;
    interrupt::watch()?;
    let dir = lab.dir.clone();
    let (runtime, reason) = Runtime::available(&tools);
    answer::say(format_args!("logs are in {} while the demo runs", dir.display()))?;
    let mut cluster = step("three members, a zone each, mutual TLS", || Cluster::start(tools, lab, runtime, MEMBERS))?;
    step("two nodes joined and Ready", || cluster.add_nodes(NODES))?;
    for (title, scenario) in scenario::steps(runtime) {
        step(title, || scenario(&mut cluster))?;
    }
    step("everything ended", || cluster.stop())?;
    let left = leftovers(&dir)?;
    if !left.is_empty() {
        bail!("left behind:\n{}", left.join("\n"));
    }
    answer::say(format_args!("To start a lasting cluster, and view it from another terminal:\n  {start}\n  {look}"))?;
    let ending = match reason {
        None => "containerd".to_owned(),
        Some(reason) => format!("simulated: {reason}; step 2, logs and exec not shown"),
    };
    Ok(answer::say(format_args!("demo: ok ({ending})"))?)
}

fn federation() -> Result<()> {
    let tools = Tools::for_demo()?;
    if let Err(reason) = &tools.images {
        return Ok(answer::say(format_args!("demo: federation not shown: it needs real containers ({reason})"))?);
    }
    let directory = std::env::temp_dir().join(format!("quorate-demo-federation-{}", std::process::id()));
    let mut federation = Federation::enter(tools, &directory)?;
    interrupt::watch()?;
    answer::say(format_args!("logs are in {} while the demo runs, and after a failure", directory.display()))?;
    let mut load = None;
    for (title, lines) in federation_demo::STEPS {
        step(title, || federation_demo::perform(lines, &mut federation, &mut load))?;
    }
    drop(load);
    step("everything ended", || federation.stop())?;
    std::fs::remove_dir_all(&directory)?;
    Ok(answer::say(format_args!("demo: ok (federation)"))?)
}

fn step<T>(title: &str, run: impl FnOnce() -> Result<T>) -> Result<T> {
    answer::say(format_args!("… {title}"))?;
    let started = Instant::now();
    let outcome = interrupt::check().and_then(|()| run());
    let mark = if outcome.is_ok() { "ok" } else { "FAILED" };
    answer::say(format_args!("{mark:>6} {:6.2} s  {title}", started.elapsed().as_secs_f64()))?;
    outcome
}

//! The whole control plane in one deterministic process, under the faults of a seed: members with store, API server,
//! scheduler and controllers, node agents on simulated runtimes, and a federation hub.
//!
//! Knows the public items of the crates that it wires together, and nothing of the binary. The checks know only the
//! recorded history. One seed gives one trace if the process runs nothing else and its `getrandom` is seeded, as that of
//! `quorate-rigs` is.
//!
//! Start at [`run`], then `plan` (what a seed chooses) and `check` (what must hold).
//!
//! Flow: [`Plan`] → `world` starts members and nodes → `workload` and `nemesis` run side by side → the faults end and the
//! world must converge → `check` reads the history: the store's log, what each client saw (`tap`), what each runtime ran.
//!
//! Not simulated: TLS, authentication, webhooks, CSI drivers, the pod network, upgrades, federation agents, a stalled log
//! reader and a limit on file descriptors. Models replace the node's balancer and the fencing watchdog. Raft's timers are
//! slower than the defaults, and a node's grace period is 20 s. Liveness is checked with one faulty member at a time.
//!
//! Invariants:
//! - a seed gives the same trace again (`chaos/rigs/tests/it.rs`);
//! - each check fails on a bad history (`check::tests`), and seeded bugs are caught (`chaos/rigs/tests/seeded_bugs.rs`).
//!
//! Bounds: `STARTUP_LIMIT`, `CONVERGENCE_LIMIT`, `user::ATTEMPTS_MAX`, `balancer::FRAMES_IN_FLIGHT`.

mod balancer;
mod check;
mod history;
mod leader;
mod member;
mod nemesis;
mod network;
mod node;
mod object;
mod plan;
mod recorder;
mod tap;
mod user;
mod workload;
mod world;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

pub use check::coverage::coverage;
pub use check::{Check, Violation};
pub use history::History;
pub use plan::{FaultKind, Plan, Workload};
use workload::Users;
use world::{Context, World};

/// Simulated time in which the clusters and their workloads must start, before any fault.
const STARTUP_LIMIT: Duration = Duration::from_secs(60);
/// After the last fault. A node's watch backs off for up to a minute, and a container that keeps being killed for longer.
const CONVERGENCE_LIMIT: Duration = Duration::from_secs(240);
const CONVERGENCE_POLL: Duration = Duration::from_secs(2);
/// Polls in a row, so that a reaction to the last fault that is still to come does not pass for convergence.
const CONVERGED_POLLS: u32 = 3;

/// One run and what it showed.
#[derive(Debug)]
pub struct Run {
    pub history: History,
    pub violations: Vec<Violation>,
    /// Equal for equal runs: a hash of the history and of every message between members.
    pub trace: u64,
}

/// Runs a plan on the calling thread, in simulated time.
pub fn run(plan: &Plan) -> anyhow::Result<Run> {
    quorate_env::blocking::run_inline();
    let used_thread = Arc::new(AtomicBool::new(false));
    let mut builder = tokio::runtime::Builder::new_current_thread();
    let flag = Arc::clone(&used_thread);
    builder.enable_time().start_paused(true).on_thread_start(move || flag.store(true, Ordering::Relaxed));
    let mut run = builder.build()?.block_on(Box::pin(simulate(plan)))?;
    if used_thread.load(Ordering::Relaxed) {
        let counterexample = "a component used another thread, as tokio::fs does: this run may not repeat".to_owned();
        run.violations.push(Violation { check: Check::Failure, counterexample });
    }
    Ok(run)
}

async fn simulate(plan: &Plan) -> anyhow::Result<Run> {
    tracing::info!(seed = plan.seed, "simulated time begins");
    let world = World::new(plan)?;
    let Context { clock, network, recorder, .. } = &world.context;
    if quorate_env::bugs::happens("task-panics") {
        world.context.scope.spawn("seeded-bug", async { unreachable!("a seeded bug") });
    }
    let users = Users::new(&world);
    let started = async {
        world.start().await?;
        users.set_up(plan).await
    };
    match clock.timeout(STARTUP_LIMIT, Box::pin(started)).await {
        Ok(Ok(())) => {
            tokio::join!(Box::pin(nemesis::run(plan, &world)), Box::pin(users.run(plan)));
            users.clean_up(plan).await;
            converge(&world).await;
        }
        Ok(Err(error)) => recorder.failure(format!("the world does not start: {error:#}")),
        Err(elapsed) => recorder.failure(format!("the world does not start: {elapsed}")),
    }
    let history = world.finish();
    let trace = history.trace(network.peers.trace());
    Ok(Run { violations: check::all(&history), history, trace })
}

async fn converge(world: &World) {
    let Context { clock, recorder, .. } = &world.context;
    let deadline = clock.now() + CONVERGENCE_LIMIT;
    let mut in_a_row = 0;
    while in_a_row < CONVERGED_POLLS && (in_a_row > 0 || clock.now() < deadline) {
        clock.sleep(CONVERGENCE_POLL).await;
        world.nodes().for_each(|node| node.sample());
        let is_converged = world.unready_members().is_empty() && check::has_converged(&recorder.history());
        in_a_row = if is_converged { in_a_row + 1 } else { 0 };
    }
    for member in world.unready_members() {
        recorder.failure(format!("member {member} is not ready"));
    }
}

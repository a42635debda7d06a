//! Waiting until a server answers `/readyz` with `ok`, and until its nodes are Ready.

use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};
use serde_json::Value;

use crate::connection::Pool;
use crate::kubeconfig::Target;

/// Between two looks; half of it is the mean error of a start time.
pub const POLL: Duration = Duration::from_millis(5);
/// How long a server may take to become ready.
pub const DEADLINE: Duration = Duration::from_secs(60);

/// Returns how long it took. The kubeconfig may appear while it waits: a server may write it when it starts.
#[expect(clippy::disallowed_methods, reason = "it measures real time")]
pub async fn await_ready(kubeconfig: &Path, mut is_running: impl FnMut() -> bool) -> Result<Duration> {
    let started = Instant::now();
    let mut pool = None;
    loop {
        let failure = match look(kubeconfig, &mut pool).await {
            Ok(()) => return Ok(started.elapsed()),
            Err(failure) => failure,
        };
        if !is_running() {
            bail!("the server ended before it was ready");
        }
        if started.elapsed() > DEADLINE {
            return Err(failure).with_context(|| format!("not ready after {} s", DEADLINE.as_secs()));
        }
        tokio::time::sleep(POLL).await;
    }
}

/// How many nodes are Ready and have no taint.
pub async fn ready_nodes(pool: &Pool) -> Result<usize> {
    let list: Value = serde_json::from_str(&pool.get("/api/v1/nodes").await?.text())?;
    let is_ready = |node: &&Value| {
        let mut conditions = node["status"]["conditions"].as_array().into_iter().flatten();
        node["spec"]["taints"][0].is_null() && conditions.any(|own| own["type"] == "Ready" && own["status"] == "True")
    };
    Ok(list["items"].as_array().context("the list of nodes has no items")?.iter().filter(is_ready).count())
}

/// Fails when no further node has become Ready for [`DEADLINE`].
#[expect(clippy::disallowed_methods, reason = "it waits for a real server")]
pub(crate) async fn await_nodes(pool: &Pool, wanted: usize) -> Result<()> {
    let (mut most, mut progress) = (0, Instant::now());
    loop {
        let asked = Instant::now();
        let ready = ready_nodes(pool).await?;
        if ready >= wanted {
            return Ok(());
        }
        if ready > most {
            (most, progress) = (ready, Instant::now());
        }
        if progress.elapsed() > DEADLINE {
            bail!("only {ready} of {wanted} nodes are Ready");
        }
        // A list of thousands of nodes must not take the time that they need to register.
        tokio::time::sleep(asked.elapsed() * 4 + POLL * 40).await;
    }
}

async fn look(kubeconfig: &Path, pool: &mut Option<Pool>) -> Result<()> {
    let open = match pool.take() {
        Some(open) => open,
        None => Pool::open(&Target::load(kubeconfig)?, 1).await?,
    };
    // A pool whose request failed is not put back: the next look dials again.
    let answer = open.get("/readyz").await?;
    *pool = Some(open);
    if !answer.status.is_success() || answer.text() != "ok" {
        bail!("/readyz: {}: {}", answer.status, answer.text());
    }
    Ok(())
}

//! Keeps a simulated node out of a real cluster, unless `--runtime simulated` asks for it.
//!
//! A simulated node wins the scheduling and reports Jobs as complete that never ran. So `quorate node` is never one by
//! default, and `quorate up` without root only for as long as its cluster has nothing real.

use std::net::SocketAddr;
use std::path::Path;

use anyhow::{anyhow, ensure};
use futures::StreamExt;
use quorate_env::Env;
use quorate_reflector::client::text;
use quorate_reflector::{Event, Events, Watch};
use serde_json::Value;

use crate::flags::commands::{NodeFlags, RuntimeKind};
use crate::run::node_agent::runtime_kind;

/// Whether the node would be simulated only because the process is not root's.
pub(crate) fn is_unrequested(flags: &NodeFlags) -> bool {
    flags.runtime.is_none() && runtime_kind(flags) == RuntimeKind::Simulated
}

pub(crate) fn refusal(conflict: &str) -> anyhow::Error {
    anyhow!(
        "without root the node would only simulate its pods, but {conflict}; start quorate as root, or ask for a \
         simulation with --runtime simulated"
    )
}

/// What can be told of `quorate up` before anything is touched.
pub(crate) fn check_machine(listen: SocketAddr, data_dir: &Path) -> anyhow::Result<()> {
    ensure!(listen.ip().is_loopback(), refusal(&format!("other machines can join at --listen {listen}")));
    ensure!(
        !quorate_node::reset::has_run_containers(&data_dir.join("node")),
        refusal(&format!("{} has run real containers", data_dir.display()))
    );
    Ok(())
}

/// Fails if the cluster has a real node. The returned future resolves to the same refusal when one joins later.
pub(crate) async fn check_nodes(
    client: &kube::Client,
    env: &Env,
) -> anyhow::Result<impl Future<Output = anyhow::Error> + use<>> {
    let mut nodes = Watch::at(client, "/api/v1/nodes", env).lean().events();
    until_listed(&mut nodes).await?;

    Ok(async move {
        loop {
            if let Err(refusal) = until_listed(&mut nodes).await {
                return refusal;
            }
        }
    })
}

async fn until_listed(nodes: &mut Events<Value>) -> anyhow::Result<()> {
    loop {
        match nodes.next().await {
            Some(Event::InitApply(node) | Event::Apply(node)) => check_node(&node)?,
            Some(Event::Init | Event::Delete(_)) => {}
            Some(Event::InitDone) => return Ok(()),
            None => return Err(anyhow!("the watch of Nodes has ended")),
        }
    }
}

/// A Node without an agent has no runtime.
fn check_node(node: &Value) -> anyhow::Result<()> {
    match text(node, "/status/nodeInfo/containerRuntimeVersion").split_once("://") {
        None | Some(("simulated", _)) => Ok(()),
        Some((runtime, _)) => Err(refusal(&format!("node {} runs {runtime}", text(node, "/metadata/name")))),
    }
}

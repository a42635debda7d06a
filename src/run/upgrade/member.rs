//! What a member does on `/quorate/v1/upgrade`. The parameter `action` says what an administrator asks for.

use std::sync::Arc;

use anyhow::{Context, bail, ensure};
use quorate_api::status::{Reason, Status};
use quorate_apiserver::server::Server;
use quorate_apiserver::upgrade::{Handler, Request};
use quorate_env::Clock;
use quorate_raft_store::{Consistency, LEVEL_HOLD_KEY, Numbering, Op, Seconds, Store, Transaction};

use super::{Machine, Order, State};

/// A node may download the binary for this long after an administrator has permitted it.
const PERMIT: Seconds = Seconds(3600);

/// `own_node` runs in this process: its name, and whether its pods run on while it restarts.
pub(crate) fn serve(server: &Server, machine: Arc<Machine>, own_node: Option<(String, bool)>) {
    let (store, clock) = (server.storage().store().clone(), server.env().clock.clone());
    server.serve_upgrades(Handler::new(move |request| {
        let (machine, store, clock) = (Arc::clone(&machine), store.clone(), clock.clone());
        let own_node = own_node.clone();
        Box::pin(async move {
            let answer = answer(&request, &machine, own_node, &store, &clock).await;
            answer.map_err(|error| match error.downcast() {
                Ok(status) => status,
                Err(error) => Status::failure(Reason::Conflict, format!("{error:#}")),
            })
        })
    }));
}

async fn answer(
    request: &Request,
    machine: &Machine,
    own_node: Option<(String, bool)>,
    store: &Store,
    clock: &Clock,
) -> anyhow::Result<Vec<u8>> {
    let (query, unavailable) = (&request.query, |error: String| Status::service_unavailable(error));
    let (sha256, offset) = (query.get("sha256"), || query.get("offset").parse::<u64>().context("offset"));
    let permit_key = |node: &str| format!("local/-/upgrade-permit/{node}");
    if let Some(node) = &request.node {
        let (permit, _) =
            store.get(permit_key(node), Consistency::Linearizable).await.map_err(|why| unavailable(why.to_string()))?;
        ensure!(
            permit.is_some_and(|permit| permit.value == sha256),
            "no administrator has permitted this node that binary"
        );
        return machine.piece(sha256, offset()?).await;
    }
    let write = match query.get("action") {
        "state" => {
            let is_held = store.get_unconfirmed(LEVEL_HOLD_KEY.into()).await.is_ok_and(|hold| hold.is_some());
            let (own_node, keeps_pods) = own_node.map_or((None, false), |(name, keeps)| (Some(name), keeps));
            return Ok(serde_json::to_vec(&State { keeps_pods, own_node, is_held, ..machine.state().await? })?);
        }
        "upload" => return Ok(machine.receive(sha256, offset()?, request.body.clone()).await?.to_string().into()),
        "forget" => return machine.forget().await.map(|()| Vec::new()),
        "apply" => {
            return machine.apply(&serde_json::from_slice::<Order>(&request.body)?, clock).await.map(|()| Vec::new());
        }
        "permit" => {
            Op::Put { key: permit_key(query.get("node")).into(), value: sha256.to_owned().into(), ttl: Some(PERMIT) }
        }
        "hold" => Op::Put { key: LEVEL_HOLD_KEY.into(), value: "held".into(), ttl: None },
        "release" => Op::Delete { key: LEVEL_HOLD_KEY.into() },
        other => bail!("unknown action {other:?}; use the `quorate upgrade` of this member's version"),
    };
    let transaction = Transaction { compares: Vec::new(), then: vec![write], numbering: Numbering::PerObject };
    store.commit(transaction).await.map_err(|why| unavailable(why.to_string()))?;
    Ok(Vec::new())
}

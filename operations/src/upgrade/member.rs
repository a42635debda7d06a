//! What a member does on `/quorate/v1/upgrade`.

use std::sync::Arc;

use anyhow::ensure;
use hyper::body::Bytes;
use quorate_api::query::Query;
use quorate_api::status::{Reason, Status};
use quorate_apiserver_services::upgrade::Handler;
use quorate_env::Clock;
use quorate_raft_store::{Consistency, LEVEL_HOLD_KEY, Numbering, Op, Seconds, Store, Transaction};

use super::machine::Machine;
use super::protocol::{Action, Position, Reply, State, requested_binary};

/// A node may download the binary for this long after an administrator has permitted it.
const PERMIT: Seconds = Seconds(3600);

/// A node that runs in the member's process.
#[derive(Debug)]
pub struct OwnNode {
    pub name: String,
    /// Its pods run on while it restarts.
    pub keeps_pods: bool,
}

struct Member {
    machine: Arc<Machine>,
    own_node: Option<OwnNode>,
    store: Store,
    clock: Clock,
}

pub fn handler(store: Store, clock: Clock, machine: Arc<Machine>, own_node: Option<OwnNode>) -> Handler {
    let member = Arc::new(Member { machine, own_node, store, clock });

    Handler::new(move |request| {
        let member = Arc::clone(&member);
        Box::pin(
            async move { member.answer(request.node.as_deref(), &request.query, request.body).await.map_err(refusal) },
        )
    })
}

impl Member {
    /// The sender is `node`, or else an administrator.
    async fn answer(&self, node: Option<&str>, query: &Query, body: Bytes) -> anyhow::Result<Vec<u8>> {
        let reply = match node {
            Some(node) => self.download(node, query).await?,
            None => self.perform(Action::decode(query, body)?).await?,
        };
        reply.encode()
    }

    async fn download(&self, node: &str, query: &Query) -> anyhow::Result<Reply> {
        let (permit, _) = self.store.get(permit_key(node), Consistency::Linearizable).await.map_err(unavailable)?;
        let is_permitted = permit.is_some_and(|permit| permit.value == requested_binary(query));
        ensure!(is_permitted, "no administrator has permitted this node that binary");

        let Position { sha256, offset } = Position::decode(query)?;
        self.machine.piece(&sha256, offset).await.map(Reply::Piece)
    }

    async fn perform(&self, action: Action) -> anyhow::Result<Reply> {
        match action {
            Action::State => self.state().await.map(Reply::State),
            Action::Upload { position, piece } => {
                self.machine.receive(&position.sha256, position.offset, piece).await.map(Reply::Length)
            }
            Action::Forget => self.machine.forget().await.map(|()| Reply::Done),
            Action::Apply(order) => self.machine.apply(&order, &self.clock).await.map(|()| Reply::Done),
            Action::Permit { node, sha256 } => {
                self.commit(Op::Put { key: permit_key(&node).into(), value: sha256.into(), ttl: Some(PERMIT) }).await
            }
            Action::Hold => self.commit(Op::Put { key: LEVEL_HOLD_KEY.into(), value: "held".into(), ttl: None }).await,
            Action::Release => self.commit(Op::Delete { key: LEVEL_HOLD_KEY.into() }).await,
        }
    }

    async fn state(&self) -> anyhow::Result<State> {
        let is_held = self.store.get_unconfirmed(LEVEL_HOLD_KEY.into()).await.is_ok_and(|hold| hold.is_some());
        let own_node = self.own_node.as_ref().map(|node| node.name.clone());
        let keeps_pods = self.own_node.as_ref().is_some_and(|node| node.keeps_pods);

        Ok(State { keeps_pods, own_node, is_held, ..self.machine.state().await? })
    }

    async fn commit(&self, write: Op) -> anyhow::Result<Reply> {
        let transaction = Transaction { compares: Vec::new(), then: vec![write], numbering: Numbering::PerObject };
        self.store.commit(transaction).await.map_err(unavailable)?;
        Ok(Reply::Done)
    }
}

fn permit_key(node: &str) -> String {
    format!("local/-/upgrade-permit/{node}")
}

fn unavailable(error: impl ToString) -> Status {
    Status::service_unavailable(error.to_string())
}

/// Only an unavailable store is worth a retry. Every other error is a conflict.
fn refusal(error: anyhow::Error) -> Status {
    error.downcast().unwrap_or_else(|error| Status::failure(Reason::Conflict, format!("{error:#}")))
}

#[cfg(test)]
mod tests;

//! Requests in flight. Each is a task of its own, since an in-process client does the API server's work in the caller's task.

use futures::future::BoxFuture;
use quorate_env::Scope;
use tokio::sync::mpsc;

use super::{BINDINGS_IN_FLIGHT, Done};

pub(super) struct Requests {
    scope: Scope,
    sender: mpsc::Sender<Done>,
    receiver: mpsc::Receiver<Done>,
    in_flight: usize,
}

impl Requests {
    pub(super) fn new(scope: Scope) -> Self {
        let (sender, receiver) = mpsc::channel(BINDINGS_IN_FLIGHT);
        Self { scope, sender, receiver, in_flight: 0 }
    }

    pub(super) fn len(&self) -> usize {
        self.in_flight
    }

    pub(super) fn extend(&mut self, requests: impl IntoIterator<Item = BoxFuture<'static, Done>>) {
        for request in requests {
            self.in_flight += 1;
            let sender = self.sender.clone();
            self.scope.spawn_until_cancelled("request", async move {
                if sender.send(request.await).await.is_err() {
                    tracing::debug!("the scheduler has ended before its request");
                }
            });
        }
    }

    /// Cancel-safe.
    pub(super) async fn next(&mut self) -> Option<Done> {
        let done = self.receiver.recv().await?;
        self.in_flight -= 1;
        Some(done)
    }
}

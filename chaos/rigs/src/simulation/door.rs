//! Where clients reach a simulated member, whichever process of its it is now.

use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use futures::future::BoxFuture;
use parking_lot::Mutex;
use quorate_env::{Clock, Pause, Random};
use tokio_util::sync::CancellationToken;
use tonic::body::Body;
use tonic::service::Routes;
use tower::Service;

use crate::client::{NotSent, TransportError};

/// A request, or its answer, is on its way for up to so many microseconds.
const MOST_MICROS: u64 = 2000;

/// See the module. Clones lead to the same member.
#[derive(Clone, Debug)]
pub(super) struct Door {
    behind: Arc<Mutex<Option<Process>>>,
    clock: Clock,
    random: Random,
}

/// What a client talks to while it runs.
#[derive(Clone, Debug)]
pub(super) struct Process {
    pub(super) routes: Routes,
    pub(super) pause: Pause,
    /// Connections break.
    pub(super) died: CancellationToken,
}

impl Door {
    pub(super) fn new(clock: Clock, random: Random) -> Self {
        Self { behind: Arc::default(), clock, random }
    }

    pub(super) fn open(&self, process: Process) {
        *self.behind.lock() = Some(process);
    }

    pub(super) fn close(&self) {
        if let Some(process) = self.behind.lock().take() {
            process.died.cancel();
        }
    }

    async fn travel(&self) {
        self.clock.sleep(Duration::from_micros(self.random.below(MOST_MICROS))).await;
    }

    async fn call(self, request: http::Request<Body>) -> Result<http::Response<Body>, TransportError> {
        let process = self.behind.lock().clone();
        let Process { mut routes, pause, died } = process.ok_or_else(|| TransportError(NotSent.into()))?;
        let answered = async {
            self.travel().await;
            let answer = pause.clone().cover(Service::<http::Request<Body>>::call(&mut routes, request)).await;
            pause.passed().await;
            self.travel().await;
            answer
        };
        tokio::select! {
            biased;
            () = died.cancelled() => Err(TransportError("the connection was reset".into())),
            answer = answered => answer.map_err(|never| match never {}),
        }
    }
}

impl Service<http::Request<Body>> for Door {
    type Response = http::Response<Body>;
    type Error = TransportError;
    type Future = BoxFuture<'static, Result<Self::Response, TransportError>>;

    fn poll_ready(&mut self, _context: &mut Context<'_>) -> Poll<Result<(), TransportError>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: http::Request<Body>) -> Self::Future {
        Box::pin(self.clone().call(request))
    }
}

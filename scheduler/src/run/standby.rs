//! A scheduler that only observes, so that the member which becomes the leader binds without listing the cluster first.

use std::sync::Arc;

use quorate_env::contain::contain;
use quorate_env::{Env, Scope};
use quorate_reflector::Progress;
use tokio::sync::{mpsc, oneshot};

use super::observe::{self, Input, Sink};
use super::panics::{COMPONENT, Held};
use super::{CHANGES, Scheduler, Settings};

/// The view with the watches that feed it.
pub(super) struct Observer {
    pub(super) scheduler: Scheduler,
    pub(super) inbox: mpsc::Receiver<Input>,
    progress: Progress,
}

impl Observer {
    pub(super) fn start(settings: Settings, env: &Env, scope: &Scope) -> Self {
        Self::holding(Held::new(&env.clock), settings, env, scope)
    }

    pub(super) fn holding(held: Arc<Held>, settings: Settings, env: &Env, scope: &Scope) -> Self {
        let ((inputs, inbox), progress) = (mpsc::channel(CHANGES), Progress::default());
        let sink = Sink { inputs, progress: progress.clone(), held: Arc::clone(&held), env: env.clone() };
        observe::start(&settings.client, &sink, scope);

        let mut scheduler = Scheduler { held, ..Scheduler::new(settings, env.clone(), scope) };
        scheduler.await_lists();
        Self { scheduler, inbox, progress }
    }

    /// From now on writes with the client of `settings`.
    pub(super) fn acting_by(mut self, settings: Settings, scope: &Scope) -> Self {
        let Scheduler { client, reporter, tenancy, .. } = Scheduler::new(settings, self.scheduler.env.clone(), scope);
        (self.scheduler.client, self.scheduler.reporter, self.scheduler.tenancy) = (client, reporter, tenancy);
        self
    }
}

/// Keeps the scheduler's view current until it is passed to [`super::run`].
pub struct Standby {
    progress: Progress,
    takeover: oneshot::Sender<oneshot::Sender<Observer>>,
}

impl std::fmt::Debug for Standby {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Standby")
    }
}

impl Standby {
    /// The client of `settings` only reads. The watches end with `scope`, which must outlast [`super::run`].
    pub fn start(settings: Settings, env: &Env, scope: &Scope) -> Self {
        let mut observer = Box::new(Observer::start(settings, env, scope));
        let (takeover, mut asked) = oneshot::channel::<oneshot::Sender<Observer>>();
        let progress = observer.progress.clone();
        scope.spawn_until_cancelled("standby", async move {
            // After a panic the view is of no use. The watches go on, since the next term waits for their progress.
            let mut is_intact = true;
            let successor = loop {
                tokio::select! {
                    Some(input) = observer.inbox.recv() => {
                        is_intact = is_intact && contain(COMPONENT, &"standby", || observer.scheduler.receive(input)).is_ok();
                    }
                    successor = &mut asked => break successor,
                }
            };
            if is_intact && successor.is_ok_and(|successor| successor.send(*observer).is_err()) {
                tracing::debug!("the term ended before the scheduler took over");
            }
        });
        Self { progress, takeover }
    }

    pub fn progress(&self) -> &Progress {
        &self.progress
    }

    /// `None` if the standby's task has ended, or has panicked.
    pub(super) async fn take_over(self) -> Option<Observer> {
        let (successor, observer) = oneshot::channel();
        drop(self.takeover.send(successor));
        observer.await.ok()
    }
}
